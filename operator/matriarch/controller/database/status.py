"""Write a Database's status and Events from the outcome of a pass."""

from __future__ import annotations

from matriarch.api.database import Database
from matriarch.controller.cluster import dependants
from matriarch.controller.env import Env
from matriarch.controller.writes import apply_status
from matriarch.decide.conditions import common_status, readiness_conditions
from matriarch.decide.database.contents import WAITING_FOR_RESTART
from matriarch.decide.database.plan import listed
from matriarch.decide.database.report import Outcome, drifted, extra_conditions, overall_verdict
from matriarch.decide.objects import rfc3339, status_of
from matriarch.decide.verdict import Readiness
from matriarch.kube.client import Object

_SUBJECTS_SHOWN = 20


async def report(env: Env, found: Object, outcome: Outcome) -> None:
    """Record the outcome. Nothing is written if it equals the stored status."""
    database = Database.model_validate(found)
    previous = status_of(found)
    spec = database.spec
    generation = database.metadata.generation
    now = rfc3339(env.now())
    verdict = overall_verdict(outcome)
    protects_tables = bool(spec.row_security or (spec.audit and spec.audit.tables))
    desired = readiness_conditions(verdict) + extra_conditions(outcome, protects_tables=protects_tables)
    status = previous | common_status(found, verdict.readiness, desired, env.now())
    status |= {"name": database.database_name, "owner": outcome.owner or database.status.owner}
    status["waitingForRestart"] = [
        item.subject for item in outcome.pending if item.verdict.reason == WAITING_FOR_RESTART
    ]
    if outcome.owner:
        status["marked"] = True
    if outcome.complete:
        status["appliedGeneration"] = generation
        status["extensions"] = outcome.extensions
        status["pending"] = list(dict.fromkeys(item.subject for item in outcome.pending))
    drift = drifted(
        outcome,
        spec_was_applied=database.status.applied_generation == generation,
        pending_before=database.status.pending or (),
    )
    if drift:
        count = database.status.drift.count + 1 if database.status.drift else 1
        status["drift"] = {"correctedAt": now, "objects": drift[:_SUBJECTS_SHOWN], "count": count}
        await env.recorder.record(found, "DriftCorrected", f"Corrected {listed(drift)}.", kind="Warning")
    if applied := [subject for subject in outcome.changed if subject not in drift]:
        await env.recorder.record(found, "Applied", f"Applied {listed(applied)}.", kind="Normal")
    status = {key: value for key, value in status.items() if value not in (None, [], {})}
    if status != previous:
        await apply_status(env, found, status, if_same="resourceVersion")
    dependants.notify(env, found, status)
    if verdict.readiness is Readiness.STALLED and status["conditions"] != previous.get("conditions"):
        await env.recorder.record(found, verdict.reason, verdict.message, kind="Warning")
    known = [(old["type"], old.get("message")) for old in previous.get("conditions") or ()]
    for warning in outcome.warnings:
        if (warning.type, warning.message) not in known:
            await env.recorder.record(found, warning.reason, warning.message, kind="Warning")
