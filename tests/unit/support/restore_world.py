"""Default facts for the tests of the Restore planner. The Restore has the UID `r1`, and its target the UID `t1`."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from matriarch.decide.jobs import JobDependency, JobFacts, JobState, Phase, Result
from matriarch.decide.restore.facts import (
    NO_JOB,
    STEPS,
    ClientAccess,
    HoldFacts,
    Mode,
    RestoreFacts,
    RestoreStep,
    StepJob,
    StepState,
    TargetFacts,
    Workload,
)

NOW = datetime(2026, 3, 1, 2, tzinfo=UTC)
MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)

OLD_SYSTEM = "7"  # the system identifier of the data that is replaced
RESTORED_SYSTEM = "8"

# A cluster that existed before the Restore, and one that the Restore created.
TARGET = TargetFacts(uid="t1", deleting=False, ready=True, made_by=None)
CREATED_TARGET = TargetFacts(uid="t1", deleting=False, ready=True, made_by="r1")

# The successive states of the Lease during a recovery into a new cluster.
HELD = HoldFacts(restore="r1", lifted=False, volume=True)
LIFTED = replace(HELD, lifted=True)
STARTED = HoldFacts(restore=None, lifted=False, volume=True)

# The successive states of the Lease during a recovery in place.
RUNS_OLD_DATA = HoldFacts(
    restore=None, lifted=False, volume=True, instance="orders-2", system=OLD_SYSTEM, begins="orders-2"
)
SUSPENDED = replace(RUNS_OLD_DATA, restore="r1")
DATA_COMMITTED = replace(SUSPENDED, lifted=True)  # the restored data is authoritative, but nothing runs on it yet
RUNS_RESTORED_DATA = replace(RUNS_OLD_DATA, system=RESTORED_SYSTEM)

# The application before and after it is stopped, and an instance that accepts or refuses clients.
SHOP = Workload(kind="Deployment", name="shop", replicas=3, there=3)
STOPPED = replace(SHOP, replicas=0, there=0, stopped_by="r1")
OPEN = ClientAccess(lets_in=True)
CLOSED = ClientAccess(requested_by="r1", closed_by="r1")

KEY = JobDependency(kind="Secret", name="key", holds="the key of the backup", keys=("key",), found=frozenset({"key"}))

# The steps during which a new cluster already exists.
WITH_TARGET = (RestoreStep.READY, RestoreStep.RESTORE, RestoreStep.PREPARE, RestoreStep.START)

# Results of a Job.
OK = Result(ok=True)
WRONG_KEY = Result(ok=False, reason="WrongKey", message="The backup is encrypted with key ab, key cd was given.")


def states_at_step(mode: Mode, step: RestoreStep) -> dict[RestoreStep, StepState]:
    """Return step states in which `step` is running and all earlier steps are done."""
    steps = STEPS[mode]
    return dict.fromkeys(steps[: steps.index(step)], StepState.DONE) | {step: StepState.RUNNING}


def facts(mode: Mode = Mode.NEW, step: RestoreStep | None = None, **overrides: Any) -> RestoreFacts:
    """Return the facts of a Restore that is running `step`, or has not started if `step` is None."""
    new_target = CREATED_TARGET if step in WITH_TARGET else None
    defaults: dict[str, Any] = {
        "name": "back",
        "uid": "r1",
        "now": NOW,
        "created": NOW,
        "mode": mode,
        "confirmation": "orders" if mode.in_place else None,
        "target_name": "orders",
        "phase": Phase.RUNNING if step else None,
        "steps": states_at_step(mode, step) if step else {},
        "step_started": NOW if step else None,
        "source": None,
        "needs": (KEY,),
        "target": TARGET if mode.in_place else new_target,
        "target_uid": "t1" if step not in (None, RestoreStep.CHECK) else None,
        "leftover": None,
        "rival": None,
        "safety_name": "back-before",
        "safety": None,
        "work": NO_JOB,
    }
    return RestoreFacts(**{**defaults, **overrides})


def step_job(state: JobState | None, *, noted: bool = True, suspended: bool = False, **overrides: Any) -> StepJob:
    """Return the step's first Job in `state`, or a vanished one for None. `job` overrides fields of its JobFacts."""
    job = JobFacts(name="job-1", state=state, **overrides.pop("job", {})) if state else None
    return StepJob(**{"made": 1, "noted": noted, "job": job, "suspended": suspended, "result": None, **overrides})


def has_actions(plan: Any) -> bool:
    return bool(
        plan.create_cluster
        or plan.create_safety
        or plan.make_job
        or plan.resume_job
        or plan.suspend
        or plan.lift
        or plan.scale
        or plan.start
    )
