"""Turn the result of a reconcile into a DatabaseRole's status and Events."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime

from matriarch.api.role import DatabaseRole
from matriarch.controller.cluster import dependants
from matriarch.controller.env import Env
from matriarch.controller.role.credentials import SecretPlan, rotation_request
from matriarch.controller.role.server import Outcome
from matriarch.controller.writes import apply_status
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, common_status, readiness_conditions
from matriarch.decide.objects import rfc3339, status_of, without_none
from matriarch.decide.online_import.holds import HELD, already_applied
from matriarch.decide.role.facts import DesiredRole
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object

_MAX_LISTED = 20  # items that are reported individually
_PAUSES = ("ClusterUnavailable", "ClusterHibernated")
_WITHOUT_ROTATION = ("ReplicaCluster", "SecretOutdated")


@dataclass(slots=True)
class RoleView:
    """One DatabaseRole during a reconcile. If `verdict` is set, the role was not applied or its Secret not written."""

    resource: Object
    role: DatabaseRole
    rivals: list[str] = field(default_factory=list)  # the other resources that claim the same role
    verdict: Verdict | None = None
    secret: SecretPlan | None = None
    desired: DesiredRole | None = None
    outcome: Outcome = field(default_factory=Outcome)


async def report(env: Env, view: RoleView, now: datetime) -> None:
    """Write the status if it has changed, and record Events for drift, rotations and refusals."""
    metadata = view.role.metadata
    previous = status_of(view.resource)
    verdict = view.verdict or _verdict(view.outcome)
    was_applied = view.role.status.applied_generation == metadata.generation
    if was_applied and previous.get("phase") == Readiness.READY:
        if verdict.reason in _PAUSES:
            return  # A failover or hibernation changes nothing about the role.
        if verdict.reason == HELD:
            verdict = already_applied(verdict)
    status = {**previous, **_applied_fields(view, verdict)}
    if verdict.reason in _WITHOUT_ROTATION:
        # GitOps tools annotate both sites. The other site carries that request out, and a promotion must not repeat it.
        password = {**previous.get("password", {}), "rotationRequest": rotation_request(view.role)}
        status["password"] = without_none(password)
    drift = list(dict.fromkeys(c.summary for c in view.outcome.changes if c.is_drift)) if was_applied else []
    if drift:
        status["lastDrift"] = {"correctedAt": rfc3339(now), "corrections": drift[:_MAX_LISTED]}
        await env.recorder.record(view.resource, "DriftCorrected", "; ".join(drift), kind="Warning")
    if view.verdict is None and view.secret is not None and view.secret.rotates:
        message = f"Secret {view.secret.name} now logs in as {view.secret.state.username}."
        await env.recorder.record(view.resource, "PasswordRotated", message, kind="Normal")
    desired = readiness_conditions(verdict)
    if view.rivals:
        message = f"The same role is also claimed by DatabaseRole {', '.join(view.rivals)}. Keep only one."
        desired.append(Condition(ConditionType.CONFLICT, "True", "Conflict", message))
    status |= common_status(view.resource, verdict.readiness, desired, now)
    status = {key: value for key, value in status.items() if value not in (None, [])}
    if status != previous:
        await apply_status(env, view.resource, status, if_same="uid")
    dependants.notify(env, view.resource, status)
    if verdict.readiness is Readiness.STALLED and previous.get("phase") != Readiness.STALLED:
        await env.recorder.record(view.resource, verdict.reason, verdict.message, kind="Warning")


def _verdict(outcome: Outcome) -> Verdict:
    if outcome.failure is not None:
        return outcome.failure
    if outcome.missing:
        message = f"Everything else is applied. Waiting for {', '.join(outcome.missing)}."
        return Verdict.working("WaitingForObjects", message)
    return Verdict.ready("Applied", "The role matches its spec.")


def _applied_fields(view: RoleView, verdict: Verdict) -> Object:
    if view.desired is None or not view.outcome.is_defined:
        return {}
    # A schema that the spec no longer covers stays listed until its privileges have been revoked.
    schemas = view.desired.schemas if view.outcome.failure else {grant.schema for grant in view.desired.grants}
    fields = {
        "managed": True,
        "appliedGeneration": view.role.metadata.generation if verdict.readiness is Readiness.READY else None,
        "schemas": sorted(schemas),
    }
    if view.verdict is not None:
        return fields
    plan = view.secret
    return {**fields, "secret": plan.name if plan else None, "password": _password(plan) if plan else None}


def _password(plan: SecretPlan) -> Object:
    state = plan.state
    policy = plan.policy
    fields = {
        "username": state.username,
        "changedAt": rfc3339(state.changed_at),
        "nextRotationAt": policy.every and rfc3339(state.changed_at + policy.every),
        "previousUsername": state.previous,
        "overlapEndsAt": state.previous and rfc3339(state.changed_at + policy.overlap),
        "rotationRequest": state.request,
    }
    return {key: value for key, value in fields.items() if value}
