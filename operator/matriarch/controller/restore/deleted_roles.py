"""Keep a Restore from bringing back the login of a deleted DatabaseRole. See `decide/role/deleted.py`.

The Job disables such roles together with the data. It cannot know of a deletion that comes after its creation, so the
controller disables those roles at the end, and clients are refused until then.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from matriarch.api.restore import CheckedBackup, Restore
from matriarch.common.errors import Unavailable
from matriarch.controller import sql
from matriarch.controller.env import Env
from matriarch.controller.restore.source import RestoreSourceState
from matriarch.controller.restore.view import RestoreView
from matriarch.controller.role.deletions import read_deleted
from matriarch.decide.objects import parse_time
from matriarch.decide.restore.facts import RestorePlan, RestoreStep, StepState
from matriarch.decide.role.deleted import VARIABLE, DeletedRoles, disabled_warnings, with_logins
from matriarch.resources.jobs.job import JobTemplate
from matriarch.resources.members import PARENT_LABEL
from matriarch.sql.deleted_roles import disable_logins


async def with_deleted_roles(env: Env, view: RestoreView, template: JobTemplate) -> JobTemplate:
    """Give the Job that restores the data what is known about deleted roles."""
    if view.context.is_sqlite:
        return template
    taken_at = parse_time((view.restore.status.checked or CheckedBackup()).taken_at)
    deleted = await _read(env, view.restore, view.source, taken_at or datetime.min.replace(tzinfo=UTC))
    return replace(template, variables={VARIABLE: deleted.to_json()})


async def late_deletions(env: Env, restore: Restore, source: RestoreSourceState) -> set[str]:
    """Return the roles whose deletion the Job may not know of. It is created after its step has started."""
    started = next((step.started_at for step in restore.status.steps if step.name == RestoreStep.RESTORE), None)
    deleted = await _read(env, restore, source, datetime.fromisoformat(started or restore.metadata.creation_timestamp))
    return deleted.dropped.keys() - deleted.kept


async def disable_late_deletions(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    """Call this before a plan is recorded, which may admit clients.

    Raises Unavailable if there are such deletions and the primary cannot be reached.
    """
    last_data_step = RestoreStep.START if view.is_physical else RestoreStep.RESTORE
    has_data = view.step is last_data_step and plan.steps.get(last_data_step) is StepState.DONE
    if not has_data or view.context.is_sqlite:
        return
    roles = await late_deletions(env, view.restore, view.source)
    if not roles or not (cluster := await env.kube.get("DatabaseCluster", view.context.namespace, view.context.name)):
        return
    try:
        async with sql.connect(env, cluster, "postgres") as connection:
            disabled = await disable_logins(connection, with_logins(roles))
    except Unavailable as error:
        message = f"The Restore waits until it can disable the deleted roles {', '.join(sorted(roles))}: {error}."
        await env.recorder.record(view.resource, "ClusterUnavailable", message, kind="Warning")
        raise
    for warning in disabled_warnings(disabled):
        await env.recorder.record(view.resource, "RolesDisabled", warning, kind="Warning")


async def _read(env: Env, restore: Restore, source: RestoreSourceState, since: datetime) -> DeletedRoles:
    """The resources of both the target and the source count. For a member of either, they name its parent."""
    namespace = restore.metadata.namespace
    clusters = {restore.spec.target.cluster, restore.metadata.labels.get(PARENT_LABEL)}
    if source.identity is not None and source.identity.namespace == namespace:
        clusters.add(source.identity.name)
    if source.cluster is not None:
        clusters.add(source.cluster.metadata.labels.get(PARENT_LABEL))
    return await read_deleted(env, namespace, {name for name in clusters if name}, since)
