"""The monitor's /metrics, from a real PostgreSQL."""

from __future__ import annotations

import asyncpg
import pytest

from matriarch.monitor.postgresql.collectors import TOP_TABLES
from matriarch.postgres.monitoring import CustomQuery

pytestmark = pytest.mark.timeout(240)


async def connect(member, password="secret", database="app"):
    return await asyncpg.connect(
        host=member.address, port=member.box.port, user="app", password=password, database=database, ssl="require"
    )


async def test_a_primary_and_its_replica_export_what_happens(box, primary, start_monitor):
    replica = await box.standby(2, primary, standby_names="", preload=primary.settings.preload)
    client = await connect(primary)
    await client.execute('CREATE TABLE "odd ""name\\" AS SELECT generate_series(1, 1000) n')
    monitor = start_monitor(primary)
    replica_monitor = start_monitor(replica)
    await monitor.scrape(lambda scrape: scrape.values("pg_stat_user_tables_seq_scan", relname='odd "name\\'))

    for _ in range(3):
        await client.execute("SELECT pg_sleep(0.11), 'a private value'")
        with pytest.raises(asyncpg.DivisionByZeroError):
            await client.execute("SELECT 1 / 0")
    with pytest.raises(asyncpg.PostgresError):
        await client.execute("DO $$ BEGIN RAISE SQLSTATE 'ZZ001'; END $$")
    with pytest.raises(asyncpg.InvalidPasswordError):
        await connect(primary, password="wrong")
    with pytest.raises(asyncpg.InvalidCatalogNameError):
        await connect(primary, database="missing")
    await client.execute('BEGIN; LOCK "odd ""name\\"')
    scrape = await monitor.scrape(
        lambda scrape: scrape.value("pg_locks_count", datname="app", mode="accessexclusivelock")
    )

    assert scrape.value("pg_up") == 1
    assert scrape.value("pg_exporter_last_scrape_error") == 0
    assert scrape.value("pg_stat_activity_count", datname="app", state="idle in transaction") == 1
    assert scrape.value("pg_settings_shared_buffers_bytes") == 16 * 2**20
    assert scrape.value("pg_database_size_bytes", datname="app") > 2**20
    assert scrape.value("pg_stat_database_xact_commit", datname="postgres") > 0
    assert scrape.value("pg_replication_is_replica") == 0
    assert scrape.values("pg_stat_replication_pg_wal_lsn_diff", application_name=replica.name, client_addr="127.0.0.1")
    assert scrape.value("pg_replication_slots_active", slot_name=replica.slot) == 1
    assert 0 < scrape.value("matriarch_volume_used_bytes") < scrape.value("matriarch_volume_size_bytes")
    assert scrape.value("matriarch_query_errors_total", **{"class": "22"}) == 3
    assert sum(scrape.values("matriarch_query_errors_total")) == 4
    assert scrape.values("matriarch_connection_failures_total") == [1, 0, 0, 1, 0]
    slow = scrape.value("matriarch_query_duration_seconds_count")
    assert slow - scrape.value("matriarch_query_duration_seconds_bucket", le="0.1") >= 3
    assert 3 in scrape.values("pg_stat_statements_calls_total", user="app", datname="app")
    assert "pg_sleep" not in scrape.text

    scrape = await replica_monitor.scrape(lambda scrape: scrape.values("pg_database_size_bytes"))
    assert scrape.value("pg_exporter_last_scrape_error") == 0
    assert (scrape.value("pg_replication_is_replica"), scrape.value("pg_replication_is_streaming")) == (1, 1)
    assert scrape.value("pg_replication_lag_seconds") < 30
    client.terminate()


async def test_the_monitor_outlives_the_server_and_holds_no_database_open(primary, start_monitor):
    monitor = start_monitor(primary)
    await monitor.scrape(lambda scrape: scrape.values("pg_database_size_bytes"))
    await primary.sql("DROP DATABASE app", database="postgres")

    assert await primary.server.lifecycle.stop("fast")
    scrape = await monitor.scrape(lambda scrape: scrape.value("pg_up") == 0)
    assert scrape.values("matriarch_volume_used_bytes")
    assert not scrape.values("pg_database_size_bytes")
    status, error = await monitor.get("/v1/inspect/size")
    assert (status, set(error)) == (503, {"reason", "message"})

    await primary.server.lifecycle.start_primary()
    await monitor.scrape(lambda scrape: scrape.value("pg_up") == 1)
    assert not [line for line in monitor.logged() if "trace" in line]


async def test_many_tables_and_a_locked_one_keep_a_scrape_small_and_fast(primary, start_monitor):
    await primary.sql(
        """DO $$ BEGIN FOR n IN 1..5000 LOOP
               EXECUTE format('CREATE TABLE t%s (i int)', n); IF n % 500 = 0 THEN COMMIT; END IF;
           END LOOP; END $$"""
    )
    await primary.sql("CREATE TABLE large AS SELECT generate_series(1, 10000) n")
    await primary.sql("ANALYZE large")
    locker = await primary.connect()
    await locker.execute("BEGIN; LOCK large")
    monitor = start_monitor(primary)
    scrape = await monitor.scrape(lambda scrape: scrape.values("pg_stat_user_tables_n_live_tup"))
    assert len(scrape.values("pg_stat_user_tables_n_live_tup")) == TOP_TABLES
    assert scrape.values("pg_stat_user_tables_n_live_tup", relname="large")
    assert scrape.value("pg_exporter_last_scrape_error") == 0
    await monitor.scrape(lambda scrape: scrape.value("pg_exporter_last_scrape_duration_seconds") < 1)
    locker.terminate()


async def test_a_users_query_that_fails_affects_no_other(primary, start_monitor):
    await primary.sql("CREATE TABLE jobs AS SELECT 'new' AS state FROM generate_series(1, 3)")
    await primary.sql("ALTER TABLE jobs OWNER TO app")
    bad = {
        "writes": "DELETE FROM jobs RETURNING 1 AS n",
        "two_statements": "COMMIT; DELETE FROM jobs",
        "privileged": "SELECT count(*) FROM pg_authid",
        "many_rows": "SELECT generate_series(1, 1000000) AS n",
        "text": "SELECT 'a' AS n",
        "slow": "SELECT 1 AS n FROM pg_sleep(60)",
        "pg": "SELECT 0 AS up",
    }
    good = CustomQuery(
        "jobs", "SELECT state, count(*), interval '1 min' AS age FROM jobs GROUP BY 1;", "app", ("state",)
    )
    monitor = start_monitor(primary)
    await monitor.scrape()
    failing = [CustomQuery(name, query, "app") for name, query in bad.items()]
    failing.append(CustomQuery("elsewhere", "SELECT 1 AS n", "missing"))
    monitor.configure(queries=(*failing, good))

    scrape = await monitor.scrape(lambda scrape: scrape.values("jobs_count"))
    assert (scrape.value("jobs_count", state="new"), scrape.value("jobs_age")) == (3, 60)
    assert scrape.values("matriarch_custom_query_failed") == [1] * len(failing) + [0]
    assert (scrape.value("pg_up"), scrape.value("pg_exporter_last_scrape_error")) == (1, 0)
    assert await primary.value("SELECT count(*) FROM jobs") == 3
