"""Advance a major upgrade, as part of its cluster's reconcile: gather, decide, record the state, and then act."""

from __future__ import annotations

from dataclasses import replace

from matriarch.controller.cluster.lease_update import update_lease
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, create_if_absent, expire_soon
from matriarch.controller.major_upgrade import children
from matriarch.controller.major_upgrade.gather import gather, to_status
from matriarch.controller.writes import apply_status
from matriarch.decide.cluster.actions import Plan
from matriarch.decide.ha import lease_changes
from matriarch.decide.major_upgrade.facts import STOPPED_STEPS, UPGRADED, Action, Phase, Upgrade, UpgradeStep
from matriarch.decide.major_upgrade.plan import fail_upgrade, plan_upgrade
from matriarch.kube.client import Object
from matriarch.postgres.version import VERSIONS
from matriarch.resources.claim import VERSION
from matriarch.resources.jobs.drill_job import has_claim

MANAGER = "matriarch-upgrade"
POLL = 2.0  # seconds
POLL_WHILE_DOWN = 0.5


async def advance_upgrade(resource: Object, view: ClusterView, plan: Plan, env: Env) -> Plan:
    """Take the upgrade's next step, and return the cluster's plan with the upgrade's verdict and poll interval.

    `resource` has the spec as the user wrote it. The view has the version of the data.
    """
    desired = str(resource["spec"].get("version"))
    last = view.blueprint.cluster.status.major_upgrade
    settled = last is None or last.phase in (Phase.COMPLETE, Phase.CANCELLED)
    if (settled and desired == view.blueprint.defaults.version) or desired not in VERSIONS or view.facts.refusals:
        return plan
    facts, job = await gather(view, desired, plan.verdict, env)
    decision = plan_upgrade(facts)
    resource = await _record(resource, facts.upgrade, decision.upgrade, env)
    if decision.upgrade is not None and decision.action is not None:
        try:
            await _execute_action(decision.action, decision.upgrade, view, env)
        except REFUSALS as error:
            if decision.action in (Action.HOLD, Action.COMMIT):
                raise
            recorded = decision.upgrade
            decision = fail_upgrade(facts, str(error))
            await _record(resource, recorded, decision.upgrade, env)
    upgrade = decision.upgrade
    moved_on = _position(facts.upgrade) != _position(upgrade)
    await clean_up(env, job, delete=moved_on and job.active)
    if moved_on and not job.active and job.manifest is not None and has_claim(job.manifest):
        await expire_soon(env, job.manifest)
    if moved_on or decision.action in (Action.HOLD, Action.COMMIT):
        plan = replace(plan, requeue=0.05)
    elif upgrade is not None and upgrade.phase is Phase.RUNNING and facts.window_opens is None:
        down = upgrade.step in STOPPED_STEPS or (upgrade.step is UpgradeStep.START and not facts.primary_runs)
        plan = replace(plan, requeue=POLL_WHILE_DOWN if down else POLL)
    return replace(plan, verdict=decision.verdict)


async def _execute_action(action: Action, upgrade: Upgrade, view: ClusterView, env: Env) -> None:
    if action is Action.CREATE_JOB:
        await create_if_absent(env, await children.step_job(view, upgrade, env))
    elif action is Action.CREATE_BACKUP:
        await create_if_absent(env, children.backup_manifest(view, upgrade))
    else:
        # Both are a compare-and-swap against the Lease on which the decision was based.
        assert view.lease is not None
        if action is Action.HOLD:
            await update_lease(env.kube, view.lease, lambda state: lease_changes.suspended(state, upgrade.id))
        else:
            notes = {VERSION: upgrade.to_version}
            await update_lease(
                env.kube, view.lease, lambda state: lease_changes.mark_restored(state, upgrade.id), notes
            )


async def _record(resource: Object, before: Upgrade | None, after: Upgrade | None, env: Env) -> Object:
    """Write the status if it changed, and an Event for each step. Raises Conflict if the resource has changed."""
    if after is None or after == before:
        return resource
    status = {"majorUpgrade": to_status(after)}
    resource = await apply_status(env, resource, status, manager=MANAGER, if_same="resourceVersion")
    if _position(before) != _position(after) and (before is None or before.message != after.message):
        failed = after.phase is not Phase.CANCELLED and after.reason not in (None, UPGRADED)
        reason = after.reason or "Upgrading"
        await env.recorder.record(resource, reason, after.message or "", kind="Warning" if failed else "Normal")
    for warning in after.warnings or ():
        if before is None or warning not in (before.warnings or ()):
            await env.recorder.record(resource, "UpgradeWarning", warning, kind="Warning")
    return resource


def _position(upgrade: Upgrade | None) -> tuple[str, Phase, UpgradeStep] | None:
    return (upgrade.id, upgrade.phase, upgrade.step) if upgrade is not None else None
