"""Shared by the tests of continuous backups: a shipper that runs one round at a time, and restores of its states."""

from __future__ import annotations

import contextlib
import sqlite3
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path

from matriarch.backup.sqlite.pages.shipper import Destination, Shipper
from matriarch.backup.sqlite.pages.states import find_state
from matriarch.backup.sqlite.restore import RestoreRequest, restore
from matriarch.common.cancellation import StopFlag
from matriarch.jobs.spec import RestoreTask
from matriarch.repository.manifest_index import ManifestIndex
from tests.sqlite.support import execute


class CountingStore:
    """Counts the calls by name. `before` is called with each name, and may raise or sleep."""

    def __init__(self, store, before=lambda name: None):
        self.address = store.address
        self.calls = Counter()
        self.before = before
        self._store = store

    def __getattr__(self, name):
        def call(*arguments, **options):
            self.calls[name] += 1
            self.before(name)
            return getattr(self._store, name)(*arguments, **options)

        return call


def new_shipper(project, store=None, path=None, **options) -> Shipper:
    destination = Destination(store or project.store, options.pop("key", project.key))
    return Shipper(path or project.database, lambda: destination, 0.0, StopFlag(), **options)


def write_and_ship(project, shipper, script) -> datetime:
    """Return a time at which the store has this write."""
    execute(project.database, script)
    shipper.ship()
    return after_last_state()


def after_last_state() -> datetime:
    """Wait for two milliseconds, because the time of a state is rounded up."""
    StopFlag().sleep(0.002)
    time = datetime.now(UTC)
    StopFlag().sleep(0.002)
    return time


def restore_state(project, target=None, store=None, keys=None) -> Path:
    store = store or project.store
    state = find_state(((store, manifest) for manifest in ManifestIndex(store).walk()), target)
    path = project.folder / "restored.db"
    task = RestoreTask(backup=state.manifest.body.name, mode="in-place", restore_id="r")
    keys = (project.key,) if keys is None else keys
    restore(RestoreRequest(store=store, path=path, keys=keys, task=task, state=state))
    return path


def dump(path: Path) -> list[str]:
    with contextlib.closing(sqlite3.connect(path)) as connection:
        assert connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return list(connection.iterdump())


def change_sets(project) -> list[Path]:
    """Return the files of the change sets, in the order of their times."""
    files = (project.folder / "store/pages").glob("*/*/*.pages.*")
    return sorted(files, key=lambda file: file.name.split("-")[1])


def time_of(change_set: Path) -> str:
    time = datetime.fromisoformat(change_set.name.split("-")[1])
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")
