"""Keep the store ready for a Restore of the whole cluster, and report that in `status.restorePoints`.

A sharded cluster gets a restore point every minute while it is written. A multi-primary cluster needs none, and only
records its spec and its active writers when they change. Both have their own queue key and field manager.
"""

from __future__ import annotations

import asyncio
import secrets
from datetime import datetime

import asyncpg

from matriarch.api.cluster.restore_points import RestorePointsStatus
from matriarch.common.digests import short_digest
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.backup.context import OF_CLUSTER, gather, is_base
from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.topology import journal
from matriarch.controller.topology.access import read_members
from matriarch.controller.topology.recovery import points
from matriarch.controller.writes import apply_status
from matriarch.decide.objects import parse_time, rfc3339, status_of, without_none
from matriarch.decide.topology.backup import POINT_INTERVAL, spec_to_restore
from matriarch.decide.topology.members import COORDINATOR
from matriarch.jobs.locate_spec import MemberPosition, PointRecord
from matriarch.kube.client import Object
from matriarch.resources.members import PARENT_LABEL
from matriarch.resources.members import members as listed_members
from matriarch.topology import restore_points
from matriarch.topology.engine import Members, Operation

_MAX_ERROR_LENGTH = 900  # characters; the whole message must fit in a status field
KIND = "RestorePoints"  # the kind of a queue key; its name is the parent's
MANAGER = "matriarch-restore-points"
OPERATION = Operation("backup", "restore-point")
POLL_SECONDS = 8.0
PENDING_POLL_SECONDS = 2.0  # while a point waits to be archived
STEP_TIMEOUT_SECONDS = 45.0


def wake(env: Env, cluster: Object) -> None:
    env.queue.add_after(Key(KIND, cluster["metadata"]["namespace"], cluster["metadata"]["name"]), POLL_SECONDS)


@reconciles(KIND)
async def reconcile_restore_points(key: Key, env: Env) -> float | None:
    await journal.release(env, key.namespace, key.name, OPERATION)  # left by a controller that was killed
    cluster = await env.kube.get("DatabaseCluster", key.namespace, key.name)
    if cluster is None or not listed_members(cluster) or cluster["spec"].get("hibernate"):
        return None
    member_clusters = await env.kube.list("DatabaseCluster", key.namespace, {PARENT_LABEL: key.name})
    statuses = {member["metadata"]["name"]: status_of(member) for member in member_clusters}
    if not any("walArchive" in status for status in statuses.values()):
        return None

    # By member name, for the members that can hold data.
    member_statuses = {
        m["name"]: statuses.get(m["cluster"], {}) for m in listed_members(cluster) if m["state"] != "Joining"
    }
    is_sharded = COORDINATOR in member_statuses

    # A step edits `next_status` in place, so that its changes survive an exception. The keys are the fields of
    # RestorePointsStatus, and None removes a field.
    previous_status = cluster["status"].get("restorePoints") or {}
    next_status = dict(previous_status)
    try:
        with env.worker_slots.waiting():
            async with asyncio.timeout(STEP_TIMEOUT_SECONDS):
                if is_sharded:
                    await _advance_points(cluster, member_statuses, next_status, env)
                else:
                    await _record_writers(cluster, member_statuses, next_status, env)
    except (points.PointLostError, Refused) as error:
        next_status |= {"pending": None, "digest": None, "message": str(error)}
    except (Unavailable, asyncpg.PostgresError, TimeoutError) as error:
        cause = safe_error_text(error) or "A member did not respond"
        next_status["message"] = cause[:_MAX_ERROR_LENGTH].rstrip(".") + "."

    next_status = without_none(next_status)
    if next_status != previous_status:
        await apply_status(env, cluster, {"restorePoints": next_status}, manager=MANAGER, if_same="uid")
        if next_status.get("coveredUntil") != previous_status.get("coveredUntil"):
            env.enqueue(OF_CLUSTER, key.namespace, key.name)  # for ObjectivesMet
    return PENDING_POLL_SECONDS if "pending" in next_status else POLL_SECONDS


