"""A physical backup records the first transaction ID that was assigned after it."""

from __future__ import annotations

import threading
from pathlib import Path

from tests.postgres.archive.archivebed import wait_until
from tests.postgres.backup.bed import Postgres, local_store
from tests.postgres.backup.physbed import physical_backup


def test_next_xid_follows_a_commit_that_waits_for_a_replica(
    source: Postgres, short_folder: Path, tmp_path: Path
) -> None:
    """The commit is already in the WAL, but no snapshot's xmax is past it yet."""
    store = local_store(tmp_path / "store")
    source.sql("CREATE TABLE numbers (n int)")
    standby = source.clone(short_folder / "numbers")
    try:
        source.sql("ALTER SYSTEM SET synchronous_standby_names = 'nobody'", "SELECT pg_reload_conf()")
        waiting = threading.Thread(target=source.sql, args=("INSERT INTO numbers VALUES (1)",))
        waiting.start()
        wait_until(
            lambda: source.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"), "the commit waits"
        )
        wait_until(lambda: standby.sql("SELECT n FROM numbers"), "the standby has the row")
        found = [physical_backup(store, server).manifest.next_xid for server in (source, standby)]
        source.sql("ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")
        waiting.join()
        ((xid,),) = source.sql("SELECT xmin::text::bigint FROM numbers")
        assert found == [xid + 1, xid + 1]
    finally:
        standby.stop()
