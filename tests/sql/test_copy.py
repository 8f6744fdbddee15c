"""`matriarch copy` on PostgreSQL: what it replaces, and where an unscrubbed value could survive."""

from __future__ import annotations

import secrets
import subprocess
import sys
from pathlib import Path

import pytest

from tests.postgres.archive.archivebed import wait_until
from tests.sql.command import CommandError, matriarch
from tests.sql.copies import files_containing, sql_on_staging

SHOP = """
CREATE TABLE person (id serial PRIMARY KEY, email text UNIQUE, phone text, boss int REFERENCES person, words tsvector);
CREATE TABLE changes (old_row jsonb);
CREATE TABLE visit (person int REFERENCES person ON DELETE CASCADE, address text) PARTITION BY LIST (person);
CREATE TABLE visit_all PARTITION OF visit DEFAULT;
CREATE UNLOGGED TABLE login (token text);
CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO changes VALUES (to_jsonb(OLD)); RETURN NULL; END';
CREATE TRIGGER record AFTER UPDATE OR DELETE ON person FOR EACH ROW EXECUTE FUNCTION record();
CREATE TRIGGER words BEFORE INSERT OR UPDATE ON person
    FOR EACH ROW EXECUTE FUNCTION tsvector_update_trigger(words, 'pg_catalog.simple', email);
CREATE RULE keep AS ON DELETE TO login DO INSTEAD NOTHING;
INSERT INTO person (email, phone) SELECT 'SECRET' || n, 'SECRET' FROM generate_series(1, 3) n;
UPDATE person SET boss = 1;
INSERT INTO visit VALUES (1, 'home'), (3, 'SECRET');
INSERT INTO login VALUES ('SECRET');
CREATE MATERIALIZED VIEW emails AS SELECT email FROM person;
CREATE MATERIALIZED VIEW addresses AS SELECT address FROM visit;
ALTER TABLE person ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY first ON person TO app USING (id = 1);
"""
SCRUB = """BEGIN;
ANALYZE;
CREATE FUNCTION fake(int) RETURNS text RETURN 'user' || $1;
DELETE FROM person WHERE id = 3;
COMMIT;
UPDATE person SET email = fake(id);
ALTER TABLE person DROP phone;
DELETE FROM login;
"""


@pytest.fixture
def secret(source, target) -> str:
    """Fill the source, and return the value that must not reach the target, whose only role is `dev`."""
    value = f"x{secrets.token_hex(8)}"
    source.create_database()
    source.sql(SHOP.replace("SECRET", value))
    target.sql("CREATE ROLE dev LOGIN CREATEDB", "postgres", "postgres")
    return value


@pytest.fixture
def command(source, target, secret, tmp_path):
    def build(script: str = SCRUB, user: str = "dev") -> list[str]:
        (file := tmp_path / "scrub.sql").write_text(script)
        sides = ["--url", source.url("postgres"), "--to", target.url(user, "staging")]
        return ["copy", *sides, "--scrub", str(file), "--scratch", str(tmp_path / "scratch")]

    return build


@pytest.mark.core
def test_a_scrubbed_copy_is_refreshed_and_has_no_trace_of_old_values(source, target, secret, command):
    matriarch(*command())
    sql_on_staging(target, "CREATE TABLE experiment ()")
    source.sql("INSERT INTO visit VALUES (2, 'work')")
    matriarch(*command())

    assert sql_on_staging(target, "SELECT email FROM person ORDER BY id", "postgres") == ["user1", "user2"]
    assert sql_on_staging(target, "TABLE emails; TABLE addresses ORDER BY 1") == ["user1", "home", "work"]
    assert sql_on_staging(target, "SELECT to_regclass('experiment') IS NULL") == ["t"]
    assert sql_on_staging(target, "SELECT relname FROM pg_class WHERE (relpersistence, relkind) = ('u', 'r')") == [
        "login"
    ]
    assert sql_on_staging(target, "UPDATE person SET boss = NULL; SELECT count(*) FROM changes") == ["1"]
    keys = "SELECT conname FROM pg_constraint WHERE contype = 'f' ORDER BY 1"
    assert sql_on_staging(target, keys) == source.sql(keys)
    assert files_containing(source, secret)
    assert files_containing(target, secret) == []


