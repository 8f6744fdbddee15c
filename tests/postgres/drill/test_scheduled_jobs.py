"""The scheduled jobs of a physical backup do not run in a drill's server."""

import pytest

from matriarch.jobs.drill_spec import DrillQuery
from matriarch.repository.stores.factory import open_store
from tests.postgres.archive.archivebed import wait_until
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup
from tests.postgres.drill.drillbed import run_checked_drill

_SETTINGS = """
shared_preload_libraries = 'pg_cron,timescaledb'
cron.database_name = shop
cron.use_background_workers = on
timescaledb.telemetry_level = off
"""


@pytest.mark.timeout(400)
def test_no_job_reaches_another_server(store, place, tmp_path):
    other = Postgres(place / "o").create()
    server = Postgres(place / "p").create()
    try:
        other.sql("CREATE TABLE visit (job text)")
        server.sql("CREATE DATABASE shop")
        server.stop()
        with (server.folder / "data" / "postgresql.conf").open("a") as file:
            file.write(_SETTINGS)
        visit = f"SELECT public.dblink_exec('host={other.folder} user=postgres', 'INSERT INTO visit VALUES (''cron'')')"
        server.start().sql(
            *(f"CREATE EXTENSION {name}" for name in ("dblink", "pg_cron", "timescaledb")),
            "CREATE TABLE t AS SELECT 1 AS i",
            f"SELECT cron.schedule('1 seconds', $${visit}$$)",
            database="shop",
        )
        wait_until(lambda: other.sql("TABLE visit"), "the job runs on the source", within=120)
        backup = physical_backup(open_store(store), server)
        server.stop()
        visits = other.sql("TABLE visit")

        workers = "SELECT count(*) FROM pg_stat_activity, pg_sleep(3) WHERE backend_type ~* 'cron|timescale'"
        queries = (DrillQuery(name="workers", database="shop", sql=workers, expect="0"),)
        result = run_checked_drill(store, tmp_path / "drill", backup, queries=queries)

        assert result.ok, result.message
        assert other.sql("TABLE visit") == visits
    finally:
        server.stop()
        other.stop()
