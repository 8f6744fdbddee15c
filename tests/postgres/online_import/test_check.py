"""What the check reports, and which roles and privileges arrive."""

import json
import re
from dataclasses import replace

import asyncpg
import pytest

from matriarch.online_import.model import OBSTACLES, WRONG_PHASE
from matriarch.postgres.managed_objects import MARK_HOLDER
from tests.postgres.online_import.servers import Pair, findings_by_reason, refusal_reason

ROW_SECURITY = """
    CREATE TABLE rls (id int PRIMARY KEY); INSERT INTO rls SELECT generate_series(1, 10);
    ALTER TABLE rls ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY p ON rls USING (id < 3);
"""
TOKENS = "CREATE TABLE tok (i text NOT NULL, t text NOT NULL, UNIQUE (i, t));"
TRAPS = """
    CREATE UNLOGGED TABLE cache (n int PRIMARY KEY);
    CREATE TABLE documents (body json); CREATE TABLE places (at point[]); ALTER TABLE places REPLICA IDENTITY FULL;
    CREATE TABLE derived (a int, b int GENERATED ALWAYS AS (a + 1) STORED PRIMARY KEY);
    SELECT lo_create(4711);
    CREATE TRIGGER again BEFORE UPDATE ON ledger FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
    ALTER TABLE ledger ENABLE ALWAYS TRIGGER again;
    CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1';
    CREATE FUNCTION minimum() RETURNS int LANGUAGE sql AS 'SELECT one()';
    CREATE TABLE checked (n int PRIMARY KEY CHECK (n > minimum())); INSERT INTO checked VALUES (2);
    CREATE PUBLICATION theirs FOR TABLE ledger;
"""
SUPERUSER_TRAPS = """
    CREATE TABLE alien (n int PRIMARY KEY); CREATE FOREIGN DATA WRAPPER wrapper;
    CREATE EXTENSION amcheck; CREATE TABLE config AS SELECT 1; ALTER EXTENSION amcheck ADD TABLE config;
    CREATE SUBSCRIPTION feed CONNECTION '' PUBLICATION p WITH (connect = false);
"""


async def test_every_obstacle_is_named_and_nothing_changes(pair):
    await pair.source.execute(ROW_SECURITY + TOKENS + TRAPS)
    await pair.source.execute(SUPERUSER_TRAPS, "postgres")
    await pair.target.execute("CREATE TABLE occupied ()", "postgres")
    pair.target.login = "web"
    before = pair.source.dump("--create"), pair.target.dump("--create")
    output = await pair.command("check", "-o", "json", code=1)
    json_start = output.index("{")  # the output includes stderr
    findings = json.loads(output[json_start:])["findings"]
    for severity, reason, name in [
        ("obstacle", "RowSecurity", "rls"),
        ("consent", "ReplicaIdentity", "tok"),
        ("consent", "UnloggedTables", "cache"),
        ("consent", "NoReplicaIdentity", "documents"),
        ("consent", "NoReplicaIdentity", "places"),
        ("consent", "NoReplicaIdentity", "derived"),
        ("obstacle", "UnsupportedObject", "4711"),
        ("obstacle", "UnsupportedObject", "wrapper"),
        ("obstacle", "ReplicaTriggers", "ledger"),
        ("obstacle", "FunctionSearchPath", "checked"),
        ("obstacle", "NotOwner", "alien"),
        ("obstacle", "NotOwner", "target"),
        ("obstacle", "ExtensionRows", "config"),
        ("obstacle", "MissingRoles", "admin"),
        ("obstacle", "SourceSubscribes", "feed"),
        ("obstacle", "SubscriptionPrivilege", "target"),
        ("obstacle", "TargetNotEmpty", "occupied"),
        ("warning", "Publications", "theirs"),
        ("warning", "UncappedWal", "source"),
    ]:
        assert [f["severity"] for f in findings if f["reason"] == reason and name in f["message"]] == [severity], name
    assert await refusal_reason(pair.importer().start()) == OBSTACLES
    assert (pair.source.dump("--create"), pair.target.dump("--create")) == before