@pytest.mark.parametrize(
    "script",
    [
        "SELECT 1; COMMIT; SELECT missing",
        "SELECT email::int FROM person",
        "UPDATE person SET id = NULL",
        "DO 'BEGIN COMMIT; END'",
        "DO 'BEGIN ANALYZE login; END'; DELETE FROM login",
        "DO 'BEGIN ASSERT false, (TABLE login); END'",
    ],
)
def test_a_failed_scrub_keeps_the_old_copy(target, secret, command, script):
    matriarch(*command())
    with pytest.raises(CommandError, match="QueryFailed") as failure:
        matriarch(*command(script))
    assert secret not in str(failure.value)
    assert sql_on_staging(target, "SELECT email FROM person") == ["user1"]
    assert sql_on_staging(target, f"SELECT 1 FROM pg_stats s WHERE s::text ~ '{secret}'") == []
    assert "ANALYZE" in script or files_containing(target, secret) == []


def test_a_failed_first_copy_leaves_no_database(target, command):
    with pytest.raises(CommandError, match="line 2"):
        matriarch(*command("SELECT 1;\nSELECT missing"))
    assert target.sql("SELECT datname FROM pg_database WHERE oid >= 16384", "postgres", "postgres") == []


def test_a_killed_copy_leaves_nothing_readable(target, secret, command, tmp_path: Path):
    def sessions(condition: str) -> list[str]:
        return target.sql(f"SELECT pid FROM pg_stat_activity WHERE {condition}", "postgres", "postgres")

    with subprocess.Popen([sys.executable, "-m", "matriarch.cli.main", *command("SELECT pg_sleep(600)")]) as process:
        try:
            wait_until(lambda: sessions("wait_event = 'PgSleep'"), "the scrub runs")
            assert sql_on_staging(target, "SELECT to_regclass('person') IS NULL", "postgres") == ["t"]
        finally:
            process.kill()
    wait_until(lambda: not sessions("usename = 'dev'"), "the server rolls back")
    assert files_containing(target, secret) == []
    assert {file.suffix for file in tmp_path.glob("scratch/*/logical/*")} <= {".enc"}
    matriarch(*command())


def test_the_source_is_recognized_under_any_url(source, secret, tmp_path):
    before = source.contents()
    matriarch("backup", "--url", source.url(), "--store", tmp_path)
    origins = (("--url", source.url()), ("--store", tmp_path, "--backup", "latest", "--database", "shop"))
    source.route = "neon"  # another port
    for origin in origins:
        for url in (source.url(), f"postgres://postgres@localhost:{source.port}/?dbname=sh%6Fp"):
            with pytest.raises(CommandError, match="is the source"):
                matriarch("copy", *origin, "--to", url, "--yes")
    matriarch("copy", "--store", tmp_path, "--to", source.url("postgres", "postgres"), "--dry-run")
    matriarch("copy", "--store", tmp_path, "--to", source.url("postgres", "staging"))
    assert source.contents() == before


def test_only_an_earlier_copy_is_replaced_without_a_question(source, target, command):
    def asks() -> None:
        assert matriarch(*command(), "--dry-run")["warnings"]
        with pytest.raises(CommandError, match="--yes"):
            matriarch(*command())

    target.sql("CREATE DATABASE staging", "dev", "postgres")
    sql_on_staging(target, "CREATE TABLE mine AS SELECT 1")
    asks()
    assert sql_on_staging(target, "TABLE mine") == ["1"]
    source.sql("CREATE SCHEMA gone CREATE TABLE t (); SELECT lo_create(0)")
    matriarch(*command(), "--yes")
    source.sql("DROP SCHEMA gone CASCADE; SELECT lo_unlink(oid) FROM pg_largeobject_metadata")
    matriarch(*command())
    assert sql_on_staging(target, "SELECT to_regnamespace('gone') IS NULL; TABLE pg_largeobject_metadata") == ["t"]
    sql_on_staging(target, "CREATE SCHEMA mine CREATE TABLE t ()")
    asks()


