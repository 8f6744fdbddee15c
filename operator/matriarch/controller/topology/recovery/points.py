"""The three steps of a restore point: create it, wait for the members' archives, and record it in the store.

Backups and the periodic restore points both use them. The controller has no access to stores, and a Job every minute
would be expensive, so the coordinator's WAL archiver writes the record.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace

import msgspec

from matriarch.api.backup.spec import RestorePoint
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.env import Env
from matriarch.controller.restore.recovery_target import primary_agent
from matriarch.controller.topology import journal
from matriarch.decide.topology.backup import is_archived, spec_to_restore
from matriarch.decide.topology.members import COORDINATOR
from matriarch.jobs.locate_spec import MemberPosition, PointRecord, pack
from matriarch.kube.client import Object
from matriarch.kube.errors import Conflict
from matriarch.resources.topology import member_cluster
from matriarch.topology import restore_points
from matriarch.topology.engine import Members, Operation

RELEASE_ATTEMPTS = 10


class PointLostError(Exception):
    """A member failed over or left before the point was recorded, so another point is needed."""


def only(members: Members, names: Collection[str]) -> Members:
    chosen = tuple(member for member in members.topology.members if member.name in names)
    return replace(members, topology=replace(members.topology, members=chosen))


async def create(cluster: Object, members: Members, name: str, operation: Operation, env: Env) -> RestorePoint:
    """Create a point under `operation`, which the caller has acquired, and release that. Raises Unavailable."""
    try:
        created = await restore_points.create_point(members, name)
    finally:
        for _ in range(RELEASE_ATTEMPTS):
            with suppress(Conflict):  # the parent's reconcile saves the journal too
                await journal.release(env, cluster["metadata"]["namespace"], cluster["metadata"]["name"], operation)
                break
    return RestorePoint.model_validate({"name": name, "createdAt": exact_time(env), **msgspec.to_builtins(created)})


def exact_time(env: Env) -> str:
    """A time in whole seconds could lie before a commit that the point includes."""
    return f"{env.now():%Y-%m-%dT%H:%M:%S.%f}Z"


async def awaited_segment(members: Members, point: RestorePoint) -> str | None:
    """Return what is not archived yet, or None. Raises PointLostError, or Refused if a member does not archive."""
    rows = await restore_points.read_archivers(only(members, point.segments))
    systems = {position.name: position.system for position in point.positions or ()}
    for name, segment in point.segments.items():
        row = rows.get(name)
        if row is None or row["segment"][:8] != segment[:8] or systems.get(name) not in (None, row["system"]):
            raise PointLostError(f"Member {name} changed its primary; retrying.")
        if not row["archives"]:
            message = f"Member {name} does not archive WAL: see its condition ArchivingWal."
            raise Refused(message, reason="RestorePointFailed")
        if not is_archived(segment, row["last_archived_wal"]):
            return f"Member {name} has yet to archive {segment}."
    return None


async def record(cluster: Object, point: RestorePoint, env: Env) -> None:
    """Raises Unavailable."""
    positions = tuple(MemberPosition(**position.model_dump()) for position in point.positions or ())
    spec = spec_to_restore(cluster, point.segments)
    stored = PointRecord(name=point.name, created=point.created_at, members=positions, spec=spec)
    await store_record(cluster, COORDINATOR, stored, env)


async def store_record(cluster: Object, member: str, stored: PointRecord, env: Env) -> None:
    """Write the record to the member's folder. Raises Unavailable."""
    name = member_cluster(cluster["metadata"]["name"], member)
    try:
        agent = await primary_agent(env, cluster["metadata"]["namespace"], name)
        await env.agents.store_record(*agent, pack(json.dumps(msgspec.to_builtins(stored))))
    except (Refused, Unavailable) as error:
        raise Unavailable(f"{name} cannot write the record: {error}") from error
