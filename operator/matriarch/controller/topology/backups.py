"""Reconcile the Backups of a multi-primary or sharded cluster: one physical Backup of each member.

The members of a sharded cluster then get a common restore point, to which a Restore recovers all of them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from matriarch.common.digests import short_digest
from matriarch.controller.backup.context import (
    PINNED_LABEL,
    BackupContext,
    cluster_store_location,
    creation_time,
    is_finished,
    is_pinned,
)
from matriarch.controller.backup.queue import holder_of
from matriarch.controller.backup.restorability import record_unreadable_parts
from matriarch.controller.backup.status import one_shot_status
from matriarch.controller.env import Env
from matriarch.controller.jobs import run_once
from matriarch.controller.jobs.lifecycle import create_if_absent
from matriarch.controller.operations import admission
from matriarch.controller.topology import restore_point
from matriarch.controller.writes import apply_status, record_backup_start, record_verdict
from matriarch.decide.backup.outcome import backup_defect
from matriarch.decide.backup.plan import queue_verdict
from matriarch.decide.backup.record import SCHEDULE_LABEL
from matriarch.decide.backup.schedule import run_name
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import condition_of, labels_of, owner_references, parse_time, rfc3339, status_of
from matriarch.decide.topology.backup import PHYSICAL_ONLY, Part, combine, spec_to_restore
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.repository.names import BackupName, new_id
from matriarch.resources import names
from matriarch.resources.backup import INCREMENTAL_ONLY, MIGRATION, SCHEDULED_FOR, backup_resource
from matriarch.resources.members import members

POLL = 3.0  # seconds; the members' Backups are not watched
_MAX_STEM = 59  # A label has 63 characters, which leaves four for a suffix such as `-s12`.
PINNED_FOR = "matriarch.dev/pinned-for"
"""The label on a member's Backup that the operator pinned, with the name of the parent."""


async def reconcile_backups(context: BackupContext, env: Env) -> float | None:
    """Move the unfinished Backups on, and return the seconds until the next reconcile."""
    await _pin_members_backups(context, env)
    await _delete_orphaned_parts(context, env)
    await record_unreadable_parts(env, context.namespace, context.own, needs_all=_is_sharded(context))
    for backup in context.open:
        await _advance(await run_once.mark_started(env, backup), context, env)
    return POLL if context.open else None


async def _advance(backup: Object, context: BackupContext, env: Env) -> None:
    status = dict(status_of(backup))
    async with admission(env, context.namespace, context.name, needed="backupName" not in status) as operations:
        verdict = run_once.detect_recreation(backup) or _refusal(backup, context)
        if verdict is None and (holder := holder_of(backup, context, operations)) is not None:
            verdict = queue_verdict(holder, context.now - creation_time(backup))
        verdict = verdict or await _back_up_members(backup, status, context, env)
        if verdict is None and _is_sharded(context):
            verdict = await restore_point.advance(backup, status, context, env)
        await _record(backup, status, verdict, env)


def part_of(resource: Object | None, name: str) -> Part:
    """Describe a member's Backup or Restore."""
    if resource is None:
        return Part(name, Phase.FAILED, "it was deleted.")
    status = status_of(resource)
    message = condition_of(resource, "Ready").get("message", "")
    return Part(name, Phase.FAILED if backup_defect(resource) else Phase(status.get("phase") or Phase.PENDING), message)


def child_name(parent: str, member: str) -> str:
    """Return the name of a member's Backup or Restore. It fits a label."""
    stem = parent if len(parent) <= _MAX_STEM else f"{parent[:50]}{short_digest(parent, length=8)}"
    return f"{stem}-{member}"


def _is_sharded(context: BackupContext) -> bool:
    return any(member["role"] == "coordinator" for member in members(context.cluster_object or {}))


