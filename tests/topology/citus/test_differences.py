"""Where Citus differs from one PostgreSQL, the way out that the plan, the advice or the guide names works."""

import re
from dataclasses import replace

import asyncpg
import pytest
import pytest_asyncio

from dev.host import PROJECT
from matriarch.jobs.topology_spec import Table
from matriarch.migrations.deploy import DeployFailed
from matriarch.topology.citus.hints import GUIDE, TRIGGER_PARAMETER, way_out
from tests.topology.citus.planned import apply_plan, read_warnings, set_parameters
from tests.topology.conversion import tenants
from tests.topology.conversion.plan_command import read_plan
from tests.topology.conversion.tenants import create_control, execute

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(600)]

VISITS = """
    CREATE TABLE visit (tenant int, id int, at timestamptz NOT NULL, PRIMARY KEY (tenant, id));
    INSERT INTO visit VALUES (1, 1, '2026-03-01 02:00+00'), (1, 2, '2026-03-01 12:00+00');
"""
DAYS = "SELECT at::date, count(*) FROM visit GROUP BY 1"
FOLDERS = """
    CREATE TABLE folder (id text PRIMARY KEY, team text NOT NULL);
    CREATE TABLE page (id text PRIMARY KEY, team text NOT NULL, folder text REFERENCES folder ON DELETE CASCADE);
    INSERT INTO folder VALUES ('f', 't');
    INSERT INTO page VALUES ('p', 't', 'f');
"""
BY_TEAM = [Table(name=name, key="team", unenforced=True) for name in ("folder", "page")]


@pytest.fixture(scope="module")
def shared_layout():
    return "coordinator"


@pytest_asyncio.fixture(loop_scope="module")
async def client(empty):
    session = await empty.client("co")
    yield session
    await session.close()


def guide_sql(text):
    (block,) = (b for b in re.findall(r"```sql\n(.*?)```", (PROJECT / GUIDE).read_text(), re.DOTALL) if text in b)
    return block


async def test_time_zone_of_a_transaction_or_role_reaches_the_shards(empty, client, tmp_path):
    empty.declare(Table(name="visit", key="tenant"))
    await empty.migrate(tmp_path, VISITS)
    async with client.transaction():
        await client.execute("SET LOCAL timezone = 'America/New_York'")
        assert len(await client.fetch(DAYS)) == 2
        assert await client.fetchval("SELECT count(*) FROM visit WHERE tenant = 1 AND at >= date '2026-03-01'") == 1
    assert len(await client.fetch(DAYS)) == 1
    await client.execute("ALTER ROLE CURRENT_USER SET timezone = 'America/New_York'")
    assert len(await empty.sql("co", DAYS, as_owner=True)) == 2
    await client.execute("ALTER ROLE CURRENT_USER RESET timezone")


async def test_policy_sees_the_setting_in_the_advised_forms(empty, client, tmp_path):
    empty.declare(Table(name="visit", key="tenant"))
    policy = """
        ALTER TABLE visit ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY own ON visit USING (tenant = nullif(current_setting('app.tenant', true), '')::int)
    """
    await empty.migrate(tmp_path, VISITS, policy, guide_sql("set_local"))
    (advised,) = re.findall("`(.*?)`", (await read_warnings(empty))["SettingsNotForwarded"])
    for statement in (advised.replace("VALUE", "1"), "SELECT set_local('app.tenant', '1')"):
        for query in ("SELECT count(*) FROM visit", "SELECT count(*) FROM visit WHERE tenant = 1"):
            async with client.transaction():
                await client.execute(statement)
                assert await client.fetchval(query) == 2
            assert await client.fetchval(query) == 0


