"""Run every kind of SQL that `audit`, `insights` and `doctor` print: the finding goes, and the application still works.

`doctor` prints the findings of `insights`. On PostgreSQL, the application has a twice-rotated password and a policy.
"""

from __future__ import annotations

import ast
import asyncio
import contextlib
import dataclasses
import time
from dataclasses import dataclass, field
from pathlib import Path

import apsw
import asyncpg
import pytest

import matriarch
from matriarch.controller.role.server import Outcome, apply_roles
from matriarch.decide.role.facts import Credentials, DesiredRole
from matriarch.insights.history import DAY
from matriarch.insights.postgresql import health_rules
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.source import PostgresSource
from matriarch.insights.sqlite import rules
from matriarch.insights.sqlite.source import SqliteSource
from matriarch.reports.insights import Finding
from matriarch.sql.sessions import SETTINGS
from tests.audit.support import DEFINER, STRONG, execute_script, run_audit, set_hba

pytestmark = pytest.mark.timeout(240)


@dataclass(frozen=True)
class Case:
    kind: str
    setup: str = "SELECT 1"  # run as a superuser, one statement at a time
    use: str = "SELECT 1"  # what the application must be able to do before and after the fix
    sessions: tuple[str, ...] = ()  # each is started in a session of the application, which stays open
    thresholds: dict[str, int] = field(default_factory=dict)
    days: int = 0  # that pass before the report


SCHEMA = """
    SET ROLE app;
    CREATE TABLE "Note" (id serial PRIMARY KEY, tenant text, rank int) WITH (autovacuum_enabled = off);
    INSERT INTO "Note" (tenant) VALUES ('bob');
    ALTER TABLE "Note" ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY own ON "Note" USING (tenant = current_setting('app.tenant', true))
"""
FILL = """INSERT INTO "Note" (tenant, rank) SELECT 'ann', generate_series(1, 40000); ANALYZE "Note" """
THIN = f'{FILL}; DELETE FROM "Note" WHERE rank % 20 <> 0'
INVALID = (
    """CREATE INDEX {0} ON "Note" (rank); UPDATE pg_index SET indisvalid = false WHERE indexrelid = '{0}'::regclass"""
)
COUNT_NOTES = f"""CREATE FUNCTION notes() {DEFINER} {{}} AS 'SELECT count(*) FROM "Note"'"""
NEARLY_FULL = """SELECT setval('"Note_id_seq"', 2100000000)"""
POSTGRESQL = (
    Case("no-password", "CREATE ROLE forgotten LOGIN; CREATE ROLE stray_login_a LOGIN"),
    Case("superuser", "CREATE ROLE admin SUPERUSER"),
    Case(
        "public-grant",
        "CREATE TABLE t (id serial, a int); GRANT INSERT, SELECT (id) ON t TO PUBLIC; GRANT ALL ON t_id_seq TO PUBLIC; "
        "CREATE SCHEMA open; GRANT ALL ON SCHEMA open TO PUBLIC",
        "INSERT INTO t DEFAULT VALUES RETURNING id; CREATE TABLE open.t (); DROP TABLE open.t",
    ),
    Case(
        "public-default-grant",
        "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC; CREATE TABLE t (); CREATE PROCEDURE renew() "
        "LANGUAGE sql SECURITY DEFINER AS 'DROP TABLE t;CREATE TABLE t ()'",
        "CALL renew(); TABLE t",
    ),
    Case("public-security-definer", COUNT_NOTES.format(""), "SELECT notes()"),
    Case("unsafe-security-definer", f"SET ROLE app; {COUNT_NOTES.format('')}", "SELECT notes()"),
    Case(
        "unsafe-security-definer",
        "GRANT CREATE ON SCHEMA public TO PUBLIC; SELECT set_config('search_path', '$user,a;b,public', false); "
        + COUNT_NOTES.format("SET search_path FROM CURRENT"),
        "SELECT notes()",
    ),
    Case(
        "unsafe-security-definer",
        'SET ROLE app; CREATE SCHEMA "Shop" CREATE TABLE t (); ALTER DATABASE app SET search_path = "Shop", public; '
        f"SET check_function_bodies = off; CREATE FUNCTION f() {DEFINER} AS 'SELECT count(*) FROM t'",
        "SELECT f()",
    ),
    Case("blocking-chain", sessions=('BEGIN; LOCK "Note" IN SHARE MODE', 'UPDATE "Note" SET rank = 1')),
    Case("idle-transaction", sessions=('BEGIN; TABLE "Note"',), thresholds={"IDLE_SECONDS": 1}),
    Case(
        "wraparound",
        "ALTER ROLE postgres SET vacuum_freeze_table_age = 0; ALTER ROLE postgres SET vacuum_freeze_min_age = 0; "
        "SET synchronous_commit = off; "
        "DO 'BEGIN FOR i IN 1..3000 LOOP PERFORM pg_current_xact_id();COMMIT;END LOOP;END'",
        thresholds={"CRITICAL_AGE": 3000},
    ),
    Case("inactive-slot", "SELECT pg_create_physical_replication_slot('forgotten', true)"),
    Case("invalid-index", f"{INVALID.format('failed')}; {INVALID.format('left_ccnew')}"),
    Case("dead-rows", THIN),
    Case("bloat", f'{THIN}; VACUUM ANALYZE "Note"', thresholds={"BLOAT_BYTES": 200_000}),
    Case("sequence-exhaustion", NEARLY_FULL),
    Case("missing-index", FILL, 'SELECT id FROM "Note" WHERE rank = 7;' * 20),
    Case("duplicate-index", 'CREATE INDEX "Twice" ON "Note" (id)'),
    Case("unused-index", 'CREATE INDEX ON "Note" (rank)', days=15),
)
SQLITE = (
    Case("free-pages", "CREATE TABLE t AS SELECT zeroblob(900000); DROP TABLE t", thresholds={"FREE_BYTES": 100_000}),
    Case("large-wal", "CREATE TABLE t AS SELECT zeroblob(900000)", thresholds={"WAL_BYTES": 100_000}),
    Case("foreign-key-violation", 'INSERT INTO "order" (owner) VALUES (9)'),
    Case("unindexed-foreign-key"),
    Case(
        "missing-index",
        'INSERT INTO "order" VALUES ' + ", ".join(["(NULL, 2)"] * 200),
        use='SELECT * FROM "order" WHERE "due date" = 1',
    ),
)


