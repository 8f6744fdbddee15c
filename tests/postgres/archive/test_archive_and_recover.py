"""A real PostgreSQL archives through the compiled client, and another one recovers to the last commit from it."""

from __future__ import annotations

import signal
import time
from pathlib import Path

from matriarch.backup.postgresql.wal_archive.names import parse
from matriarch.repository.spec import StoreSpec
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    FETCHER_DIR,
    RESTORED_DIR,
    SEGMENT_NAME_LENGTH,
    SERVER_DIR,
    Archiver,
    archived_wal_files,
    base_backup,
    configure_archiving,
    generate_wal,
    pending_wal_files,
    start_recovery,
    wait_until,
)
from tests.postgres.backup.bed import Postgres

MAX_ARCHIVER_MIB = 256


def test_a_backlog_is_archived_and_replays_to_the_last_commit(place: Path, store: StoreSpec) -> None:
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data")
    configure_archiving(server, archiver)
    server.start()
    try:
        server.sql("CREATE TABLE load (i int, t text)", "CREATE TABLE marks (n int)")
        archiver.start()
        base_backup(server, place / RESTORED_DIR)

        # Build a backlog of full and nearly empty segments while the archiver is down.
        archiver.stop()
        segments = 50 if store.s3 is not None else 20
        for n in range(segments):
            server.sql("SELECT pg_switch_wal()") if n % 2 else generate_wal(server, 16)
            server.sql(f"INSERT INTO marks VALUES ({n})")
        server.sql("SELECT pg_switch_wal()")
        assert len(pending_wal_files(server)) >= segments
        backlog = {n for n in pending_wal_files(server) if len(n) == SEGMENT_NAME_LENGTH}

        # Keep every seventh segment for comparison, because PostgreSQL may recycle archived ones.
        samples = {n: (server.folder / "data" / "pg_wal" / n).read_bytes() for n in sorted(backlog)[::7]}

        # The archiver catches up, and stores exact copies.
        archiver.start()
        wait_until(lambda: archiver.status()["stored"] >= len(backlog), "all is stored", within=120)
        wait_until(lambda: not pending_wal_files(server), "PostgreSQL marks the backlog as archived", within=120)
        status = archiver.status()
        assert (status["pending"], status["error"], status["last_name"]) == (0, "", max(backlog))
        repository = archiver.repository()
        for name, content in samples.items():
            wal_name = parse(name)
            assert wal_name is not None
            assert repository.get(wal_name) == content

        # It then archives new WAL, and has stayed within its memory limit.
        server.sql("INSERT INTO marks VALUES (-1)", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "the last segment is archived")
        memory = peak_memory(archiver)
        assert memory < MAX_ARCHIVER_MIB, f"the archiver took {memory} MiB"

        archiver.stop()
        server.sql("INSERT INTO marks VALUES (-2)")  # this row's segment is never archived
        expected = server.sql("SELECT n FROM marks WHERE n <> -2 ORDER BY n")
    finally:
        server.stop()
        archiver.stop()

    # A recovery replays every archived commit.
    fetcher = archiver.fetch_mode(place / FETCHER_DIR, place / RESTORED_DIR / "data").start()
    restored = start_recovery(place / RESTORED_DIR, fetcher)
    try:
        restored.start()
        wait_until(lambda: restored.sql("SELECT NOT pg_is_in_recovery()") == [(True,)], "the recovery ends")
        assert restored.sql("SELECT n FROM marks ORDER BY n") == expected
    finally:
        restored.stop()
        fetcher.stop()


def peak_memory(archiver: Archiver) -> int:
    """Return the archiver's peak resident memory in MiB."""
    assert archiver.process is not None
    text = Path(f"/proc/{archiver.process.pid}/status").read_text()
    return int(text.split("VmHWM:")[1].split()[0]) >> 10


def test_a_timeline_switch_archives_its_history_first(place: Path, store: StoreSpec) -> None:
    primary = Postgres(place / SERVER_DIR).create()
    primary.stop()
    standby_archiver = Archiver.create(place / ARCHIVER_DIR, store, place / "b" / "data", leads=False).start()
    primary_archiver = Archiver.create(place / "o", store, primary.folder / "data").start()
    configure_archiving(primary, primary_archiver, mode="always")
    primary.start()
    standby = primary.clone(place / "b")
    try:
        standby.stop()
        configure_archiving(standby, standby_archiver, mode="always")
        standby.start()

        # Leave segments that the primary has finished but not archived.
        wait_until(lambda: not pending_wal_files(primary), "the primary has archived all finished segments")
        primary_archiver.stop()  # the primary archives nothing from here on
        primary.sql("CREATE TABLE marks (n int)")
        for n in range(4):
            primary.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
        primary.sql("INSERT INTO marks VALUES (99)")  # so that the timeline ends within a segment
        finished = {n for n in pending_wal_files(primary) if len(n) == SEGMENT_NAME_LENGTH}
        assert finished
        wait_until(lambda: finished <= pending_wal_files(standby), "the standby also retains the unarchived segments")
        assert not any(n in archived_wal_files(standby) for n in finished)
        wait_until(lambda: standby.sql("SELECT n FROM marks WHERE n = 99"), "the standby has replayed the last row")

        # Fail over, and tell the standby's archiver that it now serves the primary.
        primary.stop(signal.SIGQUIT)
        standby.sql("SELECT pg_promote()")
        standby.sql("INSERT INTO marks VALUES (100)", "SELECT pg_switch_wal()")
        assert standby_archiver.request("status leads").startswith("{")
        wait_until(lambda: not pending_wal_files(standby), "all is archived", within=60)

        # It has stored the old timeline's end, and the new timeline's history before its segments.
        stored_at = {e.key: e.modified for e in standby_archiver.store.list("wal")}
        stored = {k.rpartition("/")[2].removesuffix(".zst.enc") for k in stored_at}
        assert finished <= stored
        assert "00000002.history" in stored
        assert any(n.endswith(".partial") for n in stored)
        assert any(n.startswith("00000002") and len(n) == SEGMENT_NAME_LENGTH for n in stored)
        history_stored_at = stored_at["wal/00000002/00000002.history.zst.enc"]
        assert all(
            history_stored_at <= modified for key, modified in stored_at.items() if key.startswith("wal/00000002/")
        )
    finally:
        standby.stop()
        primary.stop()
        standby_archiver.stop()
        primary_archiver.stop()


def test_a_server_stops_at_once_while_nothing_can_be_archived(place: Path, store: StoreSpec) -> None:
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data")  # and it is never started
    configure_archiving(server, archiver)
    server.start()
    server.sql("CREATE TABLE marks (n int)", "SELECT pg_switch_wal()", "INSERT INTO marks VALUES (1)")

    began = time.monotonic()
    server.stop()
    assert time.monotonic() - began < 5

    # The archiver stores what the shutdown left behind.
    pending = pending_wal_files(server)
    assert pending
    archiver.start()
    wait_until(
        lambda: archiver.status()["stored"] == len(pending), "the remaining WAL is stored while PostgreSQL is down"
    )
    server.start()
    try:
        wait_until(lambda: not pending_wal_files(server) & pending, "the restarted server marks that WAL as archived")
    finally:
        server.stop()
        archiver.stop()
