"""A fetch returns the exact file, or a status that stops PostgreSQL. Only an absent file is reported as missing."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.repository.spec import StoreSpec
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    FETCHER_DIR,
    RESTORED_DIR,
    SEGMENT_NAME_LENGTH,
    SERVER_DIR,
    Archiver,
    base_backup,
    configure_archiving,
    pending_wal_files,
    start_recovery,
    wait_until,
)
from tests.postgres.backup.bed import Postgres
from tests.unit.support.archive_world import DataFolder, parse_wal_name, wal_segment

SEGMENTS = [parse_wal_name(segment_name(1, n * SEGMENT_SIZE)) for n in range(1, 9)]
HISTORY = parse_wal_name("00000002.history")

# Exit codes of the client. PostgreSQL aborts a recovery on a code above 125.
EXIT_MISSING = 1
EXIT_FATAL = 200


@pytest.fixture
def archiver(place: Path, store: StoreSpec, tools: Path) -> Iterator[Archiver]:
    """A fetching archiver for an archive with eight segments, a partial segment and a history file."""
    data = DataFolder(place / "d")
    fetching_archiver = Archiver.create(place / ARCHIVER_DIR, store, data.root, mode="fetch", prefetch=4 * SEGMENT_SIZE)
    repository = fetching_archiver.repository()
    for n, name in enumerate(SEGMENTS, 1):
        repository.put(name, wal_segment(1, n, fill=bytes([n])))
    repository.put(parse_wal_name(f"{segment_name(1, 9 * SEGMENT_SIZE)}.partial"), wal_segment(1, 9))
    repository.put(HISTORY, b"1\t0/9000000\tpromoted\n")
    fetching_archiver.start()
    try:
        yield fetching_archiver
    finally:
        fetching_archiver.stop()


def fetch(client: Path, archiver: Archiver, name: object, target: Path, *, seconds: int = 20) -> tuple[int, str]:
    """Run the client as `restore_command` would, and return its exit code and stderr."""
    result = subprocess.run(
        [client, "--socket", archiver.config.socket, "--timeout", str(seconds), "fetch", str(name), str(target)],
        check=False,
        capture_output=True,
        text=True,
    )
    return result.returncode, result.stderr


def test_fetch_returns_only_the_file_with_the_exact_name(client: Path, archiver: Archiver, place: Path) -> None:
    target = place / "RECOVERYXLOG"
    for n, name in enumerate(SEGMENTS, 1):
        assert fetch(client, archiver, name, target) == (0, "")
        assert target.read_bytes() == wal_segment(1, n, fill=bytes([n]))
        target.unlink()
    assert fetch(client, archiver, HISTORY, target)[0] == 0
    assert target.read_bytes() == b"1\t0/9000000\tpromoted\n"
    target.unlink()

    # A file with a similar name is no substitute.
    ninth_segment = segment_name(1, 9 * SEGMENT_SIZE)
    for absent in (ninth_segment, f"{SEGMENTS[0]}.partial", f"{SEGMENTS[0]}.00000028.backup", "00000003.history"):
        code, stderr = fetch(client, archiver, absent, target)
        assert (code, "not in the archive" in stderr) == (EXIT_MISSING, True)
        assert not target.exists()
    assert fetch(client, archiver, f"{ninth_segment}.partial", target)[0] == 0

    # These are not names of WAL files.
    assert fetch(client, archiver, "..", target)[0] == EXIT_FATAL
    assert fetch(client, archiver, "backup_label", target)[0] == EXIT_FATAL


def test_prefetch_stays_within_its_limit(client: Path, archiver: Archiver, place: Path) -> None:
    spool = Path(archiver.config.spool)
    assert fetch(client, archiver, SEGMENTS[0], place / "x")[0] == 0
    wait_until(
        lambda: {f.name for f in spool.iterdir()} == {n.text for n in SEGMENTS[1:5]}, "four segments are prefetched"
    )
    assert fetch(client, archiver, SEGMENTS[6], place / "x")[0] == 0  # the recovery skips ahead
    wait_until(lambda: {f.name for f in spool.iterdir()} == {SEGMENTS[7].text}, "the skipped segments are removed")


@pytest.mark.parametrize("how", ["altered", "truncated", "empty", "swapped"])
def test_a_damaged_object_is_refused(client: Path, archiver: Archiver, place: Path, how: str) -> None:
    store = archiver.store
    key = SEGMENTS[2].key(encrypted=True)
    raw = store.get(key)
    assert raw is not None
    next_segment = store.get(SEGMENTS[3].key(encrypted=True))
    assert next_segment is not None
    changed = raw[:-20] + bytes([raw[-20] ^ 1]) + raw[-19:]
    store.put(key, {"altered": changed, "truncated": raw[:-20], "empty": b"", "swapped": next_segment}[how])
    code, stderr = fetch(client, archiver, SEGMENTS[2], place / "x")
    assert (code, "is damaged" in stderr) == (EXIT_FATAL, True)
    assert not (place / "x").exists()
    assert not (Path(archiver.config.spool) / SEGMENTS[2].text).exists()


def test_unreachable_archiver_is_not_reported_as_a_missing_file(client: Path, archiver: Archiver, place: Path) -> None:
    archiver.stop()
    began = time.monotonic()
    code, stderr = fetch(client, archiver, SEGMENTS[0], place / "x", seconds=1)
    assert (code, "does not answer" in stderr) == (EXIT_FATAL, True)
    assert time.monotonic() - began < 5


def test_recovery_stops_at_a_damaged_object_and_resumes_after_repair(place: Path, store: StoreSpec) -> None:
    """The server must never open with only the commits that precede the damage."""
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data").start()
    configure_archiving(server, archiver)
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)")
        base_backup(server, place / RESTORED_DIR)
        for n in range(6):
            server.sql(f"INSERT INTO marks VALUES ({n})", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()

    # Truncate a segment that has commits before and after it.
    keys = [e.key for e in archiver.store.list("wal") if len(Path(e.key).name.partition(".")[0]) == SEGMENT_NAME_LENGTH]
    damaged_key = [k for k in sorted(keys) if "backup" not in k][-4]
    original = archiver.store.get(damaged_key)
    assert original is not None
    archiver.store.put(damaged_key, original[:-1])

    # The recovery stops there.
    fetcher = archiver.fetch_mode(place / FETCHER_DIR, place / RESTORED_DIR / "data").start()
    restored = start_recovery(place / RESTORED_DIR, fetcher)
    with pytest.raises(AssertionError):  # PostgreSQL exits before it accepts a connection
        restored.start()
    restored.process = None
    assert "is damaged" in (place / RESTORED_DIR / "log").read_text()

    # After the repair, the same server replays every commit.
    archiver.store.put(damaged_key, original)
    restored.start()
    try:
        wait_until(lambda: restored.sql("SELECT NOT pg_is_in_recovery()") == [(True,)], "the recovery ends")
        assert restored.sql("SELECT n FROM marks ORDER BY n") == [(n,) for n in range(6)]
    finally:
        restored.stop()
        fetcher.stop()