@pytest.mark.parametrize(
    ("options", "reason"),
    [("ENCODING LATIN1 LOCALE 'C'", "Encoding"), ("LOCALE_PROVIDER icu ICU_LOCALE 'de'", "DefaultCollation")],
)
async def test_locale_and_space(pair, options, reason):
    name = pair.target.name
    pair.target.server.sql(f"DROP DATABASE {name}", f"CREATE DATABASE {name} TEMPLATE template0 {options}")
    report = await pair.importer(target_free_bytes=1).check()
    assert {finding.reason for finding in report.findings if finding.severity != "warning"} == {reason, "Space"}


async def test_consent_and_cancel(pair):
    await pair.source.execute(TOKENS)
    before = pair.source.dump("--create")
    assert "tok" in await pair.command("start", code=2)
    assert pair.source.dump("--create") == before
    await pair.command("start", "--yes", "--from-peer", pair.source.url("postgres"))
    assert await pair.source.column("SELECT usename FROM pg_stat_replication") == ["postgres"]
    await pair.source.execute("DELETE FROM tok")
    await pair.command("verify")
    assert "public.tok" in await pair.command("status")
    await pair.command("cutover", code=2)
    await pair.command("cancel", "--yes")
    assert pair.source.dump("--create") == before
    assert await pair.source.column("SELECT to_regnamespace('matriarch_import')") == [None]
    assert await pair.source.replication_objects() == await pair.target.replication_objects() == []
    assert await pair.writable() == ["source"]


async def test_wrong_urls_and_wrong_order(pair, new_pair):
    source = pair.source
    target = pair.target
    assert await refusal_reason(Pair(source, replace(source, login="postgres")).importer().start()) == "BadSpec"
    assert [f.reason for f in (await Pair(target, source).importer().check()).obstacles] == ["VersionUnsupported"]
    assert await refusal_reason(pair.importer().cutover()) == WRONG_PHASE
    await pair.importer().start()
    assert await refusal_reason(pair.importer(offline=True).start()) == WRONG_PHASE
    other = new_pair(source.server, target.server)
    for wrong in (Pair(target, source), Pair(source, other.target), Pair(other.source, target)):
        assert await refusal_reason(wrong.importer().start()) == WRONG_PHASE
        assert await refusal_reason(wrong.importer().cutover()) == WRONG_PHASE
    assert await refusal_reason(pair.importer().finish()) == WRONG_PHASE
    assert await refusal_reason(pair.importer().rollback()) == WRONG_PHASE
    await pair.importer().cutover()
    for operation in (pair.importer().cancel, pair.importer().start, Pair(source, other.target).importer().cancel):
        assert await refusal_reason(operation()) == WRONG_PHASE
    assert await pair.writable() == ["target"]


async def test_roles_arrive_without_the_providers_privileges(pair):
    await pair.source.execute(
        f"""SET log_statement = none; CREATE ROLE provider SUPERUSER LOGIN; CREATE ROLE rds_superuser;
        CREATE ROLE readers; CREATE ROLE reporter LOGIN IN ROLE readers, pg_execute_server_program;
        CREATE ROLE hosted LOGIN CREATEROLE REPLICATION IN ROLE admin, rds_superuser;
        UPDATE pg_authid SET rolpassword = (SELECT rolpassword FROM pg_authid WHERE rolname = 'admin')
        WHERE rolname IN ('hosted', 'reporter');
        GRANT SELECT ON ledger TO readers, provider; GRANT EXECUTE ON FUNCTION pg_read_file(text) TO readers;
        ALTER ROLE reporter SET work_mem = '9MB'; ALTER ROLE hosted SET statement_timeout = 1;
        REVOKE ALL ON DATABASE {pair.source.name} FROM PUBLIC;
        GRANT CONNECT ON DATABASE {pair.source.name} TO readers""",
        "postgres",
    )
    pair.source.login = "hosted"
    status = await pair.importer().start()
    assert status.roles_without_password == ("reporter",)
    assert any("provider" in warning for warning in status.warnings)
    assert await pair.target.column("SELECT rolname FROM pg_roles WHERE rolsuper OR rolcreaterole") == ["postgres"]
    assert await pair.target.column("SELECT rolcanlogin FROM pg_roles WHERE rolname ~ 'provider|rds_'") == [False] * 2
    await (await asyncpg.connect(pair.target.url("hosted"))).close()
    async with pair.target.session("reporter") as session:
        assert await session.fetch("TABLE ledger") == []
        assert await session.fetchval("SHOW work_mem") == "9MB"
        assert not await session.fetchval("SELECT pg_has_role('pg_execute_server_program', 'MEMBER')")
        assert not await session.fetchval("SELECT has_function_privilege('pg_read_file(text)', 'EXECUTE')")
        assert not await session.fetchval("SELECT has_database_privilege('web', current_database(), 'CONNECT')")
    await pair.source.execute("REVOKE readers FROM reporter", "postgres")
    await pair.importer().cutover()
    assert await pair.target.column("SELECT pg_has_role('reporter', 'readers', 'MEMBER')") == [False]


