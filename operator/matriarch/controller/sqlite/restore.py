"""Gather the extra facts of a Restore whose backup or target is SQLite, and release the volume afterwards."""

from __future__ import annotations

from matriarch.api.restore import Restore
from matriarch.controller.backup import store
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.source_members import node_of
from matriarch.controller.bootstrap.state import waits_for_any_restore
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import expire_soon
from matriarch.controller.restore.source import RestoreSourceState, source_of
from matriarch.decide.objects import has_ended
from matriarch.decide.restore.facts import RestoreStep, SqliteRestoreFacts
from matriarch.decide.restore.latest import with_resolved_source
from matriarch.decide.sqlite.backup import is_sqlite_backup
from matriarch.decide.sqlite.restore import unsupported_field
from matriarch.kube.client import Object
from matriarch.resources import sqlite
from matriarch.resources.jobs.job import FINISHED_TTL_WITH_VOLUME


async def read_sqlite_facts(
    env: Env, restore: Restore, around: BackupContext, source: RestoreSourceState, step: RestoreStep | None
) -> SqliteRestoreFacts | None:
    """Return the facts, or None if neither the backup nor the target is known to be SQLite."""
    # A backup that is named by its store is known only after the verify step.
    file_name = restore.status.backup_name or (source.backup if source.manifest_sha256 else None)
    target = around.cluster
    if target is not None and restore.spec.in_place is None and not restore.spec.is_live:
        target = target if target.is_sqlite and waits_for_any_restore(target) else None
    from_sqlite = source.shipped or is_sqlite_backup(file_name or source.backup)
    into_sqlite = target is not None and target.is_sqlite
    if not from_sqlite and not into_sqlite:
        return None
    status = target.status.sqlite if target is not None else None
    return SqliteRestoreFacts(
        shipped=source.shipped,
        wrong_engine=(file_name is not None or source.shipped) and target is not None and from_sqlite != into_sqlite,
        unsupported=unsupported_field(restore.spec.model_dump(by_alias=True, exclude_none=True)),
        free_bytes=status.free_bytes if status is not None else None,
        users=await pods_using_volume(env, around.namespace, around.name) if step is RestoreStep.CLOSE else (),
    )


async def pods_using_volume(env: Env, namespace: str, cluster: str) -> tuple[str, ...]:
    """Return the names of the unfinished Pods that mount the cluster's volume, other than the cluster's own."""
    claim = sqlite.claim_name(cluster)

    def name_if_user(pod: Object) -> Object | None:
        mounts = any(
            v.get("persistentVolumeClaim", {}).get("claimName") == claim for v in pod["spec"].get("volumes", ())
        )
        name = pod["metadata"]["name"]
        return {"metadata": {"name": name}} if mounts and not has_ended(pod) and name != claim else None

    return tuple(sorted(pod["metadata"]["name"] for pod in await env.kube.list("Pod", namespace, keep=name_if_user)))


async def node_of_source(env: Env, restore: Object) -> str | None:
    """Return the node of the local store that a Restore reads. Its Job must mount both that volume and the new one."""
    location = (await source_of(Restore.model_validate(with_resolved_source(restore)), env)).place
    if location is None or (claim := store.claim(location)) is None:
        return None
    return node_of(await env.kube.get("PersistentVolumeClaim", restore["metadata"]["namespace"], claim))


async def release_volume(env: Env, job: Object) -> None:
    """Give a restore Job a TTL once its outcome is in the status. Even a finished Pod keeps a PVC from deletion."""
    spec = job["spec"]
    if sqlite.VOLUME_LABEL in spec["template"]["metadata"]["labels"] and "ttlSecondsAfterFinished" not in spec:
        await expire_soon(env, job, FINISHED_TTL_WITH_VOLUME)
