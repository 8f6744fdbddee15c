"""Default facts for the tests of the Restore planner."""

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
TARGET = TargetFacts(uid="t1", deleting=False, ready=True, made_by=None)
MADE = TargetFacts(uid="t1", deleting=False, ready=True, made_by="r1")
HELD = HoldFacts(restore="r1", lifted=False, volume=True)
LIFTED = replace(HELD, lifted=True)
BEGAN = HoldFacts(restore=None, lifted=False, volume=True)
LEADS = HoldFacts(restore=None, lifted=False, volume=True, instance="orders-2", system="7", begins="orders-2")
SUSPENDED = replace(LEADS, restore="r1")
COUNTS = replace(SUSPENDED, lifted=True)
NEWER = replace(LEADS, system="8")
SHOP = Workload(kind="Deployment", name="shop", replicas=3, there=3)
STOPPED = replace(SHOP, replicas=0, there=0, stopped_by="r1")
OPEN = ClientAccess(lets_in=True)
CLOSED = ClientAccess(requested_by="r1", closed_by="r1")
KEY = JobDependency(kind="Secret", name="key", holds="the key of the backup", keys=("key",), found=frozenset({"key"}))

WITH_TARGET = (RestoreStep.READY, RestoreStep.RESTORE, RestoreStep.PREPARE, RestoreStep.START)
OK = Result(ok=True)
WRONG_KEY = Result(ok=False, reason="WrongKey", message="The backup is encrypted with key ab, key cd was given.")


def states_at_step(mode: Mode, step: RestoreStep) -> dict[RestoreStep, StepState]:
    """Return step states in which `step` is running and all earlier steps are done."""
    steps = STEPS[mode]
    return dict.fromkeys(steps[: steps.index(step)], StepState.DONE) | {step: StepState.RUNNING}


def facts(mode: Mode = Mode.NEW, step: RestoreStep | None = None, **given: Any) -> RestoreFacts:
    new_target = MADE if step in WITH_TARGET else None
    base: dict[str, Any] = {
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
    return RestoreFacts(**{**base, **given})


def step_job(state: JobState | None, *, noted: bool = True, suspended: bool = False, **given: Any) -> StepJob:
    job = JobFacts(name="job-1", state=state, **given.pop("job", {})) if state else None
    return StepJob(**{"made": 1, "noted": noted, "job": job, "suspended": suspended, "result": None, **given})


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
