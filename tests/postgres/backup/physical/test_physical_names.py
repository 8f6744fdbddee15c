"""A physical backup records its databases and their owners, for a restore without the cluster's spec."""

from __future__ import annotations

from pathlib import Path

from matriarch.jobs.backup_result import describe
from tests.postgres.backup.bed import Postgres, local_store
from tests.postgres.backup.physbed import physical_backup


def test_the_largest_database_and_its_owner_come_first(source: Postgres, tmp_path: Path) -> None:
    """Even names that are invalid in a DatabaseCluster are recorded, for the reader to judge. All are encrypted."""
    store = local_store(tmp_path / "store")
    source.sql('CREATE ROLE "müller"')
    source.sql('CREATE DATABASE "orders 2024" OWNER "müller"')
    try:
        rows = "SELECT repeat(md5(i::text), 9) FROM generate_series(1, 150000) i"
        source.sql(f"CREATE TABLE much AS {rows}", database="orders 2024")
        opened = physical_backup(store, source)
        first, *others = describe(store, opened).databases
        assert (first.name, first.owner) == ("orders 2024", "müller")
        assert first.size > max(d.size for d in others) > 0
        assert not {"postgres", "template1"} & {d.name for d in others}
        assert (opened.details.tables, opened.body.tables) == (0, 0)
        assert b"orders 2024" not in opened.manifest.raw
    finally:
        source.sql('DROP DATABASE "orders 2024"')
        source.sql('DROP ROLE "müller"')