async def test_a_superuser_copies_forced_row_security_and_event_triggers(pair):
    await pair.source.execute(ROW_SECURITY + "CREATE TABLE ddl_log (id serial PRIMARY KEY)")
    await pair.source.execute(
        """CREATE FUNCTION log_ddl() RETURNS event_trigger LANGUAGE plpgsql
           AS 'BEGIN INSERT INTO public.ddl_log DEFAULT VALUES; END';
           CREATE EVENT TRIGGER log_ddl ON ddl_command_end EXECUTE FUNCTION log_ddl()""",
        "postgres",
    )
    pair.source.login = "postgres"
    await pair.importer().start()
    await pair.source.execute("INSERT INTO rls VALUES (11)", "postgres")
    await pair.importer().cutover()
    await pair.target.execute("INSERT INTO rls VALUES (0); COMMENT ON TABLE rls IS 'logged'")
    await pair.importer().rollback()
    assert await pair.source.column("SELECT id FROM rls ORDER BY 1") == list(range(12))
    assert await pair.source.column("TABLE ddl_log") == [1]


async def test_defaults_of_cloudnative_pg_need_no_consent_and_its_roles_stay_behind(pair):
    source = pair.source.server
    name = pair.source.name
    source.sql(
        f"DROP DATABASE {name}",
        f"CREATE DATABASE {name} OWNER admin TEMPLATE template0 LOCALE 'C'",
        "CREATE ROLE streaming_replica LOGIN REPLICATION",
        "CREATE ROLE cnpg_metrics_exporter LOGIN IN ROLE pg_monitor",
        "CREATE ROLE cnpg_pooler_pgbouncer LOGIN",
        "CREATE ROLE cnpg_shop LOGIN",
    )
    try:
        findings = (await pair.importer().check()).findings
    finally:
        source.sql("DROP ROLE streaming_replica, cnpg_metrics_exporter, cnpg_pooler_pgbouncer, cnpg_shop")
    assert {finding.severity for finding in findings} == {"warning"}
    assert set(re.findall(r"cnpg_\w+|streaming_replica", str(findings))) == {"cnpg_shop"}


async def test_the_privileges_of_a_database_role_leave_the_target_empty(pair: Pair) -> None:
    for_future = "ALTER DEFAULT PRIVILEGES IN SCHEMA {} GRANT SELECT ON {} TO {};"
    await pair.target.execute(
        "CREATE SCHEMA reports; GRANT USAGE ON SCHEMA public, reports TO web;"
        + for_future.format("public", "TABLES", "web")
        + for_future.format("public", "SEQUENCES", "web")
        + for_future.format("reports", "TABLES", "web"),
        "postgres",
    )
    assert "TargetNotEmpty" in await findings_by_reason(pair, "obstacle"), "no operator runs this server"

    pair.target.server.sql(f"CREATE ROLE {MARK_HOLDER}")
    try:
        await pair.target.execute(for_future.format("reports", "TYPES", "web").replace("SELECT", "USAGE"), "postgres")
        assert "TargetNotEmpty" in await findings_by_reason(pair, "obstacle"), "no DatabaseRole grants that"
        await pair.target.execute("ALTER DEFAULT PRIVILEGES IN SCHEMA reports REVOKE ALL ON TYPES FROM web", "postgres")

        before = pair.target.dump()
        assert await findings_by_reason(pair, "obstacle") == {}
        assert pair.target.dump() == before
        assert (await pair.importer().start()).problems == ()
        assert await pair.target.column("SELECT has_table_privilege('web', 'ledger', 'SELECT')") == [False]
    finally:
        pair.target.server.sql(f"DROP ROLE {MARK_HOLDER}")