class Application:
    """Logs in with the credentials in the Secret of a rotated owner."""

    def __init__(self, server):
        self.server = server
        self.login = "app"
        self.sessions = []
        self.now = time.time()
        self.source = PostgresSource(Server("db-1", self._admin, self._admin, "postgres"), clock=lambda: self.now)

    def _admin(self, database, **settings):
        return self.server.connect(database=database, **settings)

    async def reconcile_role(self):
        @contextlib.asynccontextmanager
        async def connect(database):
            session = await self._admin(database, **SETTINGS)
            yield session
            await session.close()

        credentials = Credentials(self.login, STRONG, b"s" * 16, None)
        role = DesiredRole(name="app", database="app", attributes={}, credentials=credentials)
        await apply_roles(connect, "app", [role], {"app": Outcome()})

    async def connect(self, user=None):
        address = {"host": self.server.address, "port": self.server.box.port, "database": "app", "ssl": "require"}
        self.sessions.append(await asyncpg.connect(user=user or self.login, password=STRONG, **address))
        return self.sessions[-1]

    async def check(self, use="SELECT"):
        await self.reconcile_role()
        session = await self.connect()
        await session.execute(f"""SET app.tenant = 'ann'; INSERT INTO "Note" (tenant) VALUES ('ann'); {use}""")
        assert await session.fetchval('SELECT array_agg(DISTINCT tenant) FROM "Note"') == ["ann"]
        await session.close()

    async def as_superuser(self, script, database=None):
        session = await self._admin(database or "app")
        for statement in [*script.split("; "), "SELECT pg_stat_force_next_flush()"]:
            await session.execute(statement)
        await session.close()

    async def findings(self, kind, days=0):
        self.now += 900 + days * DAY
        await self.source.sample()
        found = (*(await self.source.report()).findings, *(await run_audit(self.server)).findings)
        return [finding for finding in found if finding.id == kind]


@pytest.fixture
async def application(box):
    application = Application(await box.primary(parameters={"shared_preload_libraries": "pg_stat_statements"}))
    await execute_script(application.server, "CREATE EXTENSION pg_stat_statements", database="postgres")
    await execute_script(application.server, SCHEMA)
    for application.login in ("app_login_a", "app_login_b"):
        await application.reconcile_role()
    yield application
    for session in application.sessions:
        session.terminate()


@pytest.mark.parametrize("case", POSTGRESQL, ids=lambda case: case.kind)
async def test_a_postgresql_fix(application, monkeypatch, case):
    for name, value in case.thresholds.items():
        monkeypatch.setattr(health_rules, name, value)
    await application.as_superuser(case.setup)
    await application.source.sample()
    await application.check(case.use)
    running = []
    for script in case.sessions:
        running.append(asyncio.create_task((await application.connect()).execute(script)))
        await asyncio.sleep(1.5)

    fixable = [finding for finding in await application.findings(case.kind, case.days) if finding.sql]
    assert fixable
    for finding in fixable:
        await application.as_superuser(finding.sql, finding.database)
    await asyncio.gather(*running)

    await application.check(case.use)
    assert not {each.subject for each in fixable} & {each.subject for each in await application.findings(case.kind)}


