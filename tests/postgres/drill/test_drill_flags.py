"""The optional checks of `matriarch drill`."""

from __future__ import annotations

from tests.insights.health.cli import matriarch
from tests.postgres.backup.bed import Postgres, local_store
from tests.postgres.backup.physbed import physical_backup


def test_only_heapallindexed_finds_rows_that_an_index_lacks(place, tmp_path):
    server = Postgres(place / "p").create()
    try:
        server.sql(
            "CREATE FUNCTION f(i int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT i'",
            "CREATE TABLE t AS SELECT generate_series(1, 100) AS i",
            "CREATE INDEX stale_index ON t (f(i))",
            "CREATE OR REPLACE FUNCTION f(i int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT -i'",
        )
        physical_backup(local_store(tmp_path / "store"), server, key=None)
    finally:
        server.stop()
    drill = ("drill", "--store", tmp_path / "store")
    matriarch(*drill)
    assert "stale_index" in matriarch(*drill, "--heapallindexed", expect=1)
