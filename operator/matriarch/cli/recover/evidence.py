"""The steps that preserve an attacked cluster's backups, logs and volumes."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable
from datetime import UTC, datetime
from pathlib import Path

from matriarch.cli.kubernetes.cluster import get_cluster, is_true
from matriarch.cli.kubernetes.superuser import superuser_session
from matriarch.cli.recover.context import Context, done
from matriarch.common.errors import MatriarchError, Refused
from matriarch.decide.recover.outcome import StepResult
from matriarch.decide.recover.steps import RecoveryStep
from matriarch.kube.errors import Forbidden, NotFound
from matriarch.kube.listing import backups_of
from matriarch.resources import names

_PINNED = {"metadata": {"labels": {"matriarch.dev/pinned": "true"}}}
_EVIDENCE = {"metadata": {"labels": {"matriarch.dev/evidence": "true"}}}
_RETAIN = {"spec": {"persistentVolumeReclaimPolicy": "Retain"}}
_SAVE_TIMEOUT = 20.0  # seconds; the intruder keeps access until this step ends
_LOG_QUERY = {"timestamps": "true", "limitBytes": str(256 << 20)}


async def keep_backups(context: Context, step: RecoveryStep) -> StepResult:
    """WAL expiry needs no change, because it keeps all WAL since the oldest physical backup."""
    kube = context.kube
    namespace = context.namespace
    all_schedules = await kube.list("BackupSchedule", namespace)
    schedules = [schedule for schedule in all_schedules if schedule["spec"]["cluster"] == step.subject]
    for schedule in schedules:
        await kube.patch("BackupSchedule", namespace, schedule["metadata"]["name"], {"spec": {"suspend": True}})
    backups = [backup for backup in await backups_of(kube, namespace, step.subject) if is_true(backup, "Complete")]
    for backup in backups:
        await kube.patch("Backup", namespace, backup["metadata"]["name"], _PINNED)
    return done(f"Suspended BackupSchedules: {len(schedules)}. Pinned Backups: {len(backups)}.")


async def save_evidence(context: Context, step: RecoveryStep) -> StepResult:
    directory = context.evidence_directory / f"{step.subject}-evidence-{datetime.now(UTC):%Y%m%d-%H%M%S}"
    cluster = await get_cluster(context.kube, context.namespace, step.subject)
    pods = await context.kube.list("Pod", context.namespace, names.selector(step.subject))
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)  # logs and sessions contain query text
        (directory / "cluster.json").write_text(json.dumps(cluster, indent=1), encoding="utf-8")
    except OSError as error:
        raise Refused(
            f"Cannot write to {directory}: {error.strerror}. Choose another --evidence-dir.", reason="NotWritable"
        ) from error
    files: dict[Path, Awaitable[None]] = {}
    for pod in pods:
        name = pod["metadata"]["name"]
        sessions = directory / f"{name}.sessions.json"
        files[sessions] = _save_sessions(context, name, sessions)
        for container in pod["spec"]["containers"]:
            log = directory / f"{name}.{container['name']}.log"
            files[log] = _save_log(context, name, container["name"], log)
    problems = await asyncio.gather(*(_try_saving(file, work) for file, work in files.items()))
    await context.patch_cluster(step.subject, {"spec": {"deletionPolicy": "Retain"}})
    problems += await _retain_volumes(context, step.subject)
    return done(f"Logs and sessions are in {directory.resolve()}.", *filter(None, problems))


async def _try_saving(file: Path, work: Awaitable[None]) -> str:
    try:
        await asyncio.wait_for(work, _SAVE_TIMEOUT)
    except (MatriarchError, OSError) as error:
        return f"{file.name} is missing or incomplete: {str(error) or 'timed out'}"
    return ""


async def _save_log(context: Context, pod: str, container: str, file: Path) -> None:
    with file.open("w", encoding="utf-8") as output:
        async for line in context.kube.log_lines(context.namespace, pod, {**_LOG_QUERY, "container": container}):
            output.write(line + "\n")


async def _save_sessions(context: Context, pod: str, file: Path) -> None:
    async with superuser_session(context.kube, context.namespace, pod) as session:
        sessions = await session.fetchval("SELECT json_agg(a)::text FROM pg_stat_activity a")
    await asyncio.to_thread(file.write_text, sessions, encoding="utf-8")


async def _retain_volumes(context: Context, cluster: str) -> list[str]:
    """Keep the data even if a PVC or the namespace is deleted. Return what could not be done."""
    kube = context.kube
    problems = []
    for claim in await kube.list("PersistentVolumeClaim", context.namespace, {names.CLUSTER_LABEL: cluster}):
        await kube.patch("PersistentVolumeClaim", context.namespace, claim["metadata"]["name"], _EVIDENCE)
        if volume := claim["spec"].get("volumeName"):
            try:
                await kube.patch("PersistentVolume", None, volume, _RETAIN)
            except (Forbidden, NotFound) as error:
                problems.append(f"Ask an administrator to set the reclaim policy of {volume} to Retain: {error}")
    return problems


async def hibernate(context: Context, step: RecoveryStep) -> StepResult:
    await context.patch_cluster(step.subject, {"spec": {"hibernate": True}})
    async for cluster in context.poll_cluster(step.subject, f"{step.subject} to stop"):
        if is_true(cluster, "Hibernated"):
            break
    return done(f"{step.subject} is hibernated. Its volumes have the label matriarch.dev/evidence.")