def _refusal(backup: Object, context: BackupContext) -> Verdict | None:
    spec = backup["spec"]
    if spec.get("method") == "logical" or "format" in spec:
        return Verdict.stalled("UnsupportedByMode", PHYSICAL_ONLY)
    location = cluster_store_location(context, spec.get("store"))
    if location is None:
        message = f"DatabaseCluster {context.name} has no such store: set its spec.backup.stores, then try again."
        return Verdict.stalled("UnknownStore" if "store" in spec else "NoStore", message)
    if _is_sharded(context) and restore_point.archive_store(context) != location.store.name:
        message = (
            "A sharded cluster is restored to a common point in its members' WAL. Back it up to the object store "
            "of its WAL archive, and leave spec.backup.walArchive enabled."
        )
        return Verdict.stalled("UnsupportedByMode", message)
    return None


async def _back_up_members(backup: Object, status: Object, context: BackupContext, env: Env) -> Verdict | None:
    """Create the members' Backups, and list them in `status`. Return None once they are complete."""
    assert context.cluster_object is not None
    sharded = _is_sharded(context)
    current = [m for m in members(context.cluster_object) if m["state"] != "Joining"]
    listed = await _create_member_backups(backup, status, current, env, sharded=sharded)
    if not listed:
        return Verdict.working("ClusterNotReady", f"Waiting for DatabaseCluster {context.name}.")
    if "backupName" not in status:
        name = BackupName(context.now, new_id())
        status |= {"id": name.id, "backupName": str(name), "startedAt": rfc3339(context.now)}
    if "restorePoint" not in status:
        status["clusterSpec"] = spec_to_restore(context.cluster_object, listed)

    member_backups = {member: await env.kube.get("Backup", context.namespace, name) for member, name in listed.items()}
    parts = {member: part_of(member_backups[member], name) for member, name in listed.items()}
    emptied_shards = [m["name"] for m in current if sharded and m["state"] == "Leaving" and m.get("buckets") == 0]
    for shard in emptied_shards:
        if shard in parts and parts[shard].phase is Phase.FAILED:  # its deletion has interrupted its backup
            parts[shard] = Part(listed[shard], Phase.PENDING, "its shard is being removed.")

    verdict = combine("Backup", list(parts.values()), needs_all=sharded)
    included = [member for member in listed if verdict is not None or parts[member].phase is Phase.COMPLETE]
    status["members"] = [{"name": member, "backup": listed[member]} for member in included]
    if verdict is None:
        status |= _totals([(member_backups[member] or {})["status"] for member in included])
    return verdict


async def _create_member_backups(
    backup: Object, status: Object, current: Sequence[Mapping[str, Any]], env: Env, *, sharded: bool
) -> dict[str, str]:
    """Create the missing Backups of the current members. Return the names of all parts, by member."""
    listed = {entry["name"]: entry["backup"] for entry in status.get("members") or ()}
    if sharded and "restorePoint" not in status:  # shards may have joined or left since the Backup began
        listed = {member["name"]: listed[member["name"]] for member in current if member["name"] in listed}
        missing = [member for member in current if member["name"] not in listed]
    elif listed:
        return listed
    else:
        missing = [member for member in current if member["state"] == "Active" and "primary" in member]

    for member in missing:
        manifest = _member_backup(backup, member)
        await create_if_absent(env, manifest)
        listed[member["name"]] = manifest["metadata"]["name"]
    return listed


def _member_backup(backup: Object, member: Mapping[str, Any]) -> Object:
    """Build a member's Backup. A scheduled one is named as by the member's own schedule, so that it runs only once."""
    metadata = backup["metadata"]
    namespace = metadata["namespace"]
    inherited = (MIGRATION, INCREMENTAL_ONLY, SCHEDULED_FOR)
    annotations = {k: v for k, v in (metadata.get("annotations") or {}).items() if k in inherited}
    spec = {**backup["spec"], "cluster": member["cluster"], "method": "physical"}
    parent_schedule = labels_of(backup).get(SCHEDULE_LABEL)
    schedule = f"{parent_schedule}-{member['name']}" if parent_schedule else None
    scheduled = parse_time(annotations.get(SCHEDULED_FOR))
    if schedule and scheduled:
        return backup_resource(namespace, run_name(schedule, scheduled), spec, annotations, schedule)
    part = backup_resource(namespace, child_name(metadata["name"], member["name"]), spec, annotations, schedule)
    part["metadata"]["ownerReferences"] = owner_references(backup, controller=False)
    return part


