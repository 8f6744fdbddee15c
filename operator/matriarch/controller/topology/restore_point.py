"""Create the common restore point of a sharded cluster's Backup, and wait until every member has archived it."""

from __future__ import annotations

from datetime import datetime, timedelta

import asyncpg

from matriarch.api.backup.spec import RestorePoint
from matriarch.api.cluster.defaults import wal_archive
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.backup.context import BackupContext, creation_time
from matriarch.controller.env import Env
from matriarch.controller.topology import journal
from matriarch.controller.topology.access import read_members
from matriarch.controller.topology.recovery import points
from matriarch.controller.writes import apply_status
from matriarch.decide.objects import parse_time
from matriarch.decide.topology.backup import restore_point_name
from matriarch.decide.topology.members import COORDINATOR
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.resources.members import members as listed_members
from matriarch.topology.engine import Members, Operation

MAX_ATTEMPTS = 20
ARCHIVE_TIMEOUT = timedelta(minutes=30)
RECORD_TIMEOUT = timedelta(minutes=1)  # the Backup is usable without the record
READY_TIMEOUT = timedelta(hours=24)


def archive_store(context: BackupContext) -> str | None:
    archive = wal_archive(context.cluster.spec) if context.cluster is not None else None
    return archive.name if archive is not None else None


async def advance(backup: Object, status: Object, context: BackupContext, env: Env) -> Verdict | None:
    """Do the next step, and note it in `status`. Return None once the restore point is safe in the archives."""
    assert context.cluster_object is not None
    try:
        members = await read_members(context.cluster_object, env)
        with env.worker_slots.waiting():
            if "restorePoint" in status:
                verdict = await _confirm(status, members, context.cluster_object, env)
            else:
                verdict = await _create(backup, status, members, context.cluster_object, env)
    except (Unavailable, asyncpg.PostgresError) as error:
        cause = getattr(error, "message", None) or str(error)
        verdict = Verdict.working("RestorePointPending", f"Cannot confirm the restore point yet: {cause}.")
    created = parse_time(status.get("restorePoint", {}).get("createdAt"))
    deadline = created + ARCHIVE_TIMEOUT if created else creation_time(backup) + READY_TIMEOUT
    if verdict is not None and (context.now > deadline or status.get("attempt", 0) >= MAX_ATTEMPTS):
        return Verdict.stalled("RestorePointFailed", f"The Backup gave up. {verdict.message}")
    return verdict


async def _create(backup: Object, status: Object, members: Members, cluster: Object, env: Env) -> Verdict:
    metadata = backup["metadata"]
    expected = {entry["name"] for entry in status["members"]}
    running = {member["name"] for member in listed_members(cluster) if "primary" in member}
    operation = Operation("backup", f"Backup/{metadata['name']}")
    place = (env, metadata["namespace"], cluster["metadata"]["name"], operation)
    if not (COORDINATOR in expected and expected <= running and await journal.acquire(*place)):
        return _pending("Waiting until all members have a primary, and no other operation runs.")
    # Recorded first: recovery stops at the first point of a name, so an interrupted attempt must not be repeated.
    status["attempt"] = status.get("attempt", 0) + 1
    await apply_status(env, backup, status)
    name = restore_point_name(metadata["name"], status["attempt"])
    point = await points.create(cluster, points.only(members, expected), name, operation, env)
    status["restorePoint"] = point.model_dump(by_alias=True)
    return _pending("Waiting for the members to archive the restore point.")


async def _confirm(status: Object, members: Members, cluster: Object, env: Env) -> Verdict | None:
    """Remove the restore point from `status` if a member failed over or left, so that a new one is created."""
    point = RestorePoint.model_validate(status["restorePoint"])
    try:
        if waiting := await points.awaited_segment(members, point):
            return _pending(waiting)
    except points.PointLostError as error:
        del status["restorePoint"]
        return _pending(str(error))
    except Refused as error:
        return Verdict.stalled(error.reason, f"{error} Then create a new Backup.")
    try:
        if point.positions:  # release 0.3 did not note them
            await points.record(cluster, point, env)
    except Unavailable as error:
        if env.now() - datetime.fromisoformat(point.created_at) < RECORD_TIMEOUT:
            raise
        status["warnings"] = [f"A Restore from the store alone needs target.overrides.replication: {error}"[:500]]
    return None


def _pending(message: str) -> Verdict:
    return Verdict.working("RestorePointPending", message)
