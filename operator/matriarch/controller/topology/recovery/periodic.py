"""Keep the store ready for a Restore of the whole cluster, and report that in `status.restorePoints`.

A sharded cluster gets a restore point every minute while it is written. A multi-primary cluster needs none, and only
records its spec and its active writers when they change. Both have their own queue key and field manager.
"""

from __future__ import annotations

import asyncio
import secrets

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
from matriarch.decide.backup.outcome import is_good_backup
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
POLL = 8.0  # seconds
WHILE_PENDING = 2.0  # the same while a point waits to be archived
STEP_LIMIT = 45.0


def wake(env: Env, cluster: Object) -> None:
    env.queue.add_after(Key(KIND, cluster["metadata"]["namespace"], cluster["metadata"]["name"]), POLL)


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
    holders = {m["name"]: statuses.get(m["cluster"], {}) for m in listed_members(cluster) if m["state"] != "Joining"}
    before = cluster["status"].get("restorePoints") or {}
    state = dict(before)
    try:
        with env.worker_slots.waiting():
            async with asyncio.timeout(STEP_LIMIT):
                advance = _advance_points if COORDINATOR in holders else _record_writers
                await advance(cluster, holders, state, env)
    except (points.PointLostError, Refused) as error:
        state |= {"pending": None, "digest": None, "message": str(error)}
    except (Unavailable, asyncpg.PostgresError, TimeoutError) as error:
        cause = safe_error_text(error) or "A member did not respond"
        state["message"] = cause[:_MAX_ERROR_LENGTH].rstrip(".") + "."
    state = without_none(state)
    if state != before:
        await apply_status(env, cluster, {"restorePoints": state}, manager=MANAGER, if_same="uid")
        if state.get("coveredUntil") != before.get("coveredUntil"):
            env.enqueue(OF_CLUSTER, key.namespace, key.name)  # for ObjectivesMet
    return WHILE_PENDING if "pending" in state else POLL


async def _advance_points(cluster: Object, holders: dict[str, Object], state: Object, env: Env) -> None:
    """Take the next step, and note it in `state`. `holders` has the status of each member that can hold data."""
    known = RestorePointsStatus.model_validate(state)
    now = env.now()
    members = points.only(await read_members(cluster, env), holders)
    if known.pending is not None:
        state["message"] = await points.awaited_segment(members, known.pending)
        if state["message"] is None:
            await points.record(cluster, known.pending, env)
            state |= {"latest": state.pop("pending"), "coveredUntil": known.checked_at}
        return
    checked = parse_time(known.checked_at)
    if checked is not None and abs(now - checked) < POINT_INTERVAL and not await _has_new_layout(members, known):
        return
    if waiting := await _without_base_backup(cluster, holders, known, env):
        state["message"] = f"Member {waiting} needs a physical backup beside its WAL archive."
        return
    activity = await restore_points.read_activity(members)
    layout = await restore_points.read_layout(members)
    digest = _digest(activity, layout, spec_to_restore(cluster, holders))
    if digest == known.digest:
        covered = now - restore_points.STATISTICS_DELAY
        state |= {"checkedAt": rfc3339(now), "coveredUntil": rfc3339(covered), "message": None}
    elif await journal.acquire(env, cluster["metadata"]["namespace"], cluster["metadata"]["name"], OPERATION):
        state["checkedAt"] = rfc3339(now)  # an attempt delays writes, so a failed one is not repeated at once
        point = await points.create(cluster, members, _new_name(env), OPERATION, env)
        state |= {"pending": point.model_dump(by_alias=True), "digest": digest, "message": None}
    else:
        state["message"] = "Waiting for the operation in progress to end."


async def _has_new_layout(members: Members, known: RestorePointsStatus) -> bool:
    """After a move or a migration, no shard can be restored alone until there is a new point."""
    checked = parse_time(known.checked_at)
    covered = parse_time(known.covered_until)
    if not (known.latest and checked and covered) or checked - covered > restore_points.STATISTICS_DELAY:
        return False  # the last attempt failed
    return await restore_points.read_layout(members) != known.latest.layout


async def _without_base_backup(
    cluster: Object, holders: dict[str, Object], known: RestorePointsStatus, env: Env
) -> str | None:
    """Return a member that could not be recovered to a new point. `backup/base_backup.py` backs it up."""
    positions = known.latest.positions if known.latest else None
    covered = {position.system for position in positions or ()}
    for member, status in holders.items():
        if status.get("systemIdentifier") not in covered:
            context = await gather(cluster["metadata"]["namespace"], f"{cluster['metadata']['name']}-{member}", env)
            if not any(is_good_backup(backup) and is_base(context, backup) for backup in context.own):
                env.enqueue(OF_CLUSTER, context.namespace, context.name)
                return member
    return None


async def _record_writers(cluster: Object, holders: dict[str, Object], state: Object, env: Env) -> None:
    """Write the record to the folder of every writer that archives. A writer that returns changes the digest."""
    active = [m["name"] for m in listed_members(cluster) if (m["role"], m["state"]) == ("writer", "Active")]
    systems = {name: system for name in active if (system := holders[name].get("systemIdentifier"))}
    stores = {name: holders[name]["walArchive"].get("store") for name in systems if _is_archiving(holders[name])}
    spec = spec_to_restore(cluster, systems)
    if (digest := _digest(systems, stores, spec)) != state.get("digest"):
        positions = tuple(MemberPosition(name=name, system=system) for name, system in systems.items())
        record = PointRecord(name=_new_name(env), created=points.exact_time(env), members=positions, spec=spec)
        for name in stores:
            await points.store_record(cluster, name, record, env)
    state |= {"digest": digest, "message": None}


def _is_archiving(status: Object) -> bool:
    met = {condition["type"] for condition in status.get("conditions") or () if condition["status"] == "True"}
    return "walArchive" in status and "Available" in met and "ArchivingWal" in met


def _new_name(env: Env) -> str:
    """Recovery stops at the first point of a name, so no attempt may reuse one."""
    return f"point-{env.now():%Y%m%d%H%M%S}-{secrets.token_hex(3)}"


def _digest(*parts: object) -> str:
    return short_digest(repr(parts))