def _totals(statuses: list[Object]) -> Object:
    sums = {key: sum(status.get(key, 0) for status in statuses) for key in ("sizeBytes", "storedBytes")}
    shared = ("encrypted", "keyId", "keySecret", "postgresVersion")
    return sums | {key: statuses[0][key] for key in shared if key in statuses[0]}


async def _record(backup: Object, status: Object, verdict: Verdict | None, env: Env) -> None:
    phase = Phase.RUNNING if "backupName" in status else Phase.PENDING
    if verdict is None:
        part_names = ", ".join(entry["backup"] for entry in status["members"])
        phase = Phase.COMPLETE
        verdict = Verdict.ready("Complete", f"The members' Backups are {part_names}.")
    elif verdict.readiness is Readiness.STALLED:
        phase = Phase.FAILED
    status |= one_shot_status(backup, phase, verdict, env.now())
    if status != status_of(backup):
        await apply_status(env, backup, status)
    if phase is Phase.RUNNING and status_of(backup).get("phase") != phase:
        await record_backup_start(env, backup)
    if phase.over:
        event = replace(verdict, reason="BackupComplete") if phase is Phase.COMPLETE else verdict
        await record_verdict(env, backup, event)
        if schedule := labels_of(backup).get(SCHEDULE_LABEL):
            env.enqueue("BackupSchedule", backup["metadata"]["namespace"], schedule)


async def _delete_orphaned_parts(context: BackupContext, env: Env) -> None:
    """Delete the unfinished Backups of members that have left. They would wait for their cluster."""
    if not (current := {member["cluster"] for member in members(context.cluster_object or {})}):
        return

    def orphan(backup: Object) -> Object | None:
        cluster = backup["spec"]["cluster"]
        metadata = backup["metadata"]
        is_part = (metadata.get("labels") or {}).get(names.BACKUP_OF_LABEL) == cluster
        has_left = cluster not in current and re.fullmatch(rf"{re.escape(context.name)}-[sw]\d+", cluster)
        return backup if is_part and has_left and not is_finished(backup) else None

    for part in await env.kube.list("Backup", context.namespace, keep=orphan):
        if await env.kube.get("DatabaseCluster", context.namespace, part["spec"]["cluster"]) is None:
            await env.kube.delete("Backup", context.namespace, part["metadata"]["name"], uid=part["metadata"]["uid"])


async def _pin_members_backups(context: BackupContext, env: Env) -> None:
    """Keep the parts of the newest complete Backup, and of those that are pinned, unfinished or being restored.

    Each member applies retention by itself. While one member's backups fail, the others would otherwise delete their
    parts of the last backup that can be restored.
    """
    complete = [b for b in context.backups if status_of(b).get("phase") == Phase.COMPLETE]
    pinned_or_read = [b for b in complete if is_pinned(b) or b["status"]["id"] in context.read]
    protected = [*complete[-1:], *context.open, *pinned_or_read]
    needed = {entry["backup"] for backup in protected for entry in status_of(backup).get("members") or ()}
    pinned_parts = await env.kube.list("Backup", context.namespace, {PINNED_FOR: context.name})
    pinned = {part["metadata"]["name"] for part in pinned_parts}
    for name in sorted(needed - pinned):
        member_backup = await env.kube.get("Backup", context.namespace, name)
        if member_backup is not None and not is_pinned(member_backup):
            labels = {PINNED_LABEL: "true", PINNED_FOR: context.name}
            await env.kube.patch("Backup", context.namespace, name, {"metadata": {"labels": labels}})
    for name in sorted(pinned - needed):
        unpin = {"metadata": {"labels": {PINNED_LABEL: None, PINNED_FOR: None}}}
        await env.kube.patch("Backup", context.namespace, name, unpin)
