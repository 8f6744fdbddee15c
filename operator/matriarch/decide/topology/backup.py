"""Decide the state of a Backup or Restore of a cluster with members from those of its members. Pure."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from matriarch.common.store_kinds import without_userinfo
from matriarch.decide.jobs import Phase
from matriarch.decide.topology.members import COORDINATOR
from matriarch.decide.verdict import Verdict

_MAX_MESSAGE_LENGTH = 4000  # characters; within the limit of a condition's message
POINT_INTERVAL = timedelta(seconds=45)
"""With polling and archiving, this leaves the newest restore point at most about a minute old."""

PHYSICAL_ONLY = (
    "A multi-primary or sharded cluster has only physical backups, because a dump of one member does not restore the "
    "cluster. Remove method and format, or name a member."
)


@dataclass(frozen=True, slots=True)
class Part:
    """One member's Backup or Restore."""

    name: str
    phase: Phase
    message: str = ""


def combine(kind: str, parts: Sequence[Part], *, needs_all: bool = True) -> Verdict | None:
    """Return why the whole is not complete, or None if it is. A Stalled verdict means that it has failed.

    Every shard is needed. Each writer has all the data, so one is enough.
    """
    failed = [part for part in parts if part.phase is Phase.FAILED]
    if failed and (needs_all or len(failed) == len(parts)):
        return Verdict.stalled(
            "MemberFailed", f"{kind} {failed[0].name} failed: {failed[0].message}"[:_MAX_MESSAGE_LENGTH]
        )
    if waiting := [part for part in parts if part.phase not in (Phase.COMPLETE, Phase.FAILED)]:
        done = f"{len(parts) - len(waiting)} of {len(parts)} members are done."
        message = f"{done} {kind} {waiting[0].name}: {waiting[0].message or 'not started yet.'}"
        return Verdict.working("WaitingForMembers", message[:_MAX_MESSAGE_LENGTH])
    return None


def restore_point_name(backup: str, attempt: int) -> str:
    """Return a name that can be derived from the members' backups, and that no earlier attempt has used."""
    return backup[:60] if attempt <= 1 else f"{backup[:60]}-{attempt}"


def is_archived(segment: str, last_archived: str | None) -> bool:
    """Return whether the archive has `segment`. `last_archived` can also name a history or backup label file."""
    last = last_archived or ""
    return len(last) >= len(segment) and last[:8] == segment[:8] and last[: len(segment)] >= segment


def spec_to_restore(cluster: Mapping[str, Any], members: Collection[str]) -> str:
    """Return the cluster's spec as JSON, with its engine, and with enough shards for these members."""
    spec = json.loads(json.dumps(cluster["spec"]), object_hook=_without_endpoint_keys)
    engine = cluster["status"]["topology"].get("engine")
    if COORDINATOR in members:
        shards = max((int(name[1:]) for name in members if name != COORDINATOR), default=1)
        sharded = {**spec["replication"].get("sharded", {}), "engine": engine, "shards": shards}
        spec = {**spec, "replication": {**spec["replication"], "sharded": sharded}}
    return json.dumps(spec, sort_keys=True)


def _without_endpoint_keys(part: dict[str, Any]) -> dict[str, Any]:
    is_bucket = "bucket" in part and "endpoint" in part
    return {**part, "endpoint": without_userinfo(part["endpoint"])} if is_bucket else part
