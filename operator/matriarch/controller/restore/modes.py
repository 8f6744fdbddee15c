"""The six modes of a Restore. Each lists its steps in order, with what a step reads and what it does.

Between the two, `decide/restore/plan.py` decides whether the step acts, waits, ends or fails. SQLite uses the logical
modes and `TABLES`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from matriarch.controller.env import Env
from matriarch.controller.restore import execute
from matriarch.controller.restore.cache import empty_cache, read_cache
from matriarch.controller.restore.gather import (
    ask_source_shipping,
    ask_source_wal,
    compare_versions,
    read_hold,
    read_instances,
    read_job,
    read_leftovers,
    read_prerequisites,
    read_stopping_instances,
    read_store_probe,
    read_workloads,
)
from matriarch.controller.restore.view import RestoreView
from matriarch.decide.restore.facts import Mode, RestorePlan, RestoreStep


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    reads: tuple[Callable[[Env, RestoreView], Awaitable[None]], ...] = ()
    """Called in this order, before the plan is made."""
    action: Callable[[Env, RestoreView, RestorePlan], Awaitable[None]] | None = None
    """Called once the plan is in the status. A step without an action only checks or waits."""


LOGICAL_INTO_NEW_CLUSTER = {
    RestoreStep.CHECK: Step(reads=(read_prerequisites, read_leftovers)),
    RestoreStep.VERIFY: Step(reads=(read_job, ask_source_shipping), action=execute.verify_backup),
    RestoreStep.CREATE: Step(action=execute.create_cluster),
    RestoreStep.READY: Step(),
    RestoreStep.RESTORE: Step(reads=(read_job,), action=execute.load_backup),
    # The cluster refuses clients until it sees that the previous step is done (`bootstrap/initial_restore.py`).
    RestoreStep.OPEN: Step(reads=(read_instances,)),
}

LOGICAL_IN_PLACE = {
    RestoreStep.CHECK: Step(reads=(read_prerequisites, read_instances, read_workloads)),
    RestoreStep.VERIFY: Step(reads=(read_job, read_instances, ask_source_shipping), action=execute.verify_backup),
    RestoreStep.STOP_APPLICATION: Step(reads=(read_workloads, read_store_probe), action=execute.stop_application),
    # The cluster's reconciler closes and opens the connection gate when it sees these steps (`client_access.py`).
    RestoreStep.CLOSE: Step(reads=(read_instances,)),
    RestoreStep.SAFETY: Step(action=execute.take_logical_safety_backup),
    RestoreStep.RESTORE: Step(reads=(read_job,), action=execute.load_backup),
    RestoreStep.OPEN: Step(reads=(read_instances,), action=empty_cache),
    RestoreStep.START_APPLICATION: Step(reads=(read_workloads, read_cache), action=execute.start_application),
}

PHYSICAL_INTO_NEW_CLUSTER = {
    RestoreStep.CHECK: Step(reads=(read_prerequisites, read_leftovers)),
    RestoreStep.VERIFY: Step(reads=(read_job, ask_source_wal), action=execute.verify_backup),
    RestoreStep.CREATE: Step(action=execute.create_cluster),
    RestoreStep.PREPARE: Step(reads=(read_hold,)),
    RestoreStep.RESTORE: Step(reads=(read_job,), action=execute.fill_volume),
    RestoreStep.START: Step(reads=(read_hold,), action=execute.start_instances),
}

PHYSICAL_IN_PLACE = {
    RestoreStep.CHECK: Step(reads=(read_prerequisites, compare_versions, read_instances, read_workloads)),
    RestoreStep.VERIFY: Step(
        reads=(read_job, compare_versions, read_instances, ask_source_wal), action=execute.verify_backup
    ),
    RestoreStep.BASE_BACKUP: Step(action=execute.take_base_backup),
    RestoreStep.STOP_APPLICATION: Step(reads=(read_workloads, read_store_probe), action=execute.stop_application),
    RestoreStep.CLOSE: Step(reads=(read_instances,)),
    RestoreStep.SAFETY: Step(action=execute.take_incremental_safety_backup),
    RestoreStep.STOP: Step(reads=(read_stopping_instances,), action=execute.stop_instances),
    RestoreStep.RESTORE: Step(reads=(read_job, read_hold), action=execute.fill_volume),
    RestoreStep.START: Step(reads=(read_hold,), action=execute.start_instances),
    RestoreStep.OPEN: Step(reads=(read_instances,), action=empty_cache),
    # The final message names the instance that keeps the replaced data, which the Lease records.
    RestoreStep.START_APPLICATION: Step(
        reads=(read_workloads, read_hold, read_cache), action=execute.start_application
    ),
}

TABLES = {
    RestoreStep.CHECK: Step(reads=(read_prerequisites,)),
    RestoreStep.VERIFY: Step(reads=(read_job, ask_source_wal, ask_source_shipping), action=execute.verify_backup),
    RestoreStep.TABLES: Step(reads=(read_job,), action=execute.run_live_job),
}

UNDO = {
    RestoreStep.CHECK: Step(reads=(read_prerequisites,)),
    RestoreStep.UNDO: Step(reads=(read_job,), action=execute.run_live_job),
}

SEQUENCES: Mapping[Mode, Mapping[RestoreStep, Step]] = {
    Mode.NEW: LOGICAL_INTO_NEW_CLUSTER,
    Mode.IN_PLACE: LOGICAL_IN_PLACE,
    Mode.RECOVER: PHYSICAL_INTO_NEW_CLUSTER,
    Mode.REPLACE: PHYSICAL_IN_PLACE,
    Mode.TABLES: TABLES,
    Mode.UNDO: UNDO,
}
