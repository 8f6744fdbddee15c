"""A real archiver reports the unbroken WAL that the recovery window rests on."""

import json
import time

import msgspec

from matriarch.decide.backup.recoverable import ContinuousWal
from matriarch.postgres.lsn import parse_lsn
from tests.postgres.archive.archivebed import Archiver, configure_archiving, wait_until
from tests.postgres.backup.bed import Postgres


def test_the_reported_time_follows_the_archived_commits(place, store):
    server = Postgres(place / "p").create()
    server.stop()
    archiver = Archiver.create(place / "a", store, server.folder / "data")
    configure_archiving(server, archiver)
    server.start()
    try:
        archiver.start()
        before = time.time()
        server.sql("SELECT pg_sleep(0.1)", "CREATE TABLE archived ()", "SELECT pg_switch_wal()")
        flushed = parse_lsn(server.sql("SELECT pg_current_wal_flush_lsn()::text")[0][0])
        after = time.time()

        def report():
            return json.loads(archiver.request(f"status leads 1 {flushed}"))["continuous"] or {}

        wait_until(lambda: report().get("until"), "a recoverable time", within=20)
        wal = msgspec.convert(report(), ContinuousWal)
        assert before <= wal.until <= after
        assert wal.place == archiver.store.address + (f" at {store.s3.endpoint}" if store.s3 else "")
    finally:
        archiver.stop()
        server.stop()
