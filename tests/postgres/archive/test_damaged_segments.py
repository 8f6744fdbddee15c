"""Damage in real WAL segments is found, and the archive ends up with a good copy if any instance has one."""

import asyncio
import shutil
import signal
from itertools import permutations

import pytest

from matriarch.backup.postgresql.wal_archive.archiver import Archiver
from matriarch.backup.postgresql.wal_archive.damage import first_invalid_record
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, parse_lsn
from tests.postgres.backup.bed import Postgres
from tests.unit.support.archive_world import DataFolder, MemoryStore, parse_wal_name, wal_repository

# Each function returns a damaged copy of a segment.
DAMAGE = {
    "header": lambda data: bytes(512) + data[512:],
    "truncated": lambda data: data[: 3 * PAGE_SIZE],
    "lost page": lambda data: data[: 3 * PAGE_SIZE] + bytes(PAGE_SIZE) + data[4 * PAGE_SIZE :],
    "lost tail": lambda data: data[: 3 * PAGE_SIZE].ljust(SEGMENT_SIZE, b"\0"),
    "changed byte": lambda data: data.replace(b"payload", b"paylaod", 1),
}


@pytest.fixture
def server(place):
    created = Postgres(place / "p").create()
    created.sql(
        "ALTER SYSTEM SET wal_keep_size = '1GB'", "ALTER SYSTEM SET autovacuum = off", "SELECT pg_reload_conf()"
    )
    yield created
    created.stop()


def insert_lsn(server):
    return parse_lsn(server.sql("SELECT pg_current_wal_insert_lsn()::text")[0][0])


def emit_message(server, size):
    server.sql(f"SELECT pg_logical_emit_message(false, '', repeat('x', {size}))")


def fill_segment(server, leave):
    """Write WAL until exactly `leave` bytes of a segment are left."""
    message_overhead = 54  # the bytes of a logical message's record besides its payload
    for _ in range(30):
        bytes_left = -insert_lsn(server) % SEGMENT_SIZE
        if bytes_left == leave:
            return
        is_last_page = 500 < bytes_left < PAGE_SIZE
        exact_size = bytes_left - leave - message_overhead
        # Page headers take space too, so approach the last page in steps that fall short of the end.
        approach_size = max(bytes_left * 99 // 100 - 4000, 1000)
        emit_message(server, exact_size if is_last_page else approach_size)
    pytest.fail("other WAL was always written in between")


def test_no_segment_that_postgresql_writes_counts_as_damaged(server):
    folder = WalDirectory(server.folder / "data")
    server.sql("CREATE TABLE t AS SELECT g, md5(g::text) FROM generate_series(1, 200000) g")
    emit_message(server, 2 * SEGMENT_SIZE)  # One segment has no beginning of a record.
    for leave in (8, 16, 24):  # The switch record spans two segments, or just fits.
        fill_segment(server, leave)
        server.sql("SELECT pg_switch_wal()")
    emit_message(server, 10 << 20)  # The crash cuts this record off.
    server.stop(signal.SIGQUIT)
    server.start()
    server.sql("SELECT pg_switch_wal()")

    end = insert_lsn(server)
    finished = [name for name in folder.segments() if name.end <= end]
    assert len(finished) >= 9
    assert [name for name in finished if first_invalid_record(name, folder.read(name)) is not None] == []


async def archive_file(root, store, system, name, content):
    """Archive one file as an instance of its own would, and return the response to PostgreSQL."""
    data = DataFolder(root / "pgdata", system=system)
    data.write(name.text, content)
    archiver = Archiver(WalDirectory(data.root), lambda _: wal_repository(store, system=system), leads=True)
    running = asyncio.create_task(archiver.run())
    try:
        return (await archiver.push(*data.push_arguments(name))).word
    finally:
        running.cancel()


def test_the_good_copy_is_archived_whichever_instance_comes_first(server, tmp_path):
    folder = WalDirectory(server.folder / "data")
    system = folder.own_system()
    server.sql("SELECT pg_switch_wal()", "CREATE TABLE t AS SELECT 'payload' FROM generate_series(1, 5000)")
    name = parse_wal_name(server.sql("SELECT pg_walfile_name(pg_switch_wal())")[0][0])
    good = bytes(folder.read(name))

    for kind, damage in DAMAGE.items():
        for copies in permutations((good, damage(good))):
            store = MemoryStore()
            for content in copies:
                assert asyncio.run(archive_file(tmp_path / "volume", store, system, name, content)) == "ok", kind
                shutil.rmtree(tmp_path / "volume")
                is_bad_copy_stored = wal_repository(store, system=system).get(name) not in (None, good)
                assert not is_bad_copy_stored or kind == "changed byte", kind
            is_good_copy_stored = wal_repository(store, system=system).get(name) == good
            assert is_good_copy_stored, kind
