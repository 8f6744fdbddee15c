"""Reconcile all DatabaseRoles of a cluster in one pass, which reads the catalogs once and writes only differences."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TypeVar

import asyncpg

from matriarch.api.role import DatabaseRole
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller import sql
from matriarch.controller.cluster.objects.desired import password_of
from matriarch.controller.env import Env
from matriarch.controller.operations import import_hold
from matriarch.controller.protected_secrets import SecretGuard
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.role import credentials
from matriarch.controller.role.deletions import record_policy
from matriarch.controller.role.promotion import read_promoted, report_outdated
from matriarch.controller.role.server import Connect, apply_roles, drop_role
from matriarch.controller.role.spec import Cluster, cluster_obstacle, desired_role, read_cluster, spec_problem
from matriarch.controller.role.status import RoleView, report
from matriarch.controller.writes import set_finalizer
from matriarch.decide.objects import has_finalizer
from matriarch.decide.operations.holder import DECLARATIONS
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import ApiError, NotFound
from matriarch.resources.role_secret import ROLE_OF
from matriarch.sql.deleted_roles import remove_marks

ROLES_OF_CLUSTER = "RolesOfCluster"
"""The kind of the queue key for all DatabaseRoles of one cluster."""
FINALIZER = "matriarch.dev/drop-role"
IDLE_POLL = 30.0
"""Seconds between passes. Drift, a changed password Secret and a due rotation are noticed within this time."""
WAITING_POLL = 5.0
_BATCH_DELAY = 0.3  # seconds, so that resources that are applied together share a pass
_PARALLEL_REQUESTS = 8
_SHORT_WAITS = frozenset({"ClusterMissing", "ClusterUnavailable", "DatabaseBusy", "DatabaseMissing", "PasswordMissing"})
_NOTHING_TO_DROP = frozenset({"ClusterMissing", "NotSupported"})

log = logging.getLogger(__name__)
T = TypeVar("T")


@reconciles("DatabaseRole")
async def reconcile_role(key: Key, env: Env) -> None:
    """Queue the pass for the role's cluster. The resync of an unchanged role causes no additional pass."""
    if (resource := await env.kube.get("DatabaseRole", key.namespace, key.name)) is None:
        return
    role = DatabaseRole.model_validate(resource)
    has_changed = (
        role.status.observed_generation != role.metadata.generation  # a deletion also raises the generation
        or credentials.rotation_request(role) != credentials.handled_request(role)
    )
    delay = _BATCH_DELAY if has_changed else IDLE_POLL
    env.queue.add_after(Key(ROLES_OF_CLUSTER, key.namespace, role.spec.cluster), delay)


@reconciles(ROLES_OF_CLUSTER)
async def reconcile_cluster_roles(key: Key, env: Env) -> float | None:
    """Apply, drop and report the roles of one cluster, and return the seconds until the next pass."""
    try:
        resources = await env.kube.list(
            "DatabaseRole",
            key.namespace,
            keep=lambda resource: resource if resource["spec"]["cluster"] == key.name else None,
        )
    except NotFound:  # the CRD was removed
        return None
    if not resources:
        return None

    now = env.now().replace(microsecond=0)
    cluster = await env.kube.get("DatabaseCluster", key.namespace, key.name)
    obstacle = cluster_obstacle(key.name, cluster) or await import_hold(env, key.namespace, key.name, DECLARATIONS)

    # Decide which resource manages each role, and which ones need a finalizer.
    views = _resolve_claims([RoleView(resource, DatabaseRole.model_validate(resource)) for resource in resources])
    can_drop = obstacle is None or obstacle.reason not in _NOTHING_TO_DROP
    for view in views:
        if has_finalizer(view.resource, FINALIZER) and not _needs_finalizer(view, can_drop=can_drop):
            await _leave_role(env, view, cluster if obstacle is None else None)
    await _for_each(
        views,
        lambda view: set_finalizer(env, view.resource, FINALIZER, present=_needs_finalizer(view, can_drop=can_drop)),
    )
    views = [view for view in views if not _is_released(view)]

    # Apply the roles. An obstacle in the cluster becomes the verdict of each role that has none yet.
    if cluster is not None and obstacle is None:
        try:
            await _synchronize(env, cluster, [view for view in views if view.verdict is None], now)
        except Unavailable as error:
            log.info("%s: %s", key, error)
            obstacle = Verdict.working("ClusterUnavailable", f"Waiting: {error}.")
    if obstacle is not None:
        for view in views:
            view.verdict = view.verdict or obstacle
            view.desired = None
            view.secret = None

    views = [view for view in views if not _is_released(view)]
    await _for_each(views, lambda view: report(env, view, now))
    return min((_next_poll(view, now) for view in views), default=IDLE_POLL)


