"""A clean-up gives the space of a hypertable's expired chunks back."""

from tests.maintenance.support import clean_postgresql, kept_rows_by_finding, sql

CHUNKS = "SELECT count(*) FROM show_chunks('readings')"


def test_emptied_chunks_are_dropped_and_those_with_kept_rows_stay(server):
    server.sql("ALTER SYSTEM SET shared_preload_libraries = timescaledb")
    server.stop()
    server.start().sql("CREATE EXTENSION timescaledb", database="app")
    sql(
        server,
        "CREATE TABLE readings (time timestamptz NOT NULL)",
        "SELECT create_hypertable('readings', by_range('time', INTERVAL '1 day'))",
        "INSERT INTO readings SELECT now() - age * interval '1 day' FROM unnest('{0, 1, 20, 21, 22}'::int[]) age",
        "INSERT INTO readings VALUES ('1970-01-01Z')",
    )
    clean_postgresql(server, "readings.time:10d", dry_run=True)
    assert sql(server, CHUNKS) == [(6,)]

    result = clean_postgresql(server, "readings.time:10d")
    assert (result.outcome, kept_rows_by_finding(result)) == ("done", {"cleanup-placeholder": 1})
    assert sql(server, CHUNKS) == sql(server, "SELECT count(*) FROM readings") == [(3,)]
    sql(server, "INSERT INTO readings VALUES (now() - interval '21 days')")
    assert sql(server, CHUNKS) == [(4,)]
