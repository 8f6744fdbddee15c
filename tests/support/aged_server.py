"""The real part of the aged store: a backup and WAL of a server whose position leaves space for a long past."""

from __future__ import annotations

import subprocess
from pathlib import Path

from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import history_file
from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.archive.archivebed import Archiver, configure_archiving, pending_wal_files, wait_until
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup

TIMELINE = 4
FIRST_SEGMENT = 1_100_000
MARKS = [0, 1, 2]


def back_up_old_server(folder: Path) -> Archiver:
    """Back up the empty table `marks`, then archive MARKS. Return the stopped archiver, with the store and the key."""
    server = Postgres(folder / "source").create()
    server.stop()
    data = server.folder / "data"
    first = segment_name(TIMELINE, FIRST_SEGMENT * SEGMENT_SIZE)
    subprocess.run(["pg_resetwal", "--next-wal-file", first, str(data)], check=True, capture_output=True, timeout=60)
    history = "".join(f"{parent}\t0/{parent}000028\tpromoted\n" for parent in range(1, TIMELINE))
    (data / "pg_wal" / history_file(TIMELINE)).write_text(history)
    (folder / "store").mkdir()
    archiver = Archiver.create(folder / "archiver", StoreSpec(local=LocalStore(path=str(folder / "store"))), data)
    configure_archiving(server, archiver, "track_commit_timestamp = on")
    try:
        archiver.start()
        server.start()
        server.sql("CREATE TABLE marks (n int)")
        physical_backup(archiver.store, server)
        for mark in MARKS:
            server.sql(f"INSERT INTO marks VALUES ({mark})", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all WAL is archived")
    finally:
        server.stop()
        archiver.stop()
    return archiver
