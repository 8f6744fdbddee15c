"""Every file that PostgreSQL marks as archived is stored intact, despite archiver kills and store outages."""

from __future__ import annotations

import os
import random
import signal
import threading
import time
from pathlib import Path

import pytest

from dev.servers import s3 as s3_server
from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.wal_archive.names import parse
from matriarch.repository.spec import StoreSpec
from tests.postgres.archive.archivebed import (
    Archiver,
    archived_wal_files,
    configure_archiving,
    generate_wal,
    pending_wal_files,
    wait_until,
)
from tests.postgres.backup.bed import Postgres, s3_spec

KEPT = "wal_keep_size = 4GB"  # nothing is recycled, so that everything can be compared in the end


def compare_archived_files(server: Postgres, archiver: Archiver) -> int:
    """Compare every file that is marked as archived with its stored copy, and return their number."""
    repository = archiver.repository()
    compared = 0
    for text in sorted(archived_wal_files(server)):
        name = parse(text)
        assert name is not None
        written = (server.folder / "data" / "pg_wal" / text).read_bytes()
        assert repository.get(name) == written, text
        compared += 1
    return compared


def test_archived_wal_survives_random_sigkills(place: Path, store: StoreSpec) -> None:
    seed = int(os.environ.get("SEED", "0")) or random.randrange(1, 1 << 30)
    print("seed", seed)
    rng = random.Random(seed)
    server = Postgres(place / "p").create()
    server.stop()
    archiver = Archiver.create(place / "a", store, server.folder / "data")
    configure_archiving(server, archiver, KEPT)
    server.start()
    server.sql("CREATE TABLE load (i int, t text)")
    ended = threading.Event()

    def write() -> None:
        for _ in range(40):
            generate_wal(server, 8)
            server.sql("SELECT pg_switch_wal()")
        ended.set()

    writer = threading.Thread(target=write)
    writer.start()
    kills = 0
    try:
        archiver.start()
        while not ended.is_set() or (kills < 15 and pending_wal_files(server)):
            time.sleep(rng.uniform(0.05, 0.8))
            archiver.stop(signal.SIGKILL)
            kills += 1
            for text in archived_wal_files(server):  # before a restart can repair anything
                name = parse(text)
                assert name is not None
                assert archiver.store.size(name.key(encrypted=True)), text
            archiver.start()
        writer.join()
        wait_until(lambda: not pending_wal_files(server), "all is archived in the end", within=120)
        assert compare_archived_files(server, archiver) >= 40
        assert kills >= 5
    finally:
        writer.join()
        server.stop(signal.SIGQUIT)
        archiver.stop()


@pytest.fixture
def own_server(tmp_path: Path):  # type: ignore[no-untyped-def]  # a generator of a server
    with s3_server.temporary(tmp_path / "s3") as server:
        server.make_bucket("backups")
        yield server


def test_archiving_resumes_after_the_store_stops_and_hangs(place: Path, tmp_path: Path, own_server: S3Server) -> None:
    store = StoreSpec(s3=s3_spec(own_server, "backups", tmp_path / "credentials"))
    server = Postgres(place / "p").create()
    server.stop()
    archiver = Archiver.create(place / "a", store, server.folder / "data", patience=5.0)
    configure_archiving(server, archiver, KEPT)
    server.start()
    server.sql("CREATE TABLE load (i int, t text)")
    try:
        archiver.start()
        generate_wal(server, 40)
        own_server.stop()
        generate_wal(server, 60)
        wait_until(lambda: (report := archiver.status())["error"] and report["pending"], "the status reports the error")
        assert archiver.status()["reason"] == "StoreUnavailable"
        before = archived_wal_files(server)
        time.sleep(3)
        assert archived_wal_files(server) == before  # nothing is acknowledged that is not stored
        own_server.start()
        own_server.freeze()
        time.sleep(2)
        own_server.thaw()
        server.sql("SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all is archived in the end", within=150)
        assert compare_archived_files(server, archiver) >= 6
        status = archiver.status()
        assert (status["pending"], status["error"], status["oldest_pending"]) == (0, "", 0.0)
    finally:
        server.stop(signal.SIGQUIT)
        archiver.stop()
