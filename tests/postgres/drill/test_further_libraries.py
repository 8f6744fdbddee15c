"""A drill's server preloads the libraries that its environment names."""

import pytest

from matriarch.jobs.drill_spec import DrillQuery
from matriarch.postgres.config.preload import PRELOAD_VARIABLE
from matriarch.repository.stores.factory import open_store
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup
from tests.postgres.drill.drillbed import run_checked_drill


@pytest.mark.timeout(400)
def test_data_that_needs_a_library_passes_only_with_it(store, place, tmp_path, monkeypatch):
    server = Postgres(place / "p").create()
    try:
        server.sql("CREATE EXTENSION pg_stat_statements", "CREATE TABLE t AS SELECT 1 AS i")
        backup = physical_backup(open_store(store), server)
    finally:
        server.stop()
    queries = (DrillQuery(name="library", database="postgres", sql="SELECT count(*) >= 0 FROM pg_stat_statements"),)
    assert not run_checked_drill(store, tmp_path / "without", backup, queries=queries).ok
    monkeypatch.setenv(PRELOAD_VARIABLE, "pg_stat_statements.so")
    result = run_checked_drill(store, tmp_path / "with", backup, queries=queries)
    assert result.ok, result.message