async def test_advice_names_lost_keys_until_a_migration_keeps_them(empty, client, tmp_path):
    empty.declare(*BY_TEAM)
    others = """
        CREATE TABLE author (id int PRIMARY KEY);
        ALTER TABLE page ADD author int REFERENCES author;
        CREATE TABLE star (author int REFERENCES author, page text REFERENCES page)
    """
    await empty.migrate(tmp_path, FOLDERS, others)
    later = """
        CREATE TABLE pin (page text REFERENCES page);
        ALTER TABLE folder ADD cover text;
        ALTER TABLE folder ADD FOREIGN KEY (cover) REFERENCES page (id)
    """
    await empty.migrate(tmp_path, later)
    lost = ["folder_cover_fkey", "page_folder_fkey", "pin_page_fkey", "star_page_fkey", "folder_pkey", "page_pkey"]
    assert re.findall(r"\w+_[fp]key\w*", " ".join((await read_warnings(empty)).values())) == lost
    assert sorted(row[1] for row in await client.fetch(guide_sql("UNION ALL"))) == sorted(lost)

    await empty.migrate(tmp_path, guide_sql("folder_team_id_key"))
    assert "page_folder_fkey" not in (await read_warnings(empty))["ForeignKeysNotEnforced"]
    await client.execute("DELETE FROM folder WHERE id = 'f'")
    assert await client.fetchval("SELECT count(*) FROM page") == 0


async def test_refused_queries_work_in_the_advised_form(empty, client, tmp_path):
    empty.declare(*BY_TEAM)
    await empty.migrate(tmp_path, FOLDERS)
    join = "SELECT f.id FROM page p {} JOIN folder f ON f.id = p.folder"
    update = "UPDATE page SET {} folder = 'f' WHERE id = 'p' RETURNING folder"
    lock = "SELECT id FROM folder WHERE id = 'f' {} FOR UPDATE"
    tree = "WITH RECURSIVE t AS (SELECT id FROM folder {0} UNION SELECT id FROM folder JOIN t USING (id) {0}) TABLE t"
    for refused, accepted in (
        (update.format("team = 't',"), update.format("")),
        (join.format("INNER"), join.format("INNER") + " AND f.team = p.team"),
        (join.format("LEFT"), join.format("LEFT") + " AND f.team = p.team"),
        (tree.format(""), tree.format("WHERE team = 't'")),
        (lock.format(""), lock.format("AND team = 't'")),
    ):
        with pytest.raises(asyncpg.PostgresError) as raised:
            await client.execute(refused)
        assert way_out(raised.value)
        assert await client.fetchval(accepted) == "f"


async def test_outer_join_keeps_all_reference_rows_and_replaces_subqueries(empty, client, tmp_path, monkeypatch):
    # Citus loses rows only if the query reads several buckets, but not all.
    monkeypatch.setattr(empty, "topology", replace(empty.topology, buckets=6))
    empty.declare(Table(name="page", key="team"))
    tables = """
        CREATE TABLE team (id int PRIMARY KEY);
        CREATE TABLE page (id int, team int REFERENCES team);
        INSERT INTO team SELECT generate_series(1, 8);
        INSERT INTO page SELECT id, id FROM team WHERE id < 8
    """
    await empty.migrate(tmp_path, tables)
    join = "FROM team t LEFT JOIN page p ON p.team = t.id"
    for pair in ((1, 2), (1, 3), (2, 3)):
        counts = dict(await client.fetch(f"SELECT t.id, count(p.id) {join} AND p.team IN {pair} GROUP BY t.id"))
        assert counts == dict.fromkeys(range(1, 9), 0) | dict.fromkeys(pair, 1)
    for refused in (
        "SELECT id FROM team t WHERE NOT EXISTS (SELECT 1 FROM page WHERE team = t.id)",
        "SELECT (SELECT count(*) FROM page WHERE team = t.id) FROM team t",
    ):
        with pytest.raises(asyncpg.PostgresError) as raised:
            await client.execute(refused)
        assert way_out(raised.value)
    assert await client.fetchval(f"SELECT array_agg(t.id) {join} WHERE p.id IS NULL") == [8]


