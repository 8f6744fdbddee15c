"""The steps that restore a backup and check the result."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from typing import Any

from matriarch.cli.kubernetes.backups import wait_for
from matriarch.cli.kubernetes.cluster import API, condition, is_true
from matriarch.cli.kubernetes.superuser import superuser_session
from matriarch.cli.recover.context import POLL_SECONDS, Context, StepFailed, done
from matriarch.cli.recover.instances import delete_finished_pods
from matriarch.common.console import note, printable
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.proof import LOSS_REASONS
from matriarch.decide.recover.outcome import StepResult, restore_loss
from matriarch.decide.recover.steps import RecoveryStep
from matriarch.insights.postgresql.relation_check import check_relations
from matriarch.kube.client import Object
from matriarch.resources.names import CLUSTER_LABEL
from matriarch.sql.sessions import Connection

_NOT_IN_STORE = LOSS_REASONS | {Reason.TARGET_TOO_EARLY, Reason.TARGET_TOO_LATE}  # The latter: without its WAL.
_PROGRESS_SECONDS = 10.0
_DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND datname <> 'template1'"


def restore_manifest(namespace: str, details: Mapping[str, Any]) -> Object:
    metadata = {"name": details["name"], "namespace": namespace, "annotations": details.get("annotations", {})}
    return {"apiVersion": API, "kind": "Restore", "metadata": metadata, "spec": details["spec"]}


async def restore(context: Context, step: RecoveryStep) -> StepResult:
    details = step.details
    finished = await _run_restore(context, details)
    if "fallback" in details and _has_met_loss(finished):
        note(printable(f"  {condition(finished, 'Failed').get('message')}"))
        details = details["fallback"]
        note(printable(f"  reading the bucket as it was at {details['spec']['source']['store']['asOf']}"))
        if await context.kube.get("Restore", context.namespace, details["name"]) is None:
            await _remove_unfilled_cluster(context, finished)
        finished = await _run_restore(context, details)
    name = details["name"]
    if is_true(finished, "Failed"):
        failure = condition(finished, "Failed")
        raise StepFailed(f"Restore {name} failed: {failure.get('message')}", reason=failure.get("reason", "Failed"))
    return done(
        f"Restore {name}: {condition(finished, 'Complete').get('message')}", loss_seconds=restore_loss(finished)
    )


async def _run_restore(context: Context, details: Mapping[str, Any]) -> Object:
    kube = context.kube
    existing = await kube.get("Restore", context.namespace, details["name"])
    created = existing or await kube.create(restore_manifest(context.namespace, details))
    return await wait_for(kube, created, context.timeout)


def _has_met_loss(restore: Object) -> bool:
    return is_true(restore, "Failed") and condition(restore, "Failed").get("reason") in _NOT_IN_STORE


async def _remove_unfilled_cluster(context: Context, failed: Object) -> None:
    """Free the name for the next Restore. The cluster that a failed one has created never admitted a client."""
    kube = context.kube
    namespace = context.namespace
    name = failed["spec"]["target"]["cluster"]
    cluster = await kube.get("DatabaseCluster", namespace, name)
    uid = failed["status"].get("targetUid")
    if uid is None or (cluster is not None and cluster["metadata"]["uid"] != uid):
        return
    note(printable(f"  deleting the unfilled cluster {name}"))
    await kube.delete("DatabaseCluster", namespace, name, uid=uid)
    deadline = time.monotonic() + context.timeout
    while await kube.get("DatabaseCluster", namespace, name) is not None or await _delete_leftovers(context, name):
        if time.monotonic() > deadline:
            raise Unavailable(f"Waited {context.timeout:g} s for the deletion of {name}.", reason=Reason.TIMED_OUT)
        await asyncio.sleep(POLL_SECONDS)


async def _delete_leftovers(context: Context, cluster: str) -> bool:
    """Return whether there were any. The plan has checked that none of them existed before its Restore."""
    kube = context.kube
    has_found = False
    for kind in ("PersistentVolumeClaim", "Lease"):
        for leftover in await kube.list(kind, context.namespace, {CLUSTER_LABEL: cluster}):
            has_found = True
            await kube.delete(kind, context.namespace, leftover["metadata"]["name"], uid=leftover["metadata"]["uid"])
            await delete_finished_pods(context, cluster, leftover["metadata"]["name"])
    return has_found


async def verify(context: Context, step: RecoveryStep) -> StepResult:
    primary = await context.wait_for_primary(step.subject)
    async with superuser_session(context.kube, context.namespace, primary) as session:
        databases = [name for (name,) in await session.fetch(_DATABASES)]
    checked = 0
    for database in databases:
        async with superuser_session(context.kube, context.namespace, primary, database) as session:
            checked += await check_database(session, f"database {database} on {primary}", context.timeout)
    return done(f"No damage found in {checked} tables, sequences and B-tree indexes of {step.subject}.")


async def check_database(session: Connection, subject: str, timeout: float) -> int:
    """Return the number of relations checked. Raise StepFailed if one is damaged, or Unavailable if one is unread."""
    reported = time.monotonic()

    def progress(checked: int, total: int) -> None:
        nonlocal reported
        if time.monotonic() - reported >= _PROGRESS_SECONDS:
            note(printable(f"  {subject}: checked {checked} of {total} tables and indexes"))
            reported = time.monotonic()

    report = await check_relations(session, lambda: timeout, may_install=True, progress=progress)
    if report.damaged:
        name, fault, _ = report.damaged[0]
        raise StepFailed(
            f"{name} in {subject} is damaged: {fault}. Recover into a new copy with --as, and choose an older "
            "backup with --backup or an earlier time with --before.",
            reason="VerificationFailed",
        )
    if report.unread or not report.used_amcheck:
        name, obstacle = next(iter(report.unread.items()), ("the indexes", "amcheck is unavailable"))
        raise Unavailable(
            f"Cannot check {name} in {subject}: {obstacle}. Resolve that, and run the command again.",
            reason="StatementFailed",
        )
    return report.checked
