"""A sharded cluster loses only the keys that its spec accepts."""

from dataclasses import replace

import asyncpg
import pytest

from matriarch.jobs.topology_spec import Table
from matriarch.migrations.deploy import DeployFailed, deploy
from matriarch.migrations.source import read_migrations
from matriarch.topology.citus.lost_keys import read_lost_keys
from matriarch.topology.citus.migration import open_database
from tests.topology.citus.cluster import append_migrations
from tests.topology.citus.planned import apply_plan
from tests.topology.conversion.board import BOARD, LATER_MIGRATION
from tests.topology.conversion.plan_command import read_plan
from tests.topology.conversion.tenants import create_control, execute

pytestmark = pytest.mark.asyncio(loop_scope="module")

CARD = Table(name="card", key="team", unenforced_keys=("card_pkey",))
LABEL = Table(name="label", key="team", unenforced_keys=("label_pkey",))
TEAMS = "INSERT INTO team (id, subdomain) VALUES (1, 'north'), (2, 'south'), (4, 'west')"


@pytest.fixture(scope="module")
def shared_layout():
    return "coordinator"


async def deploy_warnings(servers, folder, *scripts):
    append_migrations(folder, scripts)
    async with open_database(servers.members, servers.url("co")) as database:
        await deploy(database, read_migrations(folder))
        return await database.read_deploy_warnings()


async def lost_keys(servers):
    async with servers.connect("co") as session:
        return {key.name for key in await read_lost_keys(session)} - {"card_pkey", "label_pkey"}


async def test_proposed_layout_keeps_names_and_later_keys(empty, tmp_path):
    development = await create_control(empty)
    await execute(development, BOARD)
    await apply_plan(empty, await read_plan(development, "--mode=sharded", "--unenforced"))
    assert set(empty.topology.tables) == {CARD, LABEL}
    assert await deploy_warnings(empty, tmp_path, BOARD, TEAMS) == ()
    assert await deploy_warnings(empty, tmp_path, LATER_MIGRATION) == ()
    for duplicate in ("INSERT INTO team VALUES (3, 'north')", "UPDATE team SET billing_code = 'a' WHERE id < 3"):
        with pytest.raises(asyncpg.UniqueViolationError):
            await empty.run(duplicate)
    await empty.run("INSERT INTO token (team) VALUES (4); DELETE FROM team WHERE id = 4")
    assert await empty.value("co", "SELECT count(*) FROM token") == 0


@pytest.mark.parametrize(
    ("script", "name"),
    [
        ('CREATE UNIQUE INDEX "card\'s title" ON card (lower(title))', "card's title"),
        ("ALTER TABLE card ADD UNIQUE (title)", "card_title_key"),
        ("ALTER TABLE card ADD code text CONSTRAINT one_code UNIQUE", "one_code"),
        ("ALTER TABLE card ADD CONSTRAINT apart EXCLUDE (title WITH =)", "apart"),
        ("ALTER TABLE card ADD tag int; ALTER TABLE card ADD FOREIGN KEY (tag) REFERENCES label", "card_tag_fkey"),
        ("CREATE TABLE star (card bigint REFERENCES card ON DELETE CASCADE)", "star.star_card_fkey"),
    ],
)
async def test_migration_stops_until_its_lost_key_is_named(empty, tmp_path, script, name):
    empty.declare(CARD, LABEL)
    await empty.migrate(tmp_path, BOARD)
    with pytest.raises(DeployFailed, match=name) as raised:
        await empty.migrate(tmp_path, script)
    failure = raised.value.failure
    assert (failure.reason, failure.outcome, failure.needs_resolve) == ("DatabaseRefused", "RolledBack", False)
    assert await lost_keys(empty) == set()

    empty.declare(replace(CARD, unenforced_keys=("card_pkey", name)), LABEL)
    assert await deploy_warnings(empty, tmp_path) == ()
    assert await lost_keys(empty) == {name.removeprefix("star.")}


async def test_concurrent_index_needs_its_name_or_the_shard_key(empty, tmp_path):
    empty.declare(replace(CARD, unenforced_keys=("card_pkey", "named")), LABEL)
    await empty.migrate(tmp_path, BOARD)
    create = "CREATE UNIQUE INDEX CONCURRENTLY {} ON card ({})"
    await empty.migrate(tmp_path, create.format("named", "title"), create.format("", "team, title"))
    with pytest.raises(DeployFailed, match="unenforcedKeys"):
        await empty.migrate(tmp_path, create.format("other", "author"))
    assert await lost_keys(empty) == {"named"}


async def test_plain_ddl_extends_a_table_but_loses_no_key(empty, tmp_path):
    empty.declare(CARD, LABEL)
    await empty.migrate(tmp_path, BOARD)
    await empty.run_each("ALTER TABLE card ADD code text; ALTER TABLE card ADD UNIQUE (team, code)")
    for script in ("ALTER TABLE card ADD UNIQUE (code)", "ALTER TABLE card ADD n int; CREATE UNIQUE INDEX ON card (n)"):
        with pytest.raises(asyncpg.FeatureNotSupportedError):
            await empty.run_each(script)
    assert await lost_keys(empty) == set()


async def test_unenforced_table_warns_once_about_each_new_key(empty, tmp_path):
    empty.declare(Table(name="team", key="id", unenforced=True), CARD, LABEL)
    (first,) = await deploy_warnings(empty, tmp_path, BOARD)
    assert ": person_team_fkey, team_subdomain_key." in first
    (second,) = await deploy_warnings(empty, tmp_path, LATER_MIGRATION)
    assert ": token_team_fkey, team_billing_code." in second
    assert await deploy_warnings(empty, tmp_path, "ALTER TABLE team ADD motto text") == ()


async def test_insert_unless_it_exists_draws_its_id_in_order_in_the_guides_form(empty, tmp_path):
    empty.declare(CARD, LABEL)
    await empty.migrate(tmp_path, BOARD, TEAMS)
    for table, column in (("label", "name"), ("card", "title")):
        insert = f"""
            WITH missing AS (SELECT random() WHERE NOT EXISTS (SELECT FROM {table} WHERE team = 1 AND {column} = 'bug'))
            INSERT INTO {table} (team, {column}) SELECT 1, 'bug' FROM missing RETURNING id
        """
        assert await empty.value("co", insert, as_owner=True) == 1
        assert await empty.sql("co", insert, as_owner=True) == []
    direct = "INSERT INTO label (team) SELECT 2 WHERE NOT EXISTS (SELECT 1 FROM label WHERE team = 2)"
    with pytest.raises(DeployFailed, match="#ids"):
        await empty.migrate(tmp_path, direct)
