"""The audit trail: what it records, and what the application cannot do to it."""

from __future__ import annotations

import json

import asyncpg
import pytest

from matriarch.controller.database import apply
from matriarch.decide.database.audit import EXPIRY_BATCH
from tests.postgres.databases.server import reason_of

pytestmark = pytest.mark.timeout(120)

AUDIT = {"tables": ["User"], "redact": ["secret"], "retentionDays": 30}
INSERT = """INSERT INTO "User" VALUES (7, 'ann', 'hunter2')"""
COUNT = "SELECT count(*) FROM audit.audit_log"


@pytest.fixture
def audited(database):
    assert reason_of(database.attempt(audit=AUDIT)) == "WaitingForTables"
    database.sql('CREATE TABLE "User" (id int PRIMARY KEY, name text, secret text)')
    database.apply(audit=AUDIT)
    return database


def test_the_log_has_the_required_columns(audited):
    assert audited.sql("""
        SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute
        WHERE attrelid = 'audit.audit_log'::regclass AND attnum > 0 ORDER BY attnum
    """) == [
        ("id", "integer"),
        ("user_id", "character varying(255)"),
        ("action", "character varying(50)"),
        ("table_name", "character varying(50)"),
        ("record_id", "character varying(255)"),
        ("old_values", "jsonb"),
        ("new_values", "jsonb"),
        ("timestamp", "timestamp without time zone"),
    ]


def test_every_change_is_recorded_with_its_user_and_without_secrets(audited):
    rows = audited.sql(
        "SET timezone = 'Asia/Tokyo'",
        INSERT,
        """BEGIN; SET LOCAL app.user_id = 'u1'; UPDATE "User" SET name = 'anna'; COMMIT""",
        'DELETE FROM "User"',
        """SELECT set_config('app.user_id', repeat('x', 300), false); TRUNCATE "User" """,
        "SELECT user_id, action, table_name, record_id, old_values, new_values FROM audit.audit_log "
        "WHERE now() AT TIME ZONE 'UTC' - timestamp BETWEEN '0' AND '1 hour' ORDER BY id",
    )
    ann, anna = ({"id": 7, "name": name, "secret": "[redacted]"} for name in ("ann", "anna"))
    assert [(*row[:4], *(json.loads(value or "null") for value in row[4:])) for row in rows] == [
        ("app", "INSERT", "User", "7", None, ann),
        ("u1", "UPDATE", "User", "7", ann, anna),
        ("app", "DELETE", "User", "7", anna, None),
        ("x" * 255, "TRUNCATE", "User", None, None, None),
    ]


def test_the_application_cannot_alter_the_log(audited):
    audited.sql(INSERT)
    for statement in (
        "INSERT INTO audit.audit_log (action) VALUES ('x')",
        "UPDATE audit.audit_log SET user_id = 'x'",
        "DELETE FROM audit.audit_log",
        "TRUNCATE audit.audit_log",
        "DROP TABLE audit.audit_log",
        "DROP SCHEMA audit CASCADE",
        "DROP FUNCTION audit.record_change CASCADE",
        "SELECT setval('audit.audit_log_id_seq', 1)",
        "SET ROLE matriarch_audit",
        """SELECT audit.redact_column('"User"'::regclass, 'name')""",
    ):
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            audited.sql(statement)
    assert audited.sql(COUNT) == [(1,)]


def test_a_cast_to_json_runs_without_the_privilege_to_change_the_log(audited):
    audited.sql(
        """CREATE TYPE mood AS ENUM ('good'); ALTER TABLE "User" ADD mood mood DEFAULT 'good'""",
        """CREATE FUNCTION mood_json(mood) RETURNS json LANGUAGE sql
           RETURN to_json(has_table_privilege('audit.audit_log', 'SELECT, UPDATE, DELETE, TRUNCATE, TRIGGER'))""",
        "CREATE CAST (mood AS json) WITH FUNCTION mood_json",
    )
    audited.apply(audit=AUDIT)
    assert audited.sql(INSERT, "SELECT new_values ->> 'mood' FROM audit.audit_log") == [("false",)]


