"""The Pod of a SQLite cluster creates the file and watches it without getting in the way."""

from __future__ import annotations

import contextlib
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest

from matriarch.backup.sqlite import pod_monitor
from matriarch.backup.sqlite.in_use import require_unused
from matriarch.backup.sqlite.pod_monitor import Monitor
from matriarch.backup.sqlite.pod_volume import create_database, maintenance_lock
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt
from matriarch.decide.sqlite.cluster import SqliteFacts, availability, cluster_conditions
from matriarch.insights.sqlite.source import SqliteSource
from matriarch.sql.sqlite.check_request import request_check, requested_at


@pytest.fixture
def path(tmp_path: Path) -> Path:
    create_database(tmp_path / "sqlite/app.db")
    return tmp_path / "sqlite/app.db"


def reason(monitor: Monitor) -> str | None:
    fault = monitor.poll().fault
    return fault.reason if fault is not None else None


def test_every_user_can_write_the_new_database_and_its_wal(path: Path) -> None:
    with contextlib.closing(apsw.Connection(str(path))) as connection:
        connection.execute("CREATE TABLE t (n)")
        modes = {entry.name: entry.stat().st_mode & 0o777 for entry in (path.parent, *path.parent.iterdir())}
    assert modes == {"sqlite": 0o777, "app.db": 0o666, "app.db-wal": 0o666, "app.db-shm": 0o666}


def test_a_deleted_file_is_reported_and_not_created_again(path: Path) -> None:
    path.unlink()
    create_database(path)
    assert (reason(Monitor(path)), path.exists()) == ("DataMissing", False)


def test_the_file_is_closed_after_a_check(path: Path) -> None:
    report = Monitor(path).poll()
    assert (report.fault, report.size_bytes, report.checked_at is not None) == (None, 4096, True)
    require_unused(path)


def test_a_replaced_file_is_checked_at_the_next_poll(path: Path) -> None:
    monitor = Monitor(path)
    good = path.with_name("app.db.before-restore-1")
    assert reason(monitor) is None
    path.rename(good)
    path.write_text("not a database" * 100)
    assert (reason(monitor), monitor.poll().replaced_files) == ("DatabaseCorrupt", (str(good),))
    good.replace(path)
    assert reason(monitor) is None


def test_the_check_waits_for_a_restore(path: Path) -> None:
    monitor = Monitor(path)
    with maintenance_lock(path, StopFlag(), timeout=0):
        report = monitor.poll()
    assert (report.fault, report.checked_at) == (None, None)
    assert monitor.poll().checked_at is not None


def test_an_exclusive_lock_is_no_fault(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("matriarch.backup.sqlite.pod_monitor.BUSY_TIMEOUT", 0.01)
    with contextlib.closing(apsw.Connection(str(path))) as migration:
        migration.execute("PRAGMA locking_mode = EXCLUSIVE; CREATE TABLE t (n)").fetchall()
        report = Monitor(path).poll()
    assert (report.fault, report.checked_at) == (None, None)


@pytest.fixture
def notes(path: Path) -> Path:
    with contextlib.closing(apsw.Connection(str(path))) as connection:
        connection.execute("CREATE TABLE note (body); CREATE INDEX by_body ON note (body)")
        with connection:
            connection.executemany("INSERT INTO note VALUES (?)", [(f"note {number}",) for number in range(1000)])
    return path


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The monitor's clock. Each check takes `check_seconds`, and is counted."""
    clock = SimpleNamespace(now=0.0, check_seconds=0.0, checks=0)
    check_length = pod_monitor.check_length

    def timed_check(*arguments):
        clock.now += clock.check_seconds
        clock.checks += 1
        check_length(*arguments)

    monkeypatch.setattr(pod_monitor, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monkeypatch.setattr(pod_monitor, "check_length", timed_check)
    return clock


def damage_page(path: Path) -> None:
    with path.open("r+b") as file:
        file.seek(4096)
        file.write(b"\xff" * 4096)


def write(path: Path, statement: str = "INSERT INTO note VALUES ('later')") -> None:
    with contextlib.closing(apsw.Connection(str(path))) as connection:
        connection.execute(statement)


@pytest.mark.parametrize("topic", ["integrity", "tables"])
async def test_damage_that_an_inspection_finds_is_reported_at_the_next_poll(notes, clock, topic):
    monitor = Monitor(notes)
    assert reason(monitor) is None
    damage_page(notes)
    assert reason(monitor) is None
    with contextlib.suppress(Corrupt):
        await SqliteSource(notes, on_damage=request_check).inspect(topic)
    assert (reason(monitor), reason(monitor), clock.checks) == ("DatabaseCorrupt", "DatabaseCorrupt", 2)


async def test_a_wrong_index_is_reported_until_it_is_rebuilt_and_leaves_the_database_available(notes, clock):
    monitor = Monitor(notes)
    monitor.poll()
    notes.write_bytes(notes.read_bytes().replace(b"note 999", b"nose 999", 1))
    await SqliteSource(notes, on_damage=request_check).inspect("integrity")
    report = monitor.poll()
    assert (report.fault, report.index_mismatch) == (None, True)
    assert Monitor(notes).poll().index_mismatch, "a new Pod finds it again"

    facts = SqliteFacts(instance="notes-1", storage_bytes=1, pod_hash="", established=True, report=report)
    conditions = {condition.type: condition for condition in cluster_conditions(facts, availability(facts))}
    assert (conditions["DataIntact"].status, conditions["DataIntact"].reason) == ("False", "IndexMismatch")

    write(notes, "REINDEX")
    clock.now += 30
    report = monitor.poll()
    assert (report.index_mismatch, requested_at(notes)) == (False, None)


async def test_a_violated_foreign_key_requests_no_check(notes):
    write(notes, "CREATE TABLE a (id INTEGER PRIMARY KEY); CREATE TABLE b (a REFERENCES a); INSERT INTO b VALUES (1)")
    inspection = await SqliteSource(notes, on_damage=request_check).inspect("integrity")
    assert (inspection.healthy, requested_at(notes)) == (False, None)


@pytest.mark.parametrize(
    ("check_seconds", "changes", "interval"), [(0, True, 30), (2, True, 200), (100, True, 3600), (0, False, 3600)]
)
def test_a_changed_file_is_checked_as_often_as_is_cheap(notes, clock, check_seconds, changes, interval):
    clock.check_seconds = check_seconds
    monitor = Monitor(notes)
    monitor.poll()
    if changes:
        write(notes)
    clock.now += interval - 1
    monitor.poll()
    assert clock.checks == 1
    clock.now += 1
    monitor.poll()
    assert clock.checks == 2
