"""The kinds of statements that `insights` advises can be rehearsed and deployed."""

from __future__ import annotations

from dataclasses import replace

import asyncpg
import pytest

from matriarch.insights.postgresql.health_collectors import INVALID_INDEXES
from matriarch.insights.postgresql.health_facts import InvalidIndex
from matriarch.insights.postgresql.health_rules import invalid_indexes
from matriarch.migrations.deploy import DeployFailed
from matriarch.migrations.rehearsal import check_rehearsal
from tests.migrations.rehearsals import back_up_and_rehearse

PARTITIONED = """
    CREATE TABLE event (day int PRIMARY KEY, kind int) PARTITION BY LIST (day);
    CREATE TABLE event_1 PARTITION OF event DEFAULT;
    INSERT INTO event VALUES (1, 1);
"""
TABLES = """
    CREATE TABLE guest (id serial PRIMARY KEY, mail text);
    INSERT INTO guest (mail) VALUES ('a');
    CREATE TABLE readings (at timestamptz NOT NULL, sensor int);
    SELECT create_hypertable('readings', 'at');
    INSERT INTO readings VALUES ('2026-01-01', 1), ('2026-02-01', 2);
"""
IS_ATOMIC = {
    'CREATE INDEX ON "public"."readings" (sensor) WITH (timescaledb.transaction_per_chunk);': False,
    "CREATE INDEX ON readings (at) INCLUDE (sensor) WITH (timescaledb.transaction_per_chunk) WHERE sensor > 0": False,
    "CREATE INDEX ON readings (sensor, at) WITH (timescaledb.transaction_per_chunk = false)": True,
    'CREATE INDEX CONCURRENTLY ON "public"."guest" (mail);': False,
    "CREATE EXTENSION IF NOT EXISTS pg_trgm; CREATE INDEX CONCURRENTLY ON guest USING gin (mail gin_trgm_ops);": False,
    "CREATE INDEX ON event (kind);": True,
    "REINDEX INDEX CONCURRENTLY guest_mail_idx;": False,
    'DROP INDEX CONCURRENTLY "public"."guest_mail_idx";': False,
    "VACUUM (ANALYZE) guest;": False,
    "VACUUM (FULL, ANALYZE) guest;": False,
    "ANALYZE guest;": True,
    "ALTER TABLE guest ALTER COLUMN id TYPE bigint; ALTER SEQUENCE guest_id_seq AS bigint NO MAXVALUE;": True,
}
NO_TRANSACTION = "-- +goose NO TRANSACTION\n-- +goose Up\n"


def test_advice_for_postgresql(preloaded):
    preloaded.as_superuser().sql("CREATE EXTENSION timescaledb")
    preloaded.prepare(TABLES + PARTITIONED)
    for number, sql in enumerate(IS_ATOMIC, 20):
        preloaded.add(str(number), sql)
    rules = {finding.rule for finding in preloaded.plan().findings if finding.migration == "20"}
    assert rules == {"outside-transaction", "index-per-chunk"}
    check_rehearsal(back_up_and_rehearse(preloaded.as_superuser()), ())
    result = preloaded.deploy()
    assert [migration.atomic for migration in result.applied] == list(IS_ATOMIC.values())
    assert result.invalid_indexes == ()


def test_hypertables_are_mentioned_only_with_timescaledb(preloaded):
    preloaded.prepare("CREATE TABLE guest (id int)", "CREATE INDEX ON guest (id)")
    assert "timescaledb" not in preloaded.plan().findings[0].message
    preloaded.as_superuser().sql("CREATE EXTENSION timescaledb")
    assert "timescaledb" in preloaded.plan().findings[0].message


def test_advice_for_invalid_indexes(preloaded):
    preloaded.as_superuser().sql("CREATE EXTENSION timescaledb")
    preloaded.prepare(TABLES)
    for build in (
        "CREATE INDEX ON readings ((1 / (sensor - 2))) WITH (timescaledb.transaction_per_chunk)",
        "CREATE INDEX CONCURRENTLY ON guest ((1 / (id - 1)))",
    ):
        with pytest.raises(asyncpg.DivisionByZeroError):
            preloaded.sql(build)
    preloaded.sql("UPDATE guest SET id = 2")
    indexes = [InvalidIndex(*row) for row in preloaded.sql(INVALID_INDEXES)]
    assert len(indexes) == 2
    preloaded.add("2", "".join(finding.sql for finding in invalid_indexes("app", indexes)))
    assert preloaded.deploy().invalid_indexes == ()


def test_advice_for_sqlite(sqlite):
    advice = [
        "PRAGMA journal_mode = WAL;",
        'CREATE INDEX "guest_mail" ON "guest" ("mail");',
        "VACUUM;",
        "ANALYZE;",
        "PRAGMA wal_checkpoint(TRUNCATE);",
        'PRAGMA foreign_key_check("guest");',
    ]
    sqlite.prepare("CREATE TABLE guest AS SELECT 'a' AS mail", *advice)
    check_rehearsal(back_up_and_rehearse(sqlite), ())
    assert len(sqlite.deploy().applied) == len(advice)


@pytest.fixture
def goose(postgresql):
    project = replace(postgresql, tool="sql")
    project.add("1_start", f"-- +goose Up\n{PARTITIONED}")
    project.deploy()
    return project


def test_a_directive_lets_a_statement_leave_its_transaction_if_the_server_requires_it(goose):
    goose.add("2_reindex", f"{NO_TRANSACTION}REINDEX TABLE event;")
    goose.add("3_cluster", f"{NO_TRANSACTION}INSERT INTO event VALUES (2);\nCLUSTER event USING event_pkey;")
    assert [migration.atomic for migration in goose.deploy().applied] == [False, False]
    assert goose.plan().up_to_date


def test_the_other_statements_under_a_directive_are_still_rolled_back(goose):
    goose.sql("CREATE FUNCTION tidy() RETURNS void LANGUAGE sql AS 'DELETE FROM event'")
    goose.add("2_tidy", f"{NO_TRANSACTION}REINDEX TABLE event;\nSELECT tidy();")
    with pytest.raises(DeployFailed) as failed:
        goose.deploy()
    assert (failed.value.reason, failed.value.failure.outcome) == ("DestructiveMigration", "Partial")
    assert goose.sql("SELECT count(*) FROM event") == [(1,)]
