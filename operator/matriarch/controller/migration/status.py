"""Convert between a Migration's status and the state that its decisions use."""

from __future__ import annotations

from dataclasses import asdict, replace
from datetime import datetime
from typing import Any

import msgspec
from pydantic import TypeAdapter
from pydantic.alias_generators import to_camel

from matriarch.api.migration import MAX_DEPLOY_HISTORY, MigrationRun
from matriarch.common.text_limits import MAX_CONDITION_MESSAGE, MAX_STATUS_TEXT
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, common_status, readiness_conditions
from matriarch.decide.jobs import Phase
from matriarch.decide.migration.facts import MigrationFacts, MigrationPlan, MigrationStep, Run
from matriarch.decide.objects import rfc3339, status_of
from matriarch.decide.public_errors import public_message
from matriarch.decide.verdict import Readiness
from matriarch.jobs.migration_spec import MigrationResult
from matriarch.kube.client import Object

_RUN = TypeAdapter(Run)
_KEPT_BETWEEN_RUNS = ("history", "resolved", "invalidIndexes", "deployHistory")
_NEXT_LOG = "the Job's log of a retry"
"""Where to find an error that was stored in full, by an operator before 0.8. Its own Job may be gone."""


def read_run(stored: MigrationRun | None) -> Run | None:
    if stored is None:
        return None
    run = _RUN.validate_python(stored.model_dump(exclude_none=True))
    if run.error is None:
        return run
    return replace(
        run, error=replace(run.error, message=public_message(run.error.message, run.error.reason, _NEXT_LOG))
    )


def migration_status(
    resource: Object, facts: MigrationFacts, plan: MigrationPlan, report: MigrationResult | None, *, resolve: str | None
) -> Object:
    """Return the whole status. `report` is from the current step's Job, and `resolve` is the annotation's value."""
    previous = status_of(resource)
    before = facts.run
    run = plan.run
    is_new = run is not None and (before is None or before.number != run.number)
    status = {key: value for key, value in previous.items() if not is_new or key in _KEPT_BETWEEN_RUNS}
    if run is not None:
        status["run"] = _camel_case(asdict(run))
        status["steps"] = _steps(status.get("steps") or [], plan, rfc3339(facts.now))
    if before is not None and before.step is not None:
        status |= _step_results(facts, before, report)
    if before is not None and before.step is MigrationStep.DEPLOY and report is not None:
        status["deployHistory"] = _deploy_history(status, before, report)
    if resolve is None:  # so that the same value can be set again later
        status.pop("resolved", None)
    desired = readiness_conditions(plan.verdict)
    if plan.verdict.readiness is Readiness.STALLED:
        desired.append(Condition(ConditionType.FAILED, "True", plan.verdict.reason, plan.verdict.message))
    if indexes := status.get("invalidIndexes"):
        message = (
            f"Queries cannot use these indexes: {', '.join(indexes)}. Correct what made them fail, such as duplicate "
            "values, and run REINDEX INDEX CONCURRENTLY on each."
        )
        desired.append(Condition(ConditionType.INDEXES_VALID, "False", "InvalidIndexes", message))
    status |= common_status(resource, _phase(plan), desired, facts.now)
    return {key: value for key, value in status.items() if value not in (None, [])}


def migration_gauges(status: Object) -> dict[str, float]:
    gauges = {"matriarch_migration_failed": float(status["phase"] == Phase.FAILED)}
    pending = status["history"]["pendingCount"] if "history" in status else None
    # Until its check has ended, a release has the count of the previous one. It must still be able to raise the alert.
    if status["phase"] in (Phase.PENDING, Phase.RUNNING):
        pending = pending or 1
    if pending is not None:
        gauges["matriarch_migration_pending"] = float(pending)
    return gauges


def _deploy_history(status: Object, run: Run, report: MigrationResult) -> list[Object]:
    """Add what the run has applied. A step can read the same report on several reconciles."""
    earlier = [entry for entry in status.get("deployHistory") or () if entry["run"] != run.number]
    deploy = {"run": run.number, "deployed_at": run.step_started_at, "backup": status.get("backup")}
    added = [_camel_case({"name": timing.name, **deploy}) for timing in reversed(report.timings)]
    return [*added, *earlier][:MAX_DEPLOY_HISTORY]


def _phase(plan: MigrationPlan) -> Phase:
    if plan.verdict.readiness is Readiness.WORKING:
        return Phase.RUNNING if plan.run is not None and plan.run.step is not None else Phase.PENDING
    return Phase.COMPLETE if plan.verdict.readiness is Readiness.READY else Phase.FAILED


def _step_results(facts: MigrationFacts, run: Run, report: MigrationResult | None) -> Object:
    """Return the status fields that the current step has produced so far."""
    fields: Object = {}
    if facts.job is not None:
        fields["job"] = facts.job.name
    if facts.backup.phase is not None and not run.is_preparing:
        fields["backup"] = facts.backup.name
    if facts.restore.phase is not None:
        fields["restore"] = facts.restore.name
    if report is None:
        return fields
    reported = _camel_case(msgspec.to_builtins(report))
    if run.step is MigrationStep.REHEARSE:
        return {**fields, "rehearsal": reported.get("timings"), "verifiedLossless": reported.get("verifiedLossless")}
    fields |= {key: reported.get(key) for key in ("history", "invalidIndexes")}
    if run.step is MigrationStep.CHECK:
        fields |= {key: reported.get(key) for key in ("sourceDigest", "findings")}
        if run.resolve is not None:
            fields["resolved"] = run.resolve
    if run.step is MigrationStep.DEPLOY:
        fields["deployed"] = reported.get("timings")
    return fields


def _steps(steps: list[Object], plan: MigrationPlan, now: str) -> list[Object]:
    """Close the entry of a step that the plan leaves, and open one for the step that it enters."""
    assert plan.run is not None
    current = plan.run.step
    steps = [_public_step(step, plan.run) for step in steps]
    if steps and steps[-1]["state"] == "running":
        if steps[-1]["name"] == current:
            return steps
        failure = plan.step_failure
        outcome = {"state": "failed", "message": failure.message[:MAX_STATUS_TEXT]} if failure else {"state": "done"}
        steps = [*steps[:-1], {**steps[-1], **outcome, "finishedAt": now}]
    return steps if current is None else [*steps, {"name": str(current), "state": "running", "startedAt": now}]


def _public_step(step: Object, run: Run) -> Object:
    if "message" not in step:
        return step
    message = public_message(step["message"], run.error.reason if run.error else "", _NEXT_LOG)
    return {**step, "message": message[:MAX_STATUS_TEXT]}


def _camel_case(fields: dict[str, Any]) -> Object:
    """Convert a dataclass's fields to their status form, omitting empty ones. Label names are left as they are."""

    def convert(value: Any) -> Any:
        if isinstance(value, dict):
            return _camel_case(value)
        if isinstance(value, list | tuple):
            return [convert(item) for item in value]
        if isinstance(value, str):
            return str(value)[:MAX_CONDITION_MESSAGE]
        return rfc3339(value) if isinstance(value, datetime) else value

    return {
        to_camel(name): value if name == "selector" else convert(value)
        for name, value in fields.items()
        if value is not None and value is not False and value not in ([], ())
    }
