"""A file that is missing from the archive is reported by name, and a recovery that needs it is refused."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from matriarch.backup.postgresql.wal_archive.restorable import read_archive, require_route, restorable
from matriarch.common.errors import MatriarchError
from matriarch.decide.restore.pitr import Target
from matriarch.repository.spec import StoreSpec
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    KEY,
    SEGMENT_NAME_LENGTH,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup

STORE_CLOCK_TICK = 2.2  # at least one second on the store's clock, which has whole seconds and may lag by one


def test_missing_segment_or_history_file_blocks_recovery(place: Path, store: StoreSpec) -> None:
    # Archive a backup, and WAL on two timelines.
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data").start()
    configure_archiving(server, archiver, "track_commit_timestamp = on")
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)")
        backup = physical_backup(archiver.store, server, key=KEY)
        for n in range(4):
            server.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
        server.stop()
        (server.folder / "data" / "standby.signal").touch()  # looks like a failover in the WAL
        server.start()
        server.sql("SELECT pg_promote()")
        wait_until(lambda: not pending_wal_files(server), "the rest of the old timeline is archived")
        time.sleep(STORE_CLOCK_TICK)
        server.sql("INSERT INTO marks VALUES (9)")
        ((last_commit,),) = server.sql("SELECT max(pg_xact_commit_timestamp(xmin)) FROM marks")
        time.sleep(STORE_CLOCK_TICK)
        server.sql("SELECT pg_switch_wal()", "INSERT INTO marks VALUES (10)", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()
    repository = archiver.store

    def refusal(target: Target) -> str:
        with pytest.raises(MatriarchError) as error:
            require_route(read_archive(repository, (KEY,)), backup.body, target)
        return str(error.value)

    # The intact archive reaches both targets.
    keys = sorted(e.key for e in repository.list("wal"))
    assert restorable(repository, [KEY]).recovery.gaps == ()
    targets = (Target("latest"), Target("time", last_commit.isoformat()))
    for target in targets:
        require_route(read_archive(repository, (KEY,)), backup.body, target)

    # Each file blocks both targets while it is missing, and neither once it is back.
    segments = [
        key
        for key in keys
        if key.startswith("wal/00000001/") and len(Path(key).name.partition(".")[0]) == SEGMENT_NAME_LENGTH
    ]
    history = next(key for key in keys if key.endswith("00000002.history.zst.enc"))
    full_segments = [key for key in segments if "backup" not in key and "partial" not in key]
    # Test the history file first: a rewritten object gets a newer timestamp, which moves the archive's apparent end.
    for missing_key in (history, full_segments[-2]):
        original = repository.get(missing_key)
        assert original is not None
        repository.delete(missing_key)
        name = Path(missing_key).name.removesuffix(".zst.enc")
        assert any(name in gap for gap in restorable(repository, [KEY]).recovery.gaps), name
        for target in targets:
            assert name in refusal(target), (name, target)
        repository.put(missing_key, original)
        for target in targets:
            require_route(read_archive(repository, (KEY,)), backup.body, target)
