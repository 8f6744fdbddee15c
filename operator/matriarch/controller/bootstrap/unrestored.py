"""Report a predecessor, an earlier cluster of the same name, in the stores of a cluster that started empty.

The stores are listed once, after the cluster has started and under a separate queue key, so that nothing waits for it.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.api.cluster.bootstrap import BootstrapStatus
from matriarch.controller.backup.context import BackupContext, creation_time, gather
from matriarch.controller.bootstrap import search
from matriarch.controller.bootstrap.state import BootstrapPhase
from matriarch.controller.bootstrap.status import write_status
from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.restore.new_cluster import RESTORED_BY
from matriarch.decide.conditions import Condition
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import annotations_of, condition_of, status_of
from matriarch.decide.restore.predecessor import Choice, merge
from matriarch.kube.client import Object
from matriarch.resources.members import PARENT_LABEL

KIND = "PredecessorCheck"  # the kind of a queue key; its name is the cluster's
CONDITION = "PredecessorFound"
IGNORE = "matriarch.dev/ignore-predecessor"
MAX_CLUSTER_AGE = timedelta(days=1)
"""Older clusters are not checked, so that an upgrade of the operator does not start a Job for each."""
_POLL_SECONDS = 30.0  # the end of a Job also causes a reconcile
_MAX_LISTED = 4  # predecessors in one message


def wake(env: Env, cluster: Object) -> None:
    if condition_of(cluster, CONDITION) or _needs_check(cluster, env.now()):
        env.queue.add_after(Key(KIND, cluster["metadata"]["namespace"], cluster["metadata"]["name"]), 1.0)


def _needs_check(cluster: Object, now: datetime) -> bool:
    metadata = cluster["metadata"]
    spec = cluster["spec"]
    status = status_of(cluster)
    return (
        bool(spec.get("backup") and status.get("systemIdentifier"))
        # The phase remains Searching if `bootstrap.fromStore` was removed during the search.
        and (status.get("bootstrap") or {}).get("phase") in (None, BootstrapPhase.SEARCHING)
        and now - creation_time(cluster) < MAX_CLUSTER_AGE
        and not spec.get("replica")
        and RESTORED_BY not in (metadata.get("annotations") or {})
        and PARENT_LABEL not in (metadata.get("labels") or {})
    )


@reconciles(KIND)
async def check_for_predecessor(key: Key, env: Env) -> float | None:
    context = await gather(key.namespace, key.name, env)
    cluster = context.cluster_object
    status = BootstrapStatus(phase=BootstrapPhase.NOT_REQUESTED)
    if cluster is None or cluster["metadata"].get("deletionTimestamp"):
        return None
    if condition_of(cluster, CONDITION):
        if _is_resolved(cluster, context):
            await write_status(env, cluster, status)
        return None
    if not _needs_check(cluster, context.now):
        return None

    listed = await search.run_jobs(env, context, "list")
    choices = [choice for choice in merge(listed.results) if choice.candidate.method is not None]
    if listed.obstacle is not None and not choices:
        return _POLL_SECONDS  # a failed Job is repeated when its time to live ends, or its store or Secret changes

    if choices and not _is_resolved(cluster, context):
        message = _advice(context, choices)
        status = status.model_copy(update={"store": choices[0].store, "folder": choices[0].candidate.folder})
        await write_status(env, cluster, status, Condition(CONDITION, "True", "NotRestored", message))
        await env.recorder.record(cluster, CONDITION, message, kind="Warning")
    else:
        await write_status(env, cluster, status)
    await search.delete_jobs(env, context, "list")
    return None


def _is_resolved(cluster: Object, context: BackupContext) -> bool:
    """Return whether the user has dismissed the finding, or has restored a backup from before this cluster."""
    for restore in context.restores:
        status = status_of(restore)
        taken = (status.get("checked") or {}).get("takenAt") or ""
        is_done = status.get("phase") == Phase.COMPLETE and status.get("targetUid") == cluster["metadata"]["uid"]
        if is_done and taken <= cluster["metadata"]["creationTimestamp"]:
            return True
    return annotations_of(cluster).get(IGNORE) == "true"


def _advice(context: BackupContext, found: list[Choice]) -> str:
    listed = "; ".join(f"{choice.candidate} in store {choice.store}" for choice in found[:_MAX_LISTED])
    folder = found[0].candidate.folder if len(found) == 1 else "the folder"
    latest = ", recoveryTarget.to: latest" if all(choice.candidate.method == "physical" for choice in found) else ""
    next_time = "" if context.is_sqlite else " spec.bootstrap.fromStore does this for a new cluster."
    return (
        f"This cluster started empty, but an earlier one of the same name left backups: {listed}. To restore them, "
        f"create a Restore with source.store (cluster: {folder}, and its keySecret){latest} and "
        f"inPlace.confirm: {context.name}.{next_time} "
        f"To keep the current data, annotate the cluster with {IGNORE}=true."
    )
