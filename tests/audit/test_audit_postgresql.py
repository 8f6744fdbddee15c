"""The security audit finds weaknesses that are planted in a real server, and none in a new one."""

from __future__ import annotations

import asyncio
import json

import asyncpg
import msgspec
import pytest

from matriarch.agent.postgres.monitor_roles import create_monitor_roles, grant_monitor_privileges
from tests.audit.support import DEFINER, STRONG, execute_script, run_audit, set_hba
from tests.insights.health.cli import json_output, matriarch

pytestmark = pytest.mark.timeout(240)


@pytest.fixture
async def server(box):
    primary = await box.primary(parameters={"shared_preload_libraries": "pg_stat_statements,pglogical"})
    await execute_script(primary, f"ALTER ROLE app PASSWORD '{STRONG}'")
    return primary


def severities(result):
    return {(finding.id, finding.subject): finding.severity for finding in result.findings}


async def test_a_new_cluster_has_no_findings(server):
    await create_monitor_roles(server.server.handle.sessions)
    await grant_monitor_privileges(server.server.handle.sessions, "app")
    await execute_script(
        server,
        f"""
        CREATE EXTENSION pg_stat_statements; CREATE EXTENSION dblink; CREATE EXTENSION pg_partman;
        CREATE EXTENSION vector; CREATE SCHEMA matriarch;
        CREATE FUNCTION matriarch.own() {DEFINER} SET search_path = pg_catalog, pg_temp AS 'SELECT 1';
        SET ROLE app; CREATE TABLE orders (id serial);
        CREATE FUNCTION fixed() {DEFINER} SET search_path = public, pg_temp AS 'SELECT 1';
        CREATE FUNCTION qualified() {DEFINER} SET search_path = '' AS 'SELECT 1';
        CREATE FUNCTION parsed() {DEFINER} BEGIN ATOMIC SELECT 1; END;
        """,
    )
    result = await run_audit(server)
    depends_on_mirror = ("outdated-vector", "outdated-pg-partman")
    assert ([f for f in result.findings if f.id not in depends_on_mirror], result.not_checked) == ([], ())


async def test_roles_and_passwords_are_reported_without_a_password_or_verifier(server):
    await execute_script(
        server,
        f"""
        CREATE ROLE "boss"";" SUPERUSER LOGIN PASSWORD '{STRONG}'; CREATE ROLE twin LOGIN PASSWORD 'twin';
        CREATE ROLE lazy LOGIN PASSWORD 'changeme'; CREATE ROLE bare LOGIN; CREATE ROLE team;
        CREATE ROLE matriarch_fake SUPERUSER LOGIN PASSWORD '{STRONG}'; ALTER ROLE postgres PASSWORD '{STRONG}';
        CREATE ROLE slow LOGIN PASSWORD 'SCRAM-SHA-256$100001:AAAA${"A" * 43}=:{"A" * 43}=';
        SET password_encryption = md5;
        CREATE ROLE old LOGIN PASSWORD '{STRONG}'; CREATE ROLE older LOGIN PASSWORD 'qwerty';
        """,
    )
    result = await run_audit(server)
    assert severities(result) == {
        ("superuser", 'boss";'): "warning",
        ("superuser", "matriarch_fake"): "warning",
        ("superuser-password", "postgres"): "info",
        ("weak-password", "twin"): "critical",
        ("weak-password", "lazy"): "critical",
        ("weak-password", "older"): "critical",
        ("md5-password", "old"): "warning",
        ("md5-password", "older"): "warning",
        ("no-password", "bare"): "info",
    }
    assert ["slow" in line for line in result.not_checked] == [True]
    twin, lazy = (next(f for f in result.findings if f.subject == name) for name in ("twin", "lazy"))
    assert repr(twin).replace("twin", "lazy") == repr(lazy)  # Nothing shows which guess matched.
    verifiers = [row[0] for row in await server.sql("SELECT rolpassword FROM pg_authid WHERE rolpassword IS NOT NULL")]
    output = json.dumps(msgspec.to_builtins(result))
    assert not [secret for secret in (STRONG, "changeme", "qwerty", *verifiers) if secret in output]

    await execute_script(server, "".join(finding.sql or "" for finding in result.findings))
    assert not {"superuser", "no-password"} & {finding.id for finding in (await run_audit(server)).findings}


async def test_grants_and_functions_are_reported_and_their_fixes_work(server):
    await execute_script(
        server,
        f"""
        CREATE TABLE "a;b" (id serial, card text); CREATE TABLE cards (id int, card text); CREATE SCHEMA "Open";
        GRANT SELECT, UPDATE ON "a;b", "a;b_id_seq" TO PUBLIC; GRANT SELECT (card) ON cards TO PUBLIC;
        GRANT CREATE ON SCHEMA "Open" TO PUBLIC; GRANT CREATE ON DATABASE app TO PUBLIC;
        GRANT SELECT ON pg_authid TO PUBLIC; GRANT EXECUTE ON FUNCTION pg_read_file(text) TO PUBLIC;
        CREATE FUNCTION as_root(int) {DEFINER} AS 'SELECT 1';
        SET ROLE app;
        CREATE FUNCTION temp_first() {DEFINER} SET search_path = public AS 'SELECT 1';
        CREATE FUNCTION open_path() {DEFINER} SET search_path = "Open", pg_temp AS 'SELECT 1';
        ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO PUBLIC;
        """,
    )
    result = await run_audit(server)
    assert severities(result) == {
        ("public-grant", 'public."a;b"'): "warning",
        ("public-grant", 'public."a;b_id_seq"'): "warning",
        ("public-grant", "public.cards"): "warning",
        ("public-grant", '"Open"'): "warning",
        ("public-grant", "app"): "warning",
        ("public-grant", "pg_authid"): "critical",
        ("public-grant", "pg_read_file(text)"): "critical",
        ("public-default-grant", "app public tables"): "warning",
        ("unsafe-security-definer", "public.as_root(integer)"): "critical",
        ("public-security-definer", "public.as_root(integer)"): "warning",
        ("unsafe-security-definer", "public.temp_first()"): "warning",
        ("unsafe-security-definer", "public.open_path()"): "warning",
    }
    assert {finding.database for finding in result.findings} == {"app"}
    await execute_script(server, "".join(finding.sql for finding in result.findings))
    assert (await run_audit(server)).findings == ()


