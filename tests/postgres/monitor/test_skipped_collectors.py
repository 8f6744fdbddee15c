"""A lock or a failed query removes only its own metrics."""

from __future__ import annotations

import pytest

from matriarch.monitor.postgresql.connections import session
from matriarch.postgres.monitoring import MonitorConfig

TABLES = "CREATE TABLE busy (id serial PRIMARY KEY, t text); CREATE TABLE free (id serial)"


@pytest.fixture
async def admin(box, primary):
    config = MonitorConfig("", "", "", socket_directory=str(primary.paths.socket_dir), postgres_port=box.port)
    async with session(config, "app", "postgres") as connection:
        await connection.execute(f"SET ROLE app; {TABLES}; INSERT INTO free DEFAULT VALUES; RESET ROLE")
        yield connection


@pytest.mark.parametrize("lock", ["REINDEX INDEX busy_pkey", "REINDEX TABLE {toast}", "TRUNCATE busy RESTART IDENTITY"])
async def test_a_locked_table_omits_only_its_own_size(primary, admin, start_monitor, lock):
    toast = await admin.fetchval("SELECT reltoastrelid::regclass::text FROM pg_class WHERE relname = 'busy'")
    await admin.execute(f"BEGIN; {lock.format(toast=toast)}")
    scrape = await start_monitor(primary).scrape(lambda each: each.values("pg_database_size_bytes"))
    assert scrape.value("pg_stat_user_tables_table_size_bytes", relname="free") > 0
    assert scrape.values("pg_stat_user_tables_table_size_bytes", relname="busy") == []
    assert scrape.value("pg_stat_user_tables_size_skipped", relname="busy") == 1
    assert scrape.value("pg_stat_user_tables_n_live_tup", relname="busy") == 0
    assert scrape.values("matriarch_sequence_used_ratio", sequence="free_id_seq")
    assert scrape.value("pg_exporter_last_scrape_error") == 0


async def test_a_collector_that_fails_is_named_and_the_next_one_runs(primary, admin, start_monitor):
    await admin.execute("REVOKE SELECT ON pg_stat_all_tables FROM PUBLIC")
    scrape = await start_monitor(primary).scrape(lambda each: each.values("pg_database_size_bytes"))
    assert scrape.value("matriarch_collector_skipped", collector="pg_stat_user_tables", cause="permission") == 1
    assert scrape.value("pg_exporter_last_scrape_error") == 1
    assert scrape.values("matriarch_sequence_used_ratio")