async def test_a_rotated_owner_is_no_finding_and_survives_nologin(application):
    assert (await run_audit(application.server)).findings == ()
    await application.as_superuser("ALTER ROLE app NOLOGIN; ALTER ROLE app_login_b NOLOGIN")
    await application.check()


async def test_a_connected_role_keeps_exactly_what_public_had(application):
    await application.as_superuser(
        f"CREATE ROLE web; CREATE ROLE web_login_a LOGIN PASSWORD '{STRONG}' IN ROLE web; "
        'ALTER ROLE web_login_a SET role = web; GRANT SELECT (id) ON "Note" TO PUBLIC'
    )
    web = await application.connect("web_login_a")
    (finding,) = await application.findings("public-grant")
    await application.as_superuser(finding.sql)
    await web.execute('SELECT id FROM "Note"')
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        await web.execute('SELECT rank FROM "Note"')


async def test_sql_that_would_fail_or_stop_an_application_is_not_printed(application):
    await application.as_superuser(
        f'{NEARLY_FULL}; CREATE POLICY by_id ON "Note" USING (id < 0); ALTER ROLE app SUPERUSER; '
        "CREATE ROLE services; CREATE ROLE billing LOGIN IN ROLE services"
    )
    await application.connect()
    await set_hba(application.server, "hostssl all +services all cert\n")
    for kind in ("superuser", "no-password", "sequence-exhaustion"):
        (finding,) = await application.findings(kind)
        assert finding.sql is None
    assert "by_id" in finding.fix


@pytest.mark.core
@pytest.mark.parametrize("case", SQLITE, ids=lambda case: case.kind)
async def test_a_sqlite_fix(tmp_path, monkeypatch, case):
    async def findings():
        report = await SqliteSource(tmp_path / "app.db", queries=(case.use,)).report()
        return [finding for finding in report.findings if finding.id == case.kind]

    for name, value in case.thresholds.items():
        monkeypatch.setattr(rules, name, value)
    with contextlib.closing(apsw.Connection(str(tmp_path / "app.db"))) as application:
        application.execute(f"""
            PRAGMA journal_mode = WAL; CREATE TABLE user (id integer PRIMARY KEY); INSERT INTO user VALUES (1);
            CREATE TABLE "order" (owner integer REFERENCES user, "due date"); INSERT INTO "order" VALUES (1, 1);
            {case.setup}
        """).fetchall()
        (finding,) = await findings()
        rows = application.execute(finding.sql).fetchall()
        if case.kind == "foreign-key-violation":  # Its SQL lists the rows that the user has to correct or delete.
            application.executemany('DELETE FROM "order" WHERE rowid = ?', [row[1:2] for row in rows])
        assert await findings() == []
        rows = application.execute('INSERT INTO "order" VALUES (1, 1); SELECT * FROM "order" WHERE owner').fetchall()
        assert rows == [(1, 1), (1, 1)]


def kinds_with_sql(source):
    """Yield the ID of each Finding that gets SQL. An ID that cannot be resolved is yielded as its source text."""
    tree = ast.parse(source)
    fields = [each.name for each in dataclasses.fields(Finding)]

    def calls(node, name, parameters):
        for call in ast.walk(node):
            if isinstance(call, ast.Call) and ast.unparse(call.func).rpartition(".")[2] == name:
                yield dict(zip(parameters, call.args, strict=False)) | {each.arg: each.value for each in call.keywords}

    for node in tree.body:
        parameters = [each.arg for each in node.args.args] if isinstance(node, ast.FunctionDef) else []
        for arguments in calls(node, "Finding", fields):
            kinds = [arguments["id"]] if "sql" in arguments else []
            if kinds and (name := ast.unparse(kinds[0])) in parameters:
                kinds = [each[name] for each in calls(tree, node.name, parameters)] or kinds
            yield from (ast.unparse(kind).strip("'") for kind in kinds)


@pytest.mark.core
def test_every_kind_of_fix_has_a_case():
    package = Path(matriarch.__file__).parent
    printed = set()
    for path in package.rglob("*.py"):
        if "Finding(" in (source := path.read_text()):
            engine = "sqlite" if "sqlite" in str(path.relative_to(package)) else "postgresql"
            printed |= {(engine, kind) for kind in kinds_with_sql(source)}
    assert printed == {("postgresql", case.kind) for case in POSTGRESQL} | {("sqlite", case.kind) for case in SQLITE}
