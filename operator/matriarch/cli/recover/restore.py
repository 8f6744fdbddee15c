"""The steps that restore a backup and check the result."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

from matriarch.cli.kubernetes.backups import wait_for
from matriarch.cli.kubernetes.cluster import API, condition, is_true
from matriarch.cli.kubernetes.superuser import superuser_session
from matriarch.cli.recover.context import Context, StepFailed, done
from matriarch.common.console import note, printable
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.proof import LOSS_REASONS
from matriarch.decide.recover.outcome import StepResult, restore_loss
from matriarch.decide.recover.steps import RecoveryStep
from matriarch.insights.postgresql.relation_check import check_relations
from matriarch.kube.client import Object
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
    if "fallback" in details and await _may_fall_back(context, finished, details["fallback"]["name"]):
        note(printable(f"  {condition(finished, 'Failed').get('message')}"))
        details = details["fallback"]
        note(printable(f"  reading the bucket as it was at {details['spec']['source']['store']['asOf']}"))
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


async def _may_fall_back(context: Context, first: Object, second_name: str) -> bool:
    """Return whether the first Restore has met a loss before it created the cluster, whose name the second needs."""
    if not is_true(first, "Failed") or condition(first, "Failed").get("reason") not in _NOT_IN_STORE:
        return False
    kube = context.kube
    has_begun = await kube.get("Restore", context.namespace, second_name) is not None
    return has_begun or await kube.get("DatabaseCluster", context.namespace, first["spec"]["target"]["cluster"]) is None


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
