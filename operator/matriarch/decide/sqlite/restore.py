"""The steps of a Restore that differ when the backup or the target is SQLite.

The steps are those of a logical restore. SQLite has no server that could refuse clients, so `close-door` instead waits
until no other Pod mounts the volume. A Pod that starts later loses no write either: the Job refuses a file that is
open, and keeps the file that it replaces.
"""

from __future__ import annotations

from datetime import timedelta

from matriarch.common.progress import size
from matriarch.decide.objects import Manifest
from matriarch.decide.restore.application import GATE_TIMEOUT, POLL_INTERVAL
from matriarch.decide.restore.facts import RestoreFacts, RestorePlan, RestoreStep, SqliteRestoreFacts
from matriarch.decide.restore.steps import done, failed, in_progress, is_overdue, target_lost
from matriarch.decide.verdict import Verdict

_UNCHANGED = "Nothing was changed."


def unsupported_field(spec: Manifest) -> str:
    """Return the first field of a Restore's spec that SQLite refuses, or an empty string."""
    overrides = spec["target"].get("overrides", {})
    target = spec.get("recoveryTarget", {})
    store = spec["source"].get("store", {})
    given = {
        "undo": "undo" in spec,
        "database": "database" in spec,
        "tables.storage": "storage" in spec.get("tables", {}),
        **{f"recoveryTarget.{field}": field in target for field in ("lsn", "xid", "name")},
        "recoveryTarget.to: immediate": target.get("to") == "immediate",
        "recoveryTarget without source.store.method: pages or litestream": target and store and "method" not in store,
        "source.store.method: physical": store.get("method") == "physical",
        **{f"target.overrides.{field}": field in overrides for field in ("instances", "parameters", "bootstrap")},
    }
    return next((field for field, is_set in given.items() if is_set), "")


def plan_step(facts: RestoreFacts, sqlite: SqliteRestoreFacts, step: RestoreStep) -> RestorePlan | None:
    """Return the plan for `step`, or None if the step continues as for PostgreSQL."""
    if sqlite.wrong_engine:
        message = (
            f"The backup and DatabaseCluster {facts.target_name} have different engines. {_UNCHANGED} Restore into a "
            "new cluster; `matriarch move` copies data from SQLite to PostgreSQL."
        )
        return failed(facts, step, "WrongEngine", message)
    if sqlite.unsupported:
        message = f"{sqlite.unsupported} does not apply to engine sqlite: create a new Restore without it. {_UNCHANGED}"
        return failed(facts, step, "UnsupportedByEngine", message)
    if step is RestoreStep.STOP_APPLICATION and sqlite.free_bytes is not None and sqlite.free_bytes < facts.size:
        message = (
            f"The volume has {size(sqlite.free_bytes)} free, but the backup needs {size(facts.size)} in addition to "
            f"the current file. Raise spec.storage.size and create a new Restore. {_UNCHANGED}"
        )
        return failed(facts, step, "NoRoom", message)
    # A safety backup that exists too early fails as for PostgreSQL.
    if step is RestoreStep.CLOSE and facts.safety is None:
        return target_lost(facts, step) or _wait_until_unused(facts, sqlite)
    return None


def _wait_until_unused(facts: RestoreFacts, sqlite: SqliteRestoreFacts) -> RestorePlan:
    if not sqlite.users:
        return done(facts, RestoreStep.CLOSE)
    pods = ", ".join(sqlite.users[:5])
    if is_overdue(facts, GATE_TIMEOUT):
        message = (
            f"The volume was still mounted by {pods} after {GATE_TIMEOUT // timedelta(minutes=1)} minutes. "
            f"{_UNCHANGED} Stop these Pods, or select their workloads with inPlace.applicationSelector."
        )
        return failed(facts, RestoreStep.CLOSE, "DatabaseInUse", message)
    verdict = Verdict.working("DatabaseInUse", f"Waiting for the Pods that mount the volume to stop: {pods}.")
    return in_progress(facts, RestoreStep.CLOSE, verdict, again=POLL_INTERVAL)
