"""What the plan and the advice say about Citus. These tests need only PostgreSQL."""

import ast
import asyncio
import itertools
import re
import shlex

import asyncpg
import pytest
import pytest_asyncio
import yaml

from dev.host import run
from dev.migration_tools import prisma
from matriarch.topology.citus.advice import read_differences
from matriarch.topology.citus.unenforced import default_key_name, placeholder_sql
from tests.topology.conversion import tenants
from tests.topology.conversion.board import BOARD
from tests.topology.conversion.plan_command import edit_prisma_schema, planned_tables, read_plan, run_plan
from tests.topology.conversion.tenants import create_control, execute
from tests.topology.servers import Servers

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(300)]

NUMBERS = itertools.count()
FOLDERS = """
    CREATE TABLE folder (id int PRIMARY KEY, team int NOT NULL);
    CREATE TABLE page (id int PRIMARY KEY, team int NOT NULL, folder int REFERENCES folder ON DELETE CASCADE);
"""
BY_TEAM = ("--mode=sharded", "--table=folder=team", "--table=page=team")
POLICIES = """
    CREATE FUNCTION inner_team() RETURNS int STABLE RETURN current_setting('app.user')::int;
    CREATE FUNCTION "Team"() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN INNER_TEAM(); END';
    CREATE POLICY direct ON page USING (team = nullif(current_setting('app.team', true), '')::int);
    CREATE POLICY nested ON folder WITH CHECK (team = "Team"());
    CREATE POLICY constant ON folder USING (team = abs(1));
    CREATE VIEW own_pages AS SELECT * FROM page WHERE team = "Team"();
    CREATE TABLE job (team int);
    CREATE POLICY unsharded ON job USING (team = "Team"());
"""
PRISMA_SCHEMA = """
datasource db {
  provider = "postgresql"
  url      = env("DATABASE_URL")
}
model Folder {
  id       String   @id
  teamID   String
  parentID String?
  parent   Folder?  @relation("tree", fields: [parentID], references: [id], onDelete: Cascade)
  children Folder[] @relation("tree")
  cover    Cover?
}
model Cover {
  id       String  @id
  teamID   String
  folderID String? @unique
  folder   Folder? @relation(fields: [folderID], references: [id])
}
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server(pg_rootfs, pg_template):
    made = Servers(pg_rootfs.path, pg_template)
    try:
        await made.start("fdw", "co")
        yield made
    finally:
        await made.close()


@pytest_asyncio.fixture(loop_scope="module")
async def url(server):
    return await create_control(server, f"plan{next(NUMBERS)}")


@pytest_asyncio.fixture(loop_scope="module")
async def session(url):
    connection = await asyncpg.connect(url, timeout=10)
    yield connection
    await connection.close()


def note_with(plan, text):
    (note,) = (note for note in plan["notes"] if text in note)
    return note


async def advice(session):
    """Return the messages by reason, as if folder and page were sharded by their second column."""
    tables = await session.fetchval("SELECT '{folder, page}'::regclass[]::oid[]")
    return {problem.reason: problem.message for problem in await read_differences(session, dict.fromkeys(tables, 2))}


async def test_printed_sql_keeps_the_behaviour_of_every_form_of_key(server, url):
    control = await create_control(server)
    for each in (url, control):
        await execute(each, tenants.SCHEMA + tenants.ROWS)
    printed = await run_plan(url, *tenants.OPTIONS, "--change", "sql")
    assert printed.returncode == 0, printed.stderr
    await execute(url, printed.stdout)
    assert await tenants.run_workload(url) == await tenants.run_workload(control)

    plan = await read_plan(url, *tenants.OPTIONS, "--allow-triggers")
    assert plan["changes"]["sql"] == ""
    assert all("unique key" in obstacle for obstacle in plan["obstacles"])
    assert "page.team" in note_with(plan, "allow NULL")


async def test_default_is_citus_and_stdout_has_only_manifests(url):
    await execute(url, FOLDERS)
    done = await run_plan(url, *BY_TEAM, "--unenforced")
    sharded = yaml.safe_load(done.stdout)["spec"]["target"]["overrides"]["replication"]["sharded"]
    assert (done.returncode, sharded["engine"], sharded["unlistedTables"]) == (0, "citus", "coordinator")
    assert 'FOREIGN KEY ("team", "folder")' in done.stderr


@pytest.mark.parametrize("options", ["--change rails", "--change sql -o json", "--engine fdw --allow-triggers"])
async def test_contradictory_options_are_usage_errors(url, options):
    assert (await run_plan(url, *BY_TEAM, *options.split())).returncode == 2


async def test_key_with_rows_across_tenants_gets_a_query_instead_of_sql(url, session):
    await session.execute(FOLDERS + "INSERT INTO folder VALUES (1, 1); INSERT INTO page VALUES (1, 1, 1), (2, 2, 1)")
    plan = await read_plan(url, *BY_TEAM)
    assert plan["changes"]["sql"] == ""
    query = note_with(plan, "another tenant").partition(": ")[2]
    assert [row["id"] for row in await session.fetch(query)] == [2]


@pytest.mark.parametrize(
    "difference",
    [
        "ALTER TABLE page ALTER team TYPE text",
        """CREATE TABLE a (id int PRIMARY KEY); ALTER TABLE page ADD FOREIGN KEY (team) REFERENCES a;
           CREATE TABLE b (id int PRIMARY KEY); ALTER TABLE folder ADD FOREIGN KEY (team) REFERENCES b""",
    ],
)
async def test_unrelated_columns_of_one_name_are_not_a_tenant(url, difference):
    await execute(url, FOLDERS + difference)
    plan = await read_plan(url, *BY_TEAM)
    assert plan["changes"]["sql"] == ""
    assert any("page_folder_fkey" in obstacle for obstacle in plan["obstacles"])


async def test_suggested_tables_lose_no_foreign_key(url):
    await execute(url, FOLDERS + "CREATE TABLE star (folder int REFERENCES folder ON DELETE CASCADE)")
    options = note_with(await read_plan(url, *BY_TEAM), "fewer tables").partition(": ")[2]
    plan = await read_plan(url, "--mode=sharded", *shlex.split(options))
    assert [table.name for table in planned_tables(plan)] == ["page"]
    assert not any("foreign key" in obstacle for obstacle in plan["obstacles"])


async def test_unlisted_table_with_the_tenant_column_is_suggested(url):
    await execute(url, FOLDERS + 'CREATE TABLE "my star" (folder int NOT NULL REFERENCES folder)')
    note = note_with(await read_plan(url, "--mode=sharded", "--table=folder=id"), "also shard")
    assert shlex.split(note.partition(": ")[2]) == ["--table", "my star=folder"]


async def test_copied_table_with_the_tenant_column_is_suggested(url):
    teams = """
        CREATE TABLE team (id int PRIMARY KEY);
        ALTER TABLE folder ADD FOREIGN KEY (team) REFERENCES team;
        ALTER TABLE page ADD FOREIGN KEY (team) REFERENCES team
    """
    await execute(url, FOLDERS + teams)
    note = note_with(await read_plan(url, "--mode=sharded", "--table=page=team"), "sharded instead")
    assert note.partition(": ")[2] == "--table folder=team"


async def test_small_database_is_sharded_by_its_few_tenants(url):
    script = """
        CREATE TABLE users (id int PRIMARY KEY);
        CREATE TABLE feeds (id int PRIMARY KEY, owner int NOT NULL REFERENCES users);
        CREATE TABLE entries (feed int NOT NULL REFERENCES feeds, owner int NOT NULL REFERENCES users);
        INSERT INTO users VALUES (1), (2);
        INSERT INTO feeds SELECT generate_series(1, 20), 1;
        INSERT INTO entries SELECT id, owner FROM feeds, generate_series(1, 10);
        ANALYZE users, feeds, entries
    """
    await execute(url, script)
    tables = planned_tables(await read_plan(url, "--mode=sharded"))
    assert {table.name: table.key for table in tables} == {"users": "id", "feeds": "owner", "entries": "owner"}
    await execute(url, "INSERT INTO entries SELECT id, owner FROM feeds, generate_series(1, 6000); ANALYZE entries")
    assert [table.name for table in planned_tables(await read_plan(url, "--mode=sharded"))] == ["feeds", "entries"]


async def test_proposal_keeps_the_tenants_name_and_accepts_only_ids(url):
    await execute(url, BOARD)
    plan = await read_plan(url, "--mode=sharded", "--unenforced")
    accepted = {table.name: (table.unenforced, table.unenforced_keys) for table in planned_tables(plan)}
    assert accepted == {"card": (False, ("card_pkey",)), "label": (False, ("label_pkey",))}
    assert plan["obstacles"] == []
    assert note_with(plan, "sharded instead").endswith("--table person=team")


async def test_chosen_tables_that_lose_a_name_get_a_layout_that_keeps_it(url):
    await execute(url, BOARD)
    plan = await read_plan(url, "--mode=sharded", "--table=team=id", "--table=card=team")
    assert note_with(plan, "subdomain").endswith(": --table card=team")


@pytest.mark.parametrize(
    ("columns", "is_name"),
    [
        ("id text PRIMARY KEY", False),
        ("token text UNIQUE DEFAULT gen_random_uuid(), other uuid UNIQUE, number serial UNIQUE", False),
        ("name text, UNIQUE (team, name)", False),
        ("card bigint REFERENCES card, name text, UNIQUE (card, name)", False),
        ("person int PRIMARY KEY REFERENCES person", False),
        ("slug text PRIMARY KEY", True),
        ("invoice_number int UNIQUE", True),
        ("github_id bigint UNIQUE", True),
        ("partner int UNIQUE REFERENCES team", True),
        ("email text, EXCLUDE (lower(email) WITH =)", True),
    ],
)
async def test_proposal_tells_generated_ids_from_names(url, columns, is_name):
    await execute(
        url, BOARD.replace(" UNIQUE", "") + f"CREATE TABLE item (team int NOT NULL REFERENCES team, {columns})"
    )
    proposed = {table.name for table in planned_tables(await read_plan(url, "--mode=sharded"))}
    assert proposed == ({"card", "label"} if is_name else {"card", "label", "team", "item"})


async def test_nothing_is_proposed_if_every_table_would_lose_a_name(url):
    await execute(url, "CREATE TABLE users (id serial PRIMARY KEY, email text UNIQUE)")
    (obstacle,) = (await read_plan(url, "--mode=sharded", "--unenforced"))["obstacles"]
    assert "--table" in obstacle


async def test_table_that_citus_cannot_recreate_is_copied_instead(url):
    stars = """
        CREATE TABLE star (folder int REFERENCES folder);
        CREATE FUNCTION stars() RETURNS SETOF star LANGUAGE sql AS 'TABLE star'
    """
    await execute(url, FOLDERS + stars)
    plan = await read_plan(url, "--mode=sharded", "--table=page=id")
    assert plan["obstacles"] == []
    assert plan["cluster"]["spec"]["replication"]["sharded"]["referenceTables"] == ["public.star"]


@pytest.mark.parametrize(("table", "column"), [("page", "folder"), ("t" * 60, "c" * 40), ("ä" * 30, "id")])
async def test_placeholder_is_named_as_postgresql_names_the_key(session, table, column):
    await session.execute(f"CREATE TABLE {table} ({column} int PRIMARY KEY REFERENCES {table} REFERENCES {table})")
    first, second = await session.fetchval(
        "SELECT array_agg(conname ORDER BY oid) FROM pg_constraint WHERE contype = 'f'"
    )
    assert default_key_name(table, [column], []) == first
    assert default_key_name(table, [column], [first]) == second


async def test_django_module_is_the_same_before_and_after_the_sql(url):
    await execute(url, FOLDERS + "CREATE TABLE django_migrations (id int)")
    changes = (await read_plan(url, *BY_TEAM))["changes"]
    keys, relations, *_ = (node.value for node in ast.parse(changes["django"]).body if isinstance(node, ast.Assign))
    assert ast.literal_eval(keys) == {"folder": "team", "page": "team"}
    assert ast.literal_eval(relations) == [("page", "folder")]
    await execute(url, changes["sql"])
    assert (await read_plan(url, *BY_TEAM))["changes"] == changes | {"sql": ""}


async def test_triggers_and_identity_columns_matter_only_on_citus_tables(url, session):
    await session.execute(FOLDERS + "CREATE TABLE job (id int NOT NULL)")
    for table in ("page", "job"):
        await session.execute(f"""
            ALTER TABLE {table} ALTER id ADD GENERATED BY DEFAULT AS IDENTITY;
            CREATE TRIGGER t BEFORE UPDATE ON {table} EXECUTE FUNCTION suppress_redundant_updates_trigger()
        """)
    (obstacle,) = (await read_plan(url, *BY_TEAM, "--unenforced"))["obstacles"]
    assert "--allow-triggers" in obstacle
    plan = await read_plan(url, *BY_TEAM, "--unenforced", "--allow-triggers")
    assert plan["obstacles"] == []
    assert plan["manifests"][-1]["spec"]["target"]["overrides"]["parameters"] == {"citus.enable_unsafe_triggers": "on"}
    assert re.findall(r"\w+\.id\b", note_with(plan, "identity")) == ["page.id"]


async def test_plan_and_advice_name_the_readers_of_settings(url, session):
    await session.execute(FOLDERS + POLICIES)
    note = note_with(await read_plan(url, *BY_TEAM), "set_config")
    for message in (note, (await advice(session))["SettingsNotForwarded"]):
        assert re.findall(r"(?:policy|view) (\w+)", message) == ["direct", "nested", "own_pages"]
        async with session.transaction():
            for statement in re.findall("`(.*?)`", message):
                await session.execute(statement.replace("VALUE", "7"))
            assert await session.fetchval("""SELECT "Team"() || current_setting('app.team')""") == "77"


async def test_advice_names_keys_until_they_are_dropped(session):
    await session.execute(FOLDERS + "CREATE UNIQUE INDEX enforced ON page (id, team)")
    await session.execute("CREATE UNIQUE INDEX covering ON page (id) INCLUDE (team)")
    await session.execute("ALTER TABLE page DROP CONSTRAINT page_folder_fkey")
    for undo in ("DROP CONSTRAINT page_folder_fkey", "DROP COLUMN folder"):
        await session.execute(
            placeholder_sql(table=("public", "page"), name="page_folder_fkey", columns=["folder"], target=("a", "'"))
        )
        assert "page_folder_fkey" in (await advice(session))["ForeignKeysNotEnforced"]
        await session.execute(f"ALTER TABLE page {undo}")
        assert "ForeignKeysNotEnforced" not in await advice(session)
    assert ": covering of page, folder_pkey, page_pkey." in (await advice(session))["UniqueKeysNotEnforced"]


async def test_advice_does_not_wait_for_a_migration(url, session):
    await session.execute(FOLDERS + POLICIES)
    await session.execute("BEGIN; LOCK page, folder")
    controller = await asyncpg.connect(url, timeout=10, command_timeout=20)
    try:
        assert "UniqueKeysNotEnforced" in await advice(controller)
    finally:
        await controller.close()


async def test_prisma_finds_no_drift_after_the_printed_changes(url, tmp_path):
    cli = await asyncio.to_thread(prisma.ensure)

    async def push(schema):
        (tmp_path / "schema.prisma").write_text(schema)
        command = [*cli.command, "db", "push", "--skip-generate"]
        return await asyncio.to_thread(run, *command, cwd=tmp_path, env=cli.environment(url))

    assert "already in sync" not in await push(PRISMA_SCHEMA)
    await execute(url, "CREATE TABLE _prisma_migrations (id text PRIMARY KEY)")
    changes = (await read_plan(url, "--mode=sharded", "--table=Folder=teamID", "--table=Cover=teamID"))["changes"]
    await execute(url, changes["sql"])
    assert "already in sync" in await push(edit_prisma_schema(PRISMA_SCHEMA, changes["prisma"]))
