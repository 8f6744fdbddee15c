"""The steps that replace a primary, rebuild instances and promote a replica cluster."""

from __future__ import annotations

import asyncio
import time
from datetime import UTC, datetime

from matriarch.cli.commands.switchover import best_replica, request_promotion
from matriarch.cli.kubernetes.cluster import get_cluster, is_true
from matriarch.cli.kubernetes.superuser import superuser_session
from matriarch.cli.recover.context import Context, StepFailed, done
from matriarch.common.console import note, printable
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha import lease_codec
from matriarch.decide.recover.outcome import StepResult, seconds_between
from matriarch.decide.recover.steps import RecoveryStep
from matriarch.kube.client import Object
from matriarch.resources.autoscaling import with_autoscaling
from matriarch.resources.names import BACKUP_OF_LABEL, SWITCHOVER, TAKEOVER, selector

_TAKEOVER_ATTEMPTS = 6  # an instance refuses a takeover for 15 s after it last saw the primary
_TAKEOVER_PAUSE = 5.0  # seconds
_QUERY_TIMEOUT = 20.0  # seconds


async def switch_over(context: Context, step: RecoveryStep) -> StepResult:
    if await context.wait_for_primary(context.cluster) != step.subject:
        return done()
    target = best_replica(await get_cluster(context.kube, context.namespace, context.cluster))
    request = f"{target}@{int(time.time())}"
    result = await request_promotion(context.kube, context.namespace, context.cluster, SWITCHOVER, request)
    if result.get("state") != "done":
        raise StepFailed(f"The switchover failed: {result.get('message')}", reason="SwitchoverRefused")
    await context.wait_for_primary(context.cluster)  # it may need the old primary's confirmation to admit clients
    return done(f"{target} is the primary.")


async def force_promotion(context: Context, step: RecoveryStep) -> StepResult:
    """The request names the epoch of the diagnosis, so it is refused if the cluster has had a primary since.

    Every refusal is retried. It changes nothing, and the instance applies all of its rules to each request.
    """
    for attempt in range(_TAKEOVER_ATTEMPTS):
        if attempt:
            await asyncio.sleep(_TAKEOVER_PAUSE)
        requested = datetime.now(UTC)
        request = f"{step.subject}@{step.details['epoch']}@{int(time.time())}"
        result = await request_promotion(context.kube, context.namespace, context.cluster, TAKEOVER, request)
        if result.get("state") == "done":
            return await promoted(context, step.subject, requested)
    raise StepFailed(f"The promotion failed: {result.get('message')}", reason="TakeoverRefused")


async def promoted(context: Context, primary: str, requested: datetime) -> StepResult:
    """Return the result of a forced promotion. Any commit after the last replayed one may be lost."""
    last_commit = None
    try:
        async with asyncio.timeout(_QUERY_TIMEOUT), superuser_session(context.kube, context.namespace, primary) as sql:
            last_commit = await sql.fetchval("SELECT pg_last_xact_replay_timestamp()")
    except (MatriarchError, TimeoutError) as error:
        note(printable(f"  cannot read the last replayed commit: {str(error) or 'no response'}"))
    if last_commit is None:
        return done(f"{primary} is the primary.", loss_seconds=None)
    return done(
        f"{primary} is the primary. Commits after {last_commit:%Y-%m-%dT%H:%M:%SZ} may be lost.",
        loss_seconds=seconds_between(last_commit, requested),
    )


async def await_primary(context: Context, step: RecoveryStep) -> StepResult:
    await context.wait_for_primary(step.subject)
    return done()


async def reclone(context: Context, step: RecoveryStep) -> StepResult:
    """Delete only the volume that was diagnosed, and only while another instance is the running primary."""
    kube = context.kube
    namespace = context.namespace
    name = step.subject
    async for cluster in context.poll_cluster(context.cluster, f"a primary other than {name}"):
        claim = await kube.get("PersistentVolumeClaim", namespace, name)
        if claim is not None and claim["metadata"]["uid"] != step.details["volumeUid"]:
            return done()  # it has been replaced already
        primary = await _running_primary(context, cluster)
        if primary == name:
            raise StepFailed(f"{name} is the primary now, so its volume was kept.", reason="PrimaryChanged")
        if primary:
            break
    pod = await kube.get("Pod", namespace, name)
    if claim is not None:
        await kube.delete("PersistentVolumeClaim", namespace, name, uid=claim["metadata"]["uid"])
    if pod is not None:  # a lost node never confirms that its Pod has stopped
        grace = None if is_true(pod, "Ready") else 0
        await kube.delete("Pod", namespace, name, uid=pod["metadata"]["uid"], grace=grace)
    async for _ in context.poll_cluster(context.cluster, f"a new volume for {name}"):
        claim = await kube.get("PersistentVolumeClaim", namespace, name)
        if claim is not None and claim["metadata"]["uid"] != step.details["volumeUid"]:
            break
        await delete_finished_pods(context, context.cluster, name)
    return done()


async def delete_finished_pods(context: Context, cluster: str, claim: str) -> None:
    """The Pod of a finished backup or restore would keep the PVC from being deleted until its Job expires."""
    for pod in await context.kube.list("Pod", context.namespace, {BACKUP_OF_LABEL: cluster}):
        claims = [volume.get("persistentVolumeClaim", {}).get("claimName") for volume in pod["spec"].get("volumes", ())]
        if claim in claims and pod["status"].get("phase") in ("Succeeded", "Failed"):
            await context.kube.delete("Pod", context.namespace, pod["metadata"]["name"], grace=0)


async def _running_primary(context: Context, cluster: Object) -> str:
    """Return the primary if the status and the Lease agree on it. The status is stale while the operator is down."""
    lease = await context.kube.get("Lease", context.namespace, context.cluster)
    try:
        holder = lease_codec.from_manifest(lease).state.holder if lease is not None else None
    except ValueError:
        return ""
    primaries = [
        each["name"] for each in cluster["status"].get("instanceStatuses", ()) if each.get("role") == "primary"
    ]
    return holder.instance if holder is not None and holder.instance in primaries else ""


async def await_ready(context: Context, step: RecoveryStep) -> StepResult:
    async for cluster in context.poll_cluster(step.subject, f"all instances of {step.subject}"):
        # The status can still describe a Pod that was just replaced.
        pods = await context.kube.list("Pod", context.namespace, selector(step.subject))
        ready = [pod for pod in pods if is_true(pod, "Ready") and not pod["metadata"].get("deletionTimestamp")]
        if is_true(cluster, "Ready") and len(ready) >= with_autoscaling(cluster)["spec"].get("instances", 0):
            break
    return done()
