"""The search after a scrub, and the record of a copy's source, on PostgreSQL."""

from __future__ import annotations

import secrets

import pytest

from tests.sql.command import CommandError, matriarch
from tests.sql.copies import files_containing, sql_on_staging

TRIGGER_BODIES = {
    "plain": "NEW.lookup := lower(NEW.email);",
    "commented": "-- replaces the old expression index\n NEW.lookup := lower(NEW.email);",
    "validated": "IF NEW.email NOT LIKE '%@%' THEN RAISE 'invalid'; END IF; NEW.lookup := lower(NEW.email);",
    "dated": "NEW.created := coalesce(OLD.created, current_date); NEW.lookup := lower(NEW.email);",
    "account": "INSERT INTO profile VALUES (NEW.id, NEW.email) ON CONFLICT (id) DO UPDATE SET lookup = NEW.email;",
}
DUPLICATES = r"""
CREATE TABLE person (id int PRIMARY KEY, email text, name text, details jsonb, ip inet);
INSERT INTO person VALUES (1, 'SECRET@real.example', 'Zoë Adler', '{"phone": "+1 555-010-9999"}', '192.0.2.17'),
                          (2, 'staff@shop.example', 'Sam Staff', NULL, NULL);
CREATE TABLE "Odd {0}" (sentence text, document json, list varchar[], words tsvector, bytes bytea, digits text,
                        request text, innocent text);
INSERT INTO "Odd {0}" VALUES (
    E'Write to\n' || upper('SECRET@real.example.'), '{"by": "Zo\u00eb Adler"}', '{a,SECRET@real.example}',
    to_tsvector('simple', 'Zoë Adler'), '\x00'::bytea || convert_to('Zoë Adler', 'UTF8'), '15550109999',
    'GET from 192.0.2.17', 'staff@shop.example, 192.0.2.170');
ALTER TABLE "Odd {0}" ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE SCHEMA mail;
CREATE TABLE mail.sent (id int, recipient text) PARTITION BY RANGE (id);
CREATE TABLE mail.sent_all PARTITION OF mail.sent DEFAULT;
INSERT INTO mail.sent SELECT n, 'other' || n || '@real.example' FROM generate_series(1, 30000) n;
INSERT INTO mail.sent VALUES (0, 'SECRET@real.example');
CREATE MATERIALIZED VIEW recipients AS SELECT recipient FROM mail.sent WHERE id = 0;
"""


@pytest.fixture
def secret(source, target) -> str:
    """A value that no file of the target has. The target logs every statement."""
    source.create_database()
    target.sql("CREATE ROLE dev LOGIN CREATEDB; ALTER ROLE dev SET log_statement = 'all'", "postgres", "postgres")
    return f"x{secrets.token_hex(8)}"


@pytest.fixture
def scrub(source, target, tmp_path):
    def run(script: str, *options: str):
        (file := tmp_path / "scrub.sql").write_text(script)
        sides = ("--url", source.url("postgres"), "--to", target.url("dev", "staging"))
        return matriarch("copy", *sides, "--scrub", file, *options)

    return run


def test_values_behind_disabled_triggers_fail_the_copy(source, target, secret, scrub):
    source.sql("CREATE TABLE profile (id int PRIMARY KEY, lookup text)")
    for name, body in TRIGGER_BODIES.items():
        source.sql(f"""
            CREATE TABLE {name} (id int PRIMARY KEY, email text, lookup text, created date);
            CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body} RETURN NEW; END $$;
            CREATE TRIGGER derive BEFORE INSERT OR UPDATE ON {name} FOR EACH ROW EXECUTE FUNCTION {name}();
            INSERT INTO {name} VALUES (1, '{secret}@Real.example')""")
    script = "".join(f"UPDATE {name} SET email = 'user' || id || '@example.com';" for name in TRIGGER_BODIES)

    with pytest.raises(CommandError, match="VerificationFailed") as failure:
        scrub(script)
    named = {name for name in (*TRIGGER_BODIES, "profile") if f"{name}.lookup (" in str(failure.value)}
    assert named == {"validated", "dated", "profile"}
    assert secret not in str(failure.value)
    assert files_containing(target, secret) == []

    enable = "".join(f"ALTER TABLE {name} ENABLE TRIGGER derive;" for name in TRIGGER_BODIES)
    assert scrub(enable + script, "--strict-scrub")["scrub_check"] == {
        "sampled_values": 1,
        "remaining_in": [],
        "repeated_in": [],
        "unchanged": [],
    }
    assert sql_on_staging(target, "SELECT lookup FROM profile") == ["user1@example.com"]
    assert files_containing(target, secret) == []