async def _advance_points(cluster: Object, member_statuses: dict[str, Object], next_status: Object, env: Env) -> None:
    """Take the first of these steps that applies, and note the result in `next_status`.

    1. Complete the pending point.
    2. Wait until the next point is due.
    3. Wait until every member has a base backup.
    4. If nothing has changed, extend the time that the latest point covers.
    5. Create a point, which is pending until all members have archived it.
    """
    previous = RestorePointsStatus.model_validate(next_status)
    now = env.now()
    members = points.only(await read_members(cluster, env), member_statuses)
    if previous.pending is not None:
        await _complete_pending_point(cluster, members, previous, next_status, env)
        return

    checked = parse_time(previous.checked_at)
    is_due = checked is None or abs(now - checked) >= POINT_INTERVAL  # abs, because the clock may have been set back
    if not is_due and not await _has_new_layout(members, previous):
        return

    if member := await _member_without_base_backup(cluster, member_statuses, previous, env):
        # That reconcile takes the backup (backup/base_backup.py).
        env.enqueue(OF_CLUSTER, cluster["metadata"]["namespace"], _member_cluster_name(cluster, member))
        next_status["message"] = f"Member {member} needs a physical backup beside its WAL archive."
        return

    activity = await restore_points.read_activity(members)
    layout = await restore_points.read_layout(members)
    digest = _digest(activity, layout, spec_to_restore(cluster, member_statuses))
    if digest == previous.digest:
        covered = now - restore_points.STATISTICS_DELAY
        next_status |= {"checkedAt": rfc3339(now), "coveredUntil": rfc3339(covered), "message": None}
    else:
        await _create_point(cluster, members, digest, now, next_status, env)


async def _complete_pending_point(
    cluster: Object, members: Members, previous: RestorePointsStatus, next_status: Object, env: Env
) -> None:
    """Record the pending point in the store and make it the latest, once all members have archived it."""
    assert previous.pending is not None
    waiting_for = await points.awaited_segment(members, previous.pending)
    next_status["message"] = waiting_for
    if waiting_for is None:
        await points.record(cluster, previous.pending, env)
        next_status["latest"] = next_status.pop("pending")
        next_status["coveredUntil"] = previous.checked_at


async def _create_point(
    cluster: Object, members: Members, digest: str, now: datetime, next_status: Object, env: Env
) -> None:
    if not await journal.acquire(env, cluster["metadata"]["namespace"], cluster["metadata"]["name"], OPERATION):
        next_status["message"] = "Waiting for the operation in progress to end."
        return
    next_status["checkedAt"] = rfc3339(now)  # an attempt delays writes, so a failed one is not repeated at once
    point = await points.create(cluster, members, _new_name(env), OPERATION, env)
    next_status |= {"pending": point.model_dump(by_alias=True), "digest": digest, "message": None}


async def _has_new_layout(members: Members, previous: RestorePointsStatus) -> bool:
    """After a move or a migration, no shard can be restored alone until there is a new point."""
    checked = parse_time(previous.checked_at)
    covered = parse_time(previous.covered_until)
    # Success leaves the two times at most STATISTICS_DELAY apart, while a failed attempt advances only `checked`. The
    # next attempt then waits for the full interval.
    if not (previous.latest and checked and covered) or checked - covered > restore_points.STATISTICS_DELAY:
        return False
    return await restore_points.read_layout(members) != previous.latest.layout


async def _member_without_base_backup(
    cluster: Object, member_statuses: dict[str, Object], previous: RestorePointsStatus, env: Env
) -> str | None:
    """Return a member that could not be recovered to a new point."""
    positions = previous.latest.positions if previous.latest else None
    covered = {position.system for position in positions or ()}
    for member, status in member_statuses.items():
        if status.get("systemIdentifier") not in covered:
            context = await gather(cluster["metadata"]["namespace"], _member_cluster_name(cluster, member), env)
            if not any(backup.is_good and is_base(context, backup) for backup in context.own):
                return member
    return None


def _member_cluster_name(cluster: Object, member: str) -> str:
    return f"{cluster['metadata']['name']}-{member}"


async def _record_writers(cluster: Object, member_statuses: dict[str, Object], next_status: Object, env: Env) -> None:
    """Write the record to the folder of every writer that archives. A writer that returns changes the digest."""
    active = [m["name"] for m in listed_members(cluster) if (m["role"], m["state"]) == ("writer", "Active")]
    systems = {name: system for name in active if (system := member_statuses[name].get("systemIdentifier"))}
    stores = {
        name: member_statuses[name]["walArchive"].get("store")
        for name in systems
        if _is_archiving(member_statuses[name])
    }
    spec = spec_to_restore(cluster, systems)
    if (digest := _digest(systems, stores, spec)) != next_status.get("digest"):
        positions = tuple(MemberPosition(name=name, system=system) for name, system in systems.items())
        record = PointRecord(name=_new_name(env), created=points.exact_time(env), members=positions, spec=spec)
        for name in stores:
            await points.store_record(cluster, name, record, env)
    next_status |= {"digest": digest, "message": None}


def _is_archiving(status: Object) -> bool:
    met = {condition["type"] for condition in status.get("conditions") or () if condition["status"] == "True"}
    return "walArchive" in status and "Available" in met and "ArchivingWal" in met


def _new_name(env: Env) -> str:
    """Recovery stops at the first point of a name, so no attempt may reuse one."""
    return f"point-{env.now():%Y%m%d%H%M%S}-{secrets.token_hex(3)}"


def _digest(*parts: object) -> str:
    return short_digest(repr(parts))