async def test_pglogical_is_reported_if_it_is_older_than_the_fixes(server):
    await execute_script(server, "CREATE EXTENSION pglogical")
    version = await server.value("SELECT pglogical.pglogical_version()")
    is_old = tuple(map(int, version.split("."))) < (2, 4, 8)
    found = [(finding.id, finding.evidence) for finding in (await run_audit(server)).findings]
    assert found == [("outdated-pglogical", {"version": version})] * is_old


async def test_pg_partman_is_reported_until_the_database_is_updated(server):
    await execute_script(server, "CREATE EXTENSION pg_partman VERSION '5.2.4'")
    assert severities(await run_audit(server)) == {("outdated-pg-partman", "pg_partman"): "warning"}
    await execute_script(server, "ALTER EXTENSION pg_partman UPDATE")
    version = await server.value("SELECT extversion FROM pg_extension WHERE extname = 'pg_partman'")
    assert bool((await run_audit(server)).findings) == (version == "5.2.4")  # The mirror may lack the newer source.


async def test_rules_and_sessions_without_tls_are_reported(server):
    await set_hba(
        server,
        """hostssl all all 192.0.2.0/24 trust
        host all all 198.51.100.0/24 password
        hostnossl app app all scram-sha-256
        hostnossl all all 0.0.0.0/0 reject
        host all all 203.0.113.0/24 scram-sha-256
        host all all ::/0 scram-sha-256
        host replication all 203.0.113.0/24 scram-sha-256
        """,
    )
    client = await asyncpg.connect(host=server.address, port=server.box.port, user="app", password=STRONG, ssl=False)
    try:
        assert severities(await run_audit(server)) == {
            ("trust-authentication", "pg_hba.conf:2"): "critical",
            ("tls-not-required", "pg_hba.conf:3"): "critical",
            ("tls-not-required", "pg_hba.conf:4"): "warning",
            ("tls-not-required", "pg_hba.conf:7"): "warning",
            ("tls-not-required", "pg_hba.conf:8"): "warning",
            ("session-without-tls", "app@127.0.0.1"): "info",
        }
    finally:
        await client.close()

    with (server.paths.pgdata / "postgresql.auto.conf").open("a") as file:
        file.write("ssl = off\n")
    await set_hba(server, "host all nonsense\n")
    result = await run_audit(server)
    assert severities(result) == {("tls-disabled", "ssl"): "info"}
    assert ["pg_hba" in line for line in result.not_checked] == [True]


async def test_the_command_lists_what_an_ordinary_role_cannot_check_and_fails_on_critical_findings(server):
    await execute_script(
        server, "CREATE ROLE lazy LOGIN PASSWORD 'changeme'; CREATE TABLE t (); GRANT ALL ON t TO PUBLIC"
    )
    url = f"postgresql://app:{STRONG}@{server.address}:{server.box.port}/app?sslmode=require"
    result = await asyncio.to_thread(json_output, "audit", "--url", url)
    assert (result["passed"], [finding["id"] for finding in result["findings"]]) == (True, ["public-grant"])
    for topic in ("passwords (", "pg_hba.conf", "sessions of other roles", "other databases", "failed logins"):
        assert any(topic in line for line in result["notChecked"]), topic

    superuser = f"postgresql://postgres@/?host={server.paths.socket_dir}&port={server.box.port}"
    text = await asyncio.to_thread(matriarch, "audit", expect=1, DATABASE_URL=superuser)
    assert text.index("[weak-password]") < text.index("[public-grant]")
    assert "changeme" not in text

    result = await asyncio.to_thread(json_output, "audit", "--url", url.replace("/app?", "/missing?"), expect=1)
    assert [finding["id"] for finding in result["findings"]] == ["audit-incomplete"]
    assert STRONG not in json.dumps(result)


async def test_a_partition_that_bypasses_its_tables_policies_is_reported(box):
    server = await box.primary()

    async def reported(script):
        await execute_script(server, script)
        found = (await run_audit(server)).findings
        return [
            (finding.subject, finding.evidence["roles"]) for finding in found if finding.id == "unprotected-partition"
        ]

    tables = """
        CREATE ROLE clerk LOGIN; CREATE ROLE office LOGIN BYPASSRLS; SET ROLE app;
        CREATE TABLE notes (id int) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF notes DEFAULT;
        GRANT SELECT ON notes, rest TO clerk, office
    """
    assert await reported(tables) == []
    assert await reported("ALTER TABLE notes ENABLE ROW LEVEL SECURITY") == [("public.notes", "clerk")]
    assert await reported("REVOKE ALL ON rest FROM clerk") == []
    assert await reported("GRANT pg_read_all_data TO clerk") == [("public.notes", "clerk")]
    assert await reported("ALTER TABLE rest ENABLE ROW LEVEL SECURITY") == []