def test_addresses_in_skipped_rows_and_from_a_log_fail_the_copy(source, target, secret, scrub):
    source.sql("""
        CREATE TABLE member AS SELECT id, id || '@real.example' AS email, CASE WHEN id < 20 THEN 'coach' END AS role
            FROM generate_series(1, 200) id;
        CREATE TABLE login_history AS
            SELECT 'visitor' || id || '@real.example' AS email FROM generate_series(1, 50) id;
        CREATE TABLE sent_mail AS TABLE login_history""")
    script = "UPDATE member SET email = id || '@example.com' WHERE role <> 'admin'; TRUNCATE login_history"
    with pytest.raises(CommandError, match=r"member\.email \(181\), sent_mail\.email \(50\).*VerificationFailed"):
        scrub(script)

    result = scrub(script, "--allow-remaining=member.email", "--allow-remaining=sent_mail.email")
    assert result["scrub_check"]["unchanged"] == [{"column": "member.email", "unchanged": 181, "sampled": 200}]
    assert result["scrub_check"]["repeated_in"] == ["sent_mail.email"]


def test_duplicates_are_found_in_every_form(source, target, secret, scrub):
    source.sql(DUPLICATES.replace("SECRET", secret))
    script = "UPDATE person SET email = 'user@example.com', name = '', details = '{}', ip = NULL WHERE id = 1"
    forms = ("bytes", "digits", "document", "list", "request", "sentence", "words")
    columns = [*(f"Odd {{0}}.{form}" for form in forms), "mail.sent.recipient", "recipients.recipient"]
    allowed = [f"--allow-remaining={column}" for column in columns]
    with pytest.raises(CommandError, match="VerificationFailed"):
        scrub(script)
    assert files_containing(target, secret) == []
    with pytest.raises(CommandError, match=r"recipients\.recipient.*VerificationFailed"):  # It is filled last.
        scrub(script, *allowed[:-1])
    assert target.sql("SELECT datname FROM pg_database WHERE datname = 'staging'", "postgres", "postgres") == []

    result = scrub(script, *allowed)
    assert result["scrub_check"]["remaining_in"] == columns
    assert secret not in str(result) + (target.folder / "log").read_text()


@pytest.mark.usefixtures("secret")
def test_swapped_arguments_and_another_source_need_a_confirmation(source, target, tmp_path):
    def copy(origin: str, destination: str, *options: str) -> None:
        matriarch("copy", "--url", origin, "--to", destination, *options)

    production = target.url("dev", "prod")
    copied = target.url("dev", "staging")
    copy(source.url().replace("app@", "app:hunter2@"), production)
    target.sql("CREATE TABLE person ()", "dev", "prod")
    copy(production, copied)
    target.sql("CREATE TABLE orders AS SELECT 500", "dev", "prod")
    matriarch("backup", "--url", copied, "--store", tmp_path, "--database", "staging")

    for origin in (("--url", copied), ("--store", tmp_path)):
        with pytest.raises(CommandError, match="its own copy"):
            matriarch("copy", *origin, "--to", production)
    assert target.sql("TABLE orders", "dev", "prod") == ["500"]
    assert files_containing(target, "hunter2") == []
    with pytest.raises(CommandError, match="is a copy of prod"):
        copy(source.url(), copied)
    copy(source.url(), copied, "--yes")