def _resolve_claims(views: list[RoleView]) -> list[RoleView]:
    """Give each role to the resource that already manages it, or else to the oldest."""
    claims = defaultdict(list)
    for view in sorted(views, key=lambda v: (not v.role.status.managed, v.role.metadata.creation_timestamp)):
        if not _is_released(view):
            claims[view.role.spec.name].append(view)
    for first, *others in claims.values():
        first.rivals = [view.role.metadata.name for view in others]
        for view in others:
            view.rivals = [first.role.metadata.name]
            message = f"DatabaseRole {view.rivals[0]} already manages this role. Delete one of the two."
            view.verdict = Verdict.stalled("Conflict", message)
    return views


async def _synchronize(env: Env, resource: Object, views: list[RoleView], now: datetime) -> None:
    """Apply or drop the roles on every writable server, and then write their Secrets. Raises Unavailable."""
    cluster = read_cluster(resource)
    servers: list[Connect] = [
        partial(sql.connect, env, writable) for writable in await sql.writable_clusters(env, resource)
    ]
    existing = await _read_secrets(env, cluster, views)
    application = existing[cluster.app_secret]
    if application is None or not password_of(application):
        raise Unavailable(f"Secret {cluster.app_secret} has no password yet")
    promoted = await read_promoted(env, cluster, servers[0])

    # Drop the deleted roles, and plan the others. A refusal affects only its own role.
    guard = SecretGuard(env.kube, cluster.namespace)
    for view in views:
        role = view.role
        try:
            if role.metadata.deletion_timestamp:
                await _drop(env, view, cluster, servers, existing[credentials.secret_name(role, cluster)])
                continue
            if (problem := spec_problem(role, cluster)) is not None:
                raise Refused(problem, reason="InvalidSpec")
            if role.spec.login is not False:
                if role.spec.password and (ref := role.spec.password.secret_key_ref):
                    await guard.check("password.secretKeyRef", ref.name, existing[ref.name], [ref.key or "password"])
                view.secret = credentials.plan_secret(role, cluster, application, existing, promoted, now)
            view.desired = desired_role(role, cluster, view.secret.credentials if view.secret else None)
            if role.spec.login is not False and view.secret is None:
                view.desired = replace(view.desired, keeps_passwords=True)
                name = credentials.secret_name(role, cluster)
                view.verdict = await report_outdated(env, role, name, existing[name])
        except (Refused, Unavailable) as error:
            view.verdict = Verdict.from_error(error)

    # Apply the roles first, so that no Secret has a password that does not work yet.
    desired = [view.desired for view in views if view.desired is not None]
    if desired:
        for connect in servers:
            await apply_roles(connect, cluster.database, desired, {view.role.spec.name: view.outcome for view in views})
    await _for_each(views, lambda view: _publish(env, view, cluster))