@pytest.mark.parametrize(
    ("drift", "subject"),
    [
        ('ALTER TABLE "User" DISABLE TRIGGER matriarch_audit', "audit triggers of User"),
        ('ALTER TABLE "User" ENABLE REPLICA TRIGGER matriarch_audit', "audit triggers of User"),
        ('DROP TRIGGER matriarch_audit ON "User"', "audit triggers of User"),
        ("GRANT ALL ON audit.audit_log TO app, PUBLIC", "audit log"),
        ("ALTER FUNCTION audit.record_change SECURITY INVOKER", "audit log"),
        ("DROP FUNCTION audit.redact_column", "audit log"),
        ("DROP TABLE audit.audit_log", "audit log"),
    ],
)
def test_drift_is_corrected(audited, drift, subject):
    audited.sql(drift, user="postgres")
    assert audited.apply(audit=AUDIT) == [subject]
    assert audited.sql(INSERT, COUNT) == [(1,)]


def test_partitions_are_logged_under_their_table_with_a_composite_key(database):
    audit = {"tables": ["events"]}
    database.sql("CREATE TABLE events (b int, a int, PRIMARY KEY (a, b)) PARTITION BY LIST (a)")
    database.apply(audit=audit)
    database.sql("CREATE TABLE first PARTITION OF events DEFAULT", "ALTER TABLE first DISABLE TRIGGER USER")
    assert database.apply(audit=audit) == ["audit triggers of events"]
    query = "SELECT table_name, record_id FROM audit.audit_log"
    assert database.sql("INSERT INTO events VALUES (2, 1)", query) == [("events", "1,2")]


def test_a_renamed_table_stays_audited_and_the_log_outlives_the_triggers(audited):
    audited.sql('ALTER TABLE "User" RENAME TO person')
    assert reason_of(audited.attempt(audit=AUDIT)) == "WaitingForTables"
    audited.sql("INSERT INTO person VALUES (1)")
    audited.apply()
    assert audited.sql("INSERT INTO person VALUES (2)", COUNT) == [(1,)]


def test_a_misspelt_redacted_column_and_the_applications_own_schema_are_reported(database):
    database.sql('CREATE TABLE "User" (id int, secret text)', "CREATE SCHEMA audit")
    assert reason_of(database.attempt(audit=AUDIT)) == "SchemaTaken"
    outcome = database.attempt(audit={**AUDIT, "schema": "trail", "redact": ["Secret"]})
    assert [item.subject for item in outcome.pending] == ["redaction of Secret"]


def test_old_entries_expire_in_bounded_batches(audited, monkeypatch):
    monkeypatch.setattr(apply, "EXPIRY_BATCHES", 1)
    old = f"SELECT now() - interval '31 days' FROM generate_series(1, {EXPIRY_BATCH + 5})"
    audited.sql(INSERT, f"INSERT INTO audit.audit_log (timestamp) {old}", user="postgres")

    audited.attempt(audit={**AUDIT, "retentionDays": 0})
    assert audited.sql(COUNT) == [(EXPIRY_BATCH + 6,)]
    assert audited.attempt(audit=AUDIT).expiry_unfinished
    assert audited.sql(COUNT) == [(6,)]
    assert not audited.attempt(audit=AUDIT).expiry_unfinished
    assert audited.sql("SELECT action FROM audit.audit_log") == [("INSERT",)]


def test_the_user_is_read_from_the_configured_setting(audited):
    audited.apply(audit={**AUDIT, "userSetting": "request.subject"})
    settings = "SET app.user_id = 'ignored'; SET request.subject = 'u2'"
    assert audited.sql(settings, INSERT, "SELECT user_id FROM audit.audit_log") == [("u2",)]