@pytest.mark.parametrize("user", ["dev", "postgres"])
def test_roles_audit_log_and_links_to_other_servers_stay_behind(source, target, secret, command, user):
    source.sql(
        f"""
        CREATE ROLE matriarch_audit; CREATE ROLE reader;
        CREATE SCHEMA audit AUTHORIZATION matriarch_audit CREATE TABLE audit_log (id serial, old_values text);
        INSERT INTO audit.audit_log (old_values) VALUES ('{secret}');
        CREATE FUNCTION audit.record_change() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE no_data_found; END';
        REVOKE ALL ON FUNCTION audit.record_change FROM PUBLIC;
        CREATE TRIGGER matriarch_audit AFTER INSERT ON visit FOR EACH ROW EXECUTE FUNCTION audit.record_change();
        GRANT SELECT (email) ON person TO matriarch_audit, reader;
        CREATE POLICY everything ON person TO reader USING (true);
        CREATE SCHEMA public_before_0123456789; CREATE TABLE public_before_0123456789.person AS TABLE person;
        CREATE PUBLICATION outgoing FOR TABLE person;
        CREATE SUBSCRIPTION incoming CONNECTION 'port={source.port}' PUBLICATION outgoing WITH (connect = false);
        CREATE FOREIGN DATA WRAPPER dummy; CREATE SERVER billing FOREIGN DATA WRAPPER dummy;
        CREATE FOREIGN TABLE invoice (id int OPTIONS (name 'x')) SERVER billing; CREATE VIEW due AS TABLE invoice;
        ALTER ROLE app IN DATABASE shop SET timezone = 'Asia/Tokyo';
        """,
        "postgres",
    )
    target.sql("CREATE DATABASE staging", "dev", "postgres")
    for _ in range(2):
        assert not [warning for warning in matriarch(*command(user=user))["warnings"] if warning.startswith("Skipped")]
    assert sql_on_staging(target, "SELECT rolname FROM pg_roles WHERE oid >= 16384; SHOW timezone") == [
        "dev",
        "Asia/Tokyo",
    ]
    nothing = "SELECT subname FROM pg_subscription; TABLE pg_publication; TABLE due; TABLE audit.audit_log"
    assert sql_on_staging(target, f"INSERT INTO visit VALUES (1, ''); {nothing}") == []
    assert files_containing(target, secret) == []


def test_real_data_does_not_replace_a_scrubbed_copy_without_a_question(target, secret, command):
    matriarch(*command())
    with pytest.raises(CommandError, match="--scrub"):
        matriarch(*command()[:5])
    assert files_containing(target, secret) == []


def test_copy_of_either_side_of_an_import_is_writable(source, target):
    source.create_database()
    source.sql("CREATE TABLE note (id int PRIMARY KEY); INSERT INTO note VALUES (1)")
    target.create_database()
    sides = ("--url", source.url("postgres"), "--to", target.url("postgres"), "--yes", "--timeout", 60)
    matriarch("import", "start", *sides)
    matriarch("import", "cutover", *sides)

    for side in (source, target):
        matriarch("copy", "--url", side.url("postgres"), "--to", target.url("postgres", "staging"), "--yes")
        sql_on_staging(target, "INSERT INTO note VALUES (2)", "postgres")
        assert sql_on_staging(target, "TABLE note", "postgres") == ["1", "2"]
    matriarch("import", "finish", *sides)