async def _read_secrets(env: Env, cluster: Cluster, views: list[RoleView]) -> dict[str, Object | None]:
    """Return the Secrets that the roles write or read, by name. None stands for one that does not exist."""
    listed = await env.kube.list("Secret", cluster.namespace, {ROLE_OF: cluster.name})
    secrets: dict[str, Object | None] = {secret["metadata"]["name"]: secret for secret in listed}
    needed = {cluster.app_secret, *(credentials.secret_name(view.role, cluster) for view in views)}
    needed |= {
        password.secret_key_ref.name
        for view in views
        if (password := view.role.spec.password) and password.secret_key_ref
    }

    async def read(name: str) -> None:
        secrets[name] = await env.kube.get("Secret", cluster.namespace, name)

    await _for_each(needed - secrets.keys(), read)
    return secrets


async def _publish(env: Env, view: RoleView, cluster: Cluster) -> None:
    """Write the role's Secret, provided that PostgreSQL has the role."""
    if view.secret is None or not view.outcome.is_defined:
        view.secret = None
        return
    try:
        await credentials.write_secret(env, view.role, cluster, view.secret)
    except (ApiError, Unavailable) as error:
        view.verdict = Verdict.working("SecretNotWritten", f"Cannot write {view.secret.name}: {error}")


async def _drop(env: Env, view: RoleView, cluster: Cluster, servers: list[Connect], secret: Object | None) -> None:
    if view.role.spec.name != cluster.owner:
        for connect in servers:
            await drop_role(connect, cluster.database, view.role.spec.name)
        if secret is not None and credentials.belongs_to(secret, view.role, cluster):
            metadata = secret["metadata"]
            await env.kube.delete("Secret", cluster.namespace, metadata["name"], uid=metadata["uid"])
        await record_policy(env, view.role)
    await set_finalizer(env, view.resource, FINALIZER, present=False)


async def _leave_role(env: Env, view: RoleView, available_cluster: Object | None) -> None:
    """Record why a role loses its finalizer without being dropped: it is retained now, or its cluster is gone."""
    role = view.role
    if not role.status.managed or view.rivals:
        return
    await record_policy(env, role)
    # A resource that is deleted right after its change to Retain is never applied again.
    if available_cluster is not None and role.metadata.deletion_timestamp:
        with contextlib.suppress(Unavailable, asyncpg.PostgresError):  # Retain must always end a blocked deletion.
            for writable in await sql.writable_clusters(env, available_cluster):
                async with sql.connect(env, writable, read_cluster(available_cluster).database) as connection:
                    await remove_marks(connection, role.spec.name)


def _needs_finalizer(view: RoleView, *, can_drop: bool) -> bool:
    role = view.role
    if not role.metadata.deletion_timestamp:
        return role.spec.deletion_policy == "Delete"
    # A role that this resource never managed, or that another one still claims, is kept.
    drops = role.spec.deletion_policy == "Delete" and bool(role.status.managed) and not view.rivals
    return drops and can_drop and not _is_released(view)


def _is_released(view: RoleView) -> bool:
    """Return whether the resource is being deleted, and the operator has nothing left to do for it."""
    return bool(view.role.metadata.deletion_timestamp) and not has_finalizer(view.resource, FINALIZER)


def _next_poll(view: RoleView, now: datetime) -> float:
    verdict = view.verdict or view.outcome.failure
    plan = view.secret
    if verdict is not None and verdict.reason in _SHORT_WAITS:
        return WAITING_POLL
    if verdict is None and plan is not None and plan.state.previous is not None:
        return min(IDLE_POLL, max(1.0, (plan.state.changed_at + plan.policy.overlap - now).total_seconds()))
    return IDLE_POLL


async def _for_each(items: Iterable[T], action: Callable[[T], Awaitable[None]]) -> None:
    """Run the action for all items, a few at a time. The first error is raised after all have been tried."""
    slots = asyncio.Semaphore(_PARALLEL_REQUESTS)

    async def run(item: T) -> None:
        async with slots:
            await action(item)

    for result in await asyncio.gather(*map(run, items), return_exceptions=True):
        if isinstance(result, BaseException) and not isinstance(result, NotFound):  # a resource was just deleted
            raise result