async def test_refused_trigger_names_the_parameter_that_allows_it(empty, tmp_path):
    await set_parameters(empty, {TRIGGER_PARAMETER: "off"})
    empty.declare(*BY_TEAM)
    await empty.migrate(tmp_path, FOLDERS)
    trigger = """
        CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.id := upper(NEW.id); RETURN NEW; END';
        CREATE TRIGGER shout BEFORE INSERT ON page FOR EACH ROW EXECUTE FUNCTION shout()
    """
    with pytest.raises(DeployFailed, match=TRIGGER_PARAMETER):
        await empty.migrate(tmp_path, trigger)
    await set_parameters(empty, {TRIGGER_PARAMETER: "on"})
    await empty.migrate(tmp_path)
    assert await empty.value("co", "INSERT INTO page VALUES ('q', 't') RETURNING id", as_owner=True) == "Q"


@pytest.mark.parametrize(("kind", "sharded"), [("sharded", "ticket"), ("reference", "reply"), ("managed", "member")])
async def test_identity_column_is_widened_as_the_guide_shows(empty, client, tmp_path, kind, sharded):
    empty.declare(Table(name=sharded, key="team" if kind == "sharded" else "id", unenforced=True))
    tables = """
        CREATE TABLE team (id int PRIMARY KEY);
        CREATE TABLE member (id int REFERENCES team);
        CREATE TABLE ticket (id int GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, team int);
        CREATE TABLE reply (id int);
        INSERT INTO team VALUES (1);
        INSERT INTO ticket (team) VALUES (1), (1), (1);
        DELETE FROM ticket WHERE id = 3
    """
    child, column, parent = ("reply", "id", "ticket") if kind == "reference" else ("ticket", "team", "team")
    add_key = f"ALTER TABLE {child} ADD CONSTRAINT link FOREIGN KEY ({column}) REFERENCES {parent} (id)"
    await empty.migrate(tmp_path, tables, add_key)
    with pytest.raises(DeployFailed, match="#identity-columns"):
        await empty.migrate(tmp_path, "ALTER TABLE ticket ALTER id TYPE bigint")
    (tmp_path / "003_change" / "migration.sql").write_text(guide_sql("DROP IDENTITY"))
    await empty.migrate(tmp_path)
    assert (await empty.kinds())["ticket"] == kind
    await client.execute("INSERT INTO ticket VALUES (3000000000, 1)")
    assert await client.fetchval("INSERT INTO ticket (team) VALUES (1) RETURNING id") == 4
    assert await client.fetchval("SELECT count(*) FROM ticket") == 4


@pytest.mark.parametrize("when", ["before", "after"])
async def test_printed_sql_gives_the_rows_of_one_server_before_or_after_sharding(empty, tmp_path, when):
    history = tenants.SCHEMA + tenants.ROWS
    if when == "after":  # This key is an obstacle until the SQL has run.
        history = history.replace("SET NULL (reply)", "CASCADE")
    control = await create_control(empty, f"plain_{when}")
    development = await create_control(empty, f"development_{when}")
    for url in (control, development):
        await execute(url, history)
    options = (*tenants.OPTIONS, "--unenforced", "--allow-triggers")
    plan = await read_plan(development, *options)
    sql = plan["changes"]["sql"]
    await empty.run('DROP SCHEMA IF EXISTS "My App" CASCADE')
    if when == "before":
        await execute(development, sql)
        await apply_plan(empty, await read_plan(development, *options))
        await empty.migrate(tmp_path, history, sql)
    else:
        await apply_plan(empty, plan)
        await empty.migrate(tmp_path, history)
        await empty.migrate(tmp_path, sql)
    assert list((await empty.kinds()).values()) == ["sharded"] * 5
    assert list(await read_warnings(empty)) == ["UniqueKeysNotEnforced"]
    assert await tenants.run_workload(empty.url("co")) == await tenants.run_workload(control)
