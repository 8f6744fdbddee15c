"""The Pod of a SQLite cluster creates the file and watches it without getting in the way."""

from __future__ import annotations

import contextlib
from pathlib import Path

import apsw
import pytest

from matriarch.backup.sqlite.in_use import require_unused
from matriarch.backup.sqlite.pod_monitor import Monitor
from matriarch.backup.sqlite.pod_volume import create_database, maintenance_lock
from matriarch.common.cancellation import StopFlag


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
