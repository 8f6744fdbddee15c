"""The recovery window of a running cluster, from the primary's listing of the archive to the status."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from matriarch.backup.postgresql.wal_archive import continuity
from matriarch.backup.postgresql.wal_archive.continuity import ArchiveScan
from matriarch.decide.backup.recoverable import ContinuousWal, next_gap, next_window
from matriarch.decide.backup.recovery_point import recovery_windows
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import parse_history
from tests.unit.support.archive_world import MemoryStore, parse_wal_name

FAILOVER = parse_history(2, "1\t0/5000100\tno recovery target specified\n")
PREVIOUS = {"store": "s3", "place": "here", "since": "1970-01-01T00:02:00Z", "until": "1970-01-01T00:03:00Z"}


def minute(number, second=0):
    return f"1970-01-01T00:{number:02}:{second:02}Z"


def archive(store, segments):
    """Store segments that are written as `timeline:number`."""
    for segment in segments.split():
        timeline, number = map(int, segment.split(":"))
        store.put(parse_wal_name(segment_name(timeline, number * SEGMENT_SIZE)).key(encrypted=True), b"wal")
    return store


def bases(*segments, place="here"):
    """The backup that ends in segment N finished in minute N."""
    backups = [{"finishedAt": minute(n), "timeline": 1, "lsn": f"0/{n}000200"} for n in segments]
    return {"store": "s3", "place": place, "backups": backups}


@pytest.mark.parametrize(
    ("segments", "history", "known", "window", "has_gap"),
    [
        pytest.param("1:2 1:3 1:4", (), bases(2, 4), (2, 9), False, id="continuous"),
        pytest.param("1:2 1:3 1:5", (), bases(2), (2, 3), True, id="gap"),
        pytest.param("1:2 1:3 1:5", (), bases(2, 5), (5, 9), False, id="backup after the gap"),
        pytest.param("1:2 1:3 1:5", (), bases(2, 7), (2, 3), False, id="its WAL is not stored yet"),
        pytest.param("1:2 1:3 1:5", (), bases(2, 6), (6, 9), False, id="backup in an idle cluster's open segment"),
        pytest.param("1:2 1:3 1:4 2:5", FAILOVER, bases(2), (2, 9), False, id="failover"),
        pytest.param("1:2 1:3 2:5", FAILOVER, bases(2), (2, 3), True, id="gap before a failover"),
        pytest.param("1:2 1:3 1:4 1:5 2:6", FAILOVER, bases(2), (2, 3), True, id="segment of the abandoned branch"),
        pytest.param("1:4 2:5 2:6", FAILOVER, bases(5), None, True, id="backup of the abandoned branch"),
        pytest.param("1:2 1:3", (), bases(), None, False, id="no good backup"),
        pytest.param("1:2 1:3", (), bases(2, place="other"), None, False, id="primary uses the old bucket"),
        pytest.param("", (), bases(2), (2, 3), False, id="no report"),
    ],
)
def test_the_window_grows_only_along_unbroken_wal(segments, history, known, window, has_gap):
    wal = ArchiveScan(archive(MemoryStore(), segments), "here", history).advance({}, 540.0)
    wal = wal and msgspec.convert(msgspec.to_builtins(wal), ContinuousWal)
    status = {"recoveryWindow": next_window(PREVIOUS, known, wal), "backup": {"bases": known}}
    assert recovery_windows(status) == ([(minute(window[0], second=1), minute(window[1]))] if window else [])
    assert next_gap(None, known, wal, datetime.now(UTC)) is None
    assert bool(next_gap(None, known, wal, datetime.now(UTC) + timedelta(minutes=2))) == has_gap


@pytest.mark.parametrize("newest", [100, 400])
def test_an_old_archive_is_listed_backwards_without_a_false_gap(monkeypatch, newest):
    monkeypatch.setattr(continuity, "BATCH", 10)
    store = archive(MemoryStore(), " ".join(f"1:{number}" for number in range(2, newest + 1) if number != 7))
    entries = store.list
    long_ago = datetime(2020, 1, 1, tzinfo=UTC)
    store.list = lambda folder, after: (replace(entry, modified=long_ago) for entry in entries(folder, after=after))
    scan = ArchiveScan(store, "here", (), newest * SEGMENT_SIZE)

    wal = scan.advance({}, 540.0)
    assert (wal.end - wal.start) // SEGMENT_SIZE == 21
    while scan.has_more:
        assert next_gap(None, bases(2), wal, datetime.now(UTC)) is None
        wal = scan.advance({}, 540.0)
    assert segment_name(1, 7 * SEGMENT_SIZE) in next_gap(None, bases(2), wal, datetime.now(UTC))["lacking"]


def test_a_pending_or_filled_segment_is_no_gap():
    store = archive(MemoryStore(), "1:2 1:4")
    scan = ArchiveScan(store, "here", ())
    third = segment_name(1, 3 * SEGMENT_SIZE)

    def advance(pending):
        wal = scan.advance(pending, 540.0)
        return wal.start // SEGMENT_SIZE, wal.end // SEGMENT_SIZE, wal.until

    assert advance({third: 541.0}) == (2, 3, 540.0)
    assert advance({third: 100.0}) == (2, 3, None)
    assert advance({}) == (4, 5, 540.0)
    archive(store, "1:3 1:5")
    assert advance({}) == (2, 6, 540.0)


@pytest.mark.parametrize(("deleted", "base", "is_lost"), [(4, 2, True), (6, 2, True), (3, 5, False)])
def test_a_proof_finds_a_segment_that_has_vanished(deleted, base, is_lost):
    store = archive(MemoryStore(), "1:2 1:3 1:4 1:5 1:6")
    scan = ArchiveScan(store, "here", ())
    scan.advance({}, 540.0)
    assert scan.prove(base * SEGMENT_SIZE) == ""
    name = segment_name(1, deleted * SEGMENT_SIZE)
    store.delete(parse_wal_name(name).key(encrypted=True))

    assert [scan.prove(base * SEGMENT_SIZE) for _ in range(2)] == [name if is_lost else ""] * 2
    assert scan.advance({}, 540.0).continues(bases(base)["backups"][0]) != is_lost


def test_an_idle_archive_is_not_listed(monkeypatch):
    store = archive(MemoryStore(), "1:2 1:3")
    scan = ArchiveScan(store, "here", ())
    scan.advance({}, 540.0)
    monkeypatch.setattr(continuity, "GAP_GRACE", -1.0)
    store.list = store.size = None
    assert scan.advance({}, 600.0, segment_name(1, 3 * SEGMENT_SIZE)).until == 600.0
