"""Test that the archiver exits with its parent, so that a killed agent leaves no archiver behind."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.backup.postgresql.wal_archive.config import ENVIRONMENT, ArchiveConfig
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec
from tests.unit.support.archive_world import SYSTEM, DataFolder

PARENT = """
import subprocess, sys
archiver = [sys.executable, "-m", "matriarch.backup.postgresql.wal_archive.main"]
print(subprocess.Popen(archiver, stdout=subprocess.DEVNULL).pid, flush=True)
sys.stdin.read()
"""


def _is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except FileNotFoundError:
        return False


@pytest.fixture
def short_folder() -> Iterator[Path]:
    """Yield a short path, because socket paths are limited to 107 bytes."""
    with tempfile.TemporaryDirectory() as folder:
        yield Path(folder)


def config(folder: Path) -> ArchiveConfig:
    return ArchiveConfig(
        cluster=ClusterIdentity(namespace="prod", name="orders", uid="u"),
        store=StoreSpec(local=LocalStore(path=str(folder))),
        own_folder=False,
        pgdata=str(folder / "pgdata"),
        keys=(),
        key_folder=str(folder),
        socket=str(folder / "s"),
        spool=str(folder / "spool"),
    )


def until(condition: Callable[[], bool], limit: float) -> bool:
    end = time.monotonic() + limit
    while not condition() and time.monotonic() < end:
        time.sleep(0.05)
    return condition()


@pytest.mark.timeout(60)
def test_archiver_exits_when_parent_is_killed(short_folder: Path) -> None:
    environment = {**os.environ, ENVIRONMENT: config(short_folder).to_json()}
    parent = subprocess.Popen(
        [sys.executable, "-c", PARENT], env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    assert parent.stdin is not None
    assert parent.stdout is not None
    archiver = int(parent.stdout.readline())
    try:
        assert until((short_folder / "s").exists, 30)
        assert _is_running(archiver)
        parent.kill()
        parent.wait()
        assert until(lambda: not _is_running(archiver), 15)
    finally:
        parent.stdin.close()
        parent.stdout.close()
        parent.kill()
        parent.wait()
        if _is_running(archiver):
            os.kill(archiver, signal.SIGKILL)


@pytest.mark.timeout(60)
def test_archiver_exits_if_parent_died_before_startup(short_folder: Path) -> None:
    dead_parent = subprocess.Popen(["/bin/true"])
    dead_parent.wait()
    environment = {**os.environ, ENVIRONMENT: replace(config(short_folder), parent=dead_parent.pid).to_json()}
    archiver = subprocess.Popen([sys.executable, "-m", "matriarch.backup.postgresql.wal_archive.main"], env=environment)
    try:
        assert archiver.wait(30) == 0
    finally:
        archiver.kill()
        archiver.wait()


@pytest.mark.timeout(60)
def test_archiver_exits_when_data_directory_is_replaced(short_folder: Path) -> None:
    """The agent survives an in-place Restore, and must start a new archiver for the new data."""
    DataFolder(short_folder / "pgdata")
    environment = {**os.environ, ENVIRONMENT: config(short_folder).to_json()}
    archiver = subprocess.Popen([sys.executable, "-m", "matriarch.backup.postgresql.wal_archive.main"], env=environment)
    try:
        assert until((short_folder / "s").exists, 30)
        time.sleep(2.5)  # let the archiver read the data directory
        assert archiver.poll() is None
        (short_folder / "pgdata").rename(short_folder / "before")
        time.sleep(1.5)  # the directory is missing for a while, as during a clone
        assert archiver.poll() is None
        DataFolder(short_folder / "pgdata", system=SYSTEM + 1)
        assert archiver.wait(15) == 0
    finally:
        archiver.kill()
        archiver.wait()
