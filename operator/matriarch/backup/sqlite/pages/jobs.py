"""The work of a point-in-time Restore's Jobs: a trial restore, and then the restore of exactly that state."""

from __future__ import annotations

import tempfile
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import TypeVar

from matriarch.backup.sqlite.pages.states import StoredState, find_state, refuse_emptied_state, restorable_until
from matriarch.backup.sqlite.restore import find_backup, unpack_checked
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.sqlite.pages import format_time
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.shipping_spec import ShippedResult, ShippedTarget
from matriarch.jobs.spec import RestoreTask, TablesTask, VerifyTask
from matriarch.repository import ownership, page_chains
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.names import parse_timestamp
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store

Task = TypeVar("Task", RestoreTask, TablesTask)


def verify(job: Job, task: VerifyTask) -> Result:
    """Restore into a temporary file and check it, before the Restore stops or creates anything."""
    assert task.shipped is not None  # it selected this handler
    job.tracker.step("Checking")
    job.store.check()
    folder = ownership.only_cluster(job.store)
    store = open_store(job.spec.required_store.below(folder), job.stop) if folder else job.store
    state, warnings = _choose_state(store, task.shipped)
    opened = find_backup(store, state.manifest.body.name, job.keys, task.allow_unencrypted)
    with tempfile.TemporaryDirectory() as scratch:
        file = Path(scratch, "app.db")
        tables, rows = unpack_checked(store, opened, file, job.tracker, job.stop, state)
        result = replace(describe(state, file, tables, rows), folder=folder or None)
    return job.completed(f"The database as of {result.time} is intact.", shipped=result, warnings=warnings)


def verified_state(store: Store, task: Task) -> tuple[Task, StoredState]:
    """Return the state that the verify step checked, and the task with that state's base as its backup."""
    assert task.shipped is not None
    assert task.shipped.verified is not None
    time = datetime.fromisoformat(task.shipped.verified)
    state = _find(store, ManifestIndex(store), time)
    if state.time != time:
        raise Refused(
            f"The state of {task.shipped.verified} has been deleted from the store since it was checked. Create a new "
            "Restore.",
            reason=Reason.TARGET_NOT_REACHED,
        )
    return replace(task, backup=state.manifest.body.name, manifest_sha256=state.manifest.sha256), state


def describe(state: StoredState, file: Path, tables: int, rows: int) -> ShippedResult:
    return ShippedResult(
        time=format_time(state.time),
        size=file.stat().st_size,
        tables=tables,
        rows=rows,
        location=f"{state.store.address}/{page_chains.FOLDER}",
        state=format_time(state.time),
    )


def _find(store: Store, index: ManifestIndex, time: datetime | None) -> StoredState:
    return find_state(((store, manifest) for manifest in index.walk()), time)


def _choose_state(store: Store, target: ShippedTarget) -> tuple[StoredState, tuple[str, ...]]:
    """Return the state and warnings. Raises Refused (TargetTooLate), and as `find_state` does."""
    index = ManifestIndex(store)
    time = datetime.fromisoformat(target.time) if target.time else None
    state = _find(store, index, time)
    if time is None:
        history = ((store, manifest) for manifest in index.walk())
        refuse_emptied_state(state, history, "recoveryTarget.time in a new Restore")
        return state, ()
    if time <= state.state.watched_until:
        return state, ()
    end = format_time(state.state.watched_until)
    stored = [restorable_until(store, index.walk()), *(parse_timestamp(m.body.finished) for m in index.recent())]
    if not any(until is not None and until >= time for until in stored):
        # The store shows only once a minute that an idle database has not changed. Its cluster knows sooner.
        if target.shipped_until is not None and time <= datetime.fromisoformat(target.shipped_until):
            return state, ()
        raise Refused(
            f"The recovery target {format_time(time)} is after the shipped changes, which end at {end}; choose an "
            "earlier time, or set recoveryTarget.to to latest.",
            reason=Reason.TARGET_TOO_LATE,
        )
    return state, (f"Nothing was shipped from {end} to the recovery target, so any writes in between are missing.",)
