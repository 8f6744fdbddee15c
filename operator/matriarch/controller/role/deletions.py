"""Remember which roles were deleted or retained, for restores of older data. See `decide/role/deleted.py`.

The record is the ConfigMap `<cluster>-deleted-roles`. It has no owner, because a cluster may be deleted and rebuilt.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from matriarch.api.role import DatabaseRole
from matriarch.common.digests import short_digest
from matriarch.controller.env import Env
from matriarch.decide.objects import parse_time
from matriarch.decide.role.deleted import DeletedRoles
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, NotFound
from matriarch.resources.role_secret import ROLE_OF

_MAX_ENTRIES = 1000  # A ConfigMap is limited to 1 MiB, and a Job's variable to 128 KiB.


class _Entry(NamedTuple):
    time: datetime
    key: str
    role: str
    policy: str


def record_name(cluster: str) -> str:
    return f"{cluster}-deleted-roles"


async def record_policy(env: Env, role: DatabaseRole) -> None:
    """Record the resource's policy as the role's last. Call this before its finalizer is removed."""
    namespace = role.metadata.namespace
    name = record_name(role.spec.cluster)
    key = short_digest(role.spec.name, length=16)  # A role's name may have any character.
    entry = {"role": role.spec.name, "policy": role.spec.deletion_policy or "Retain", "time": env.now().isoformat()}
    data: dict[str, str | None] = {key: json.dumps(entry)}
    if (record := await env.kube.get("ConfigMap", namespace, name)) is not None:
        newest_first = sorted(_entries(record), reverse=True)
        forgotten = dict.fromkeys(old.key for old in newest_first[_MAX_ENTRIES - 1 :])
        await env.kube.patch("ConfigMap", namespace, name, {"data": forgotten | data})
        return
    metadata = {"name": name, "namespace": namespace, "labels": {ROLE_OF: role.spec.cluster}}
    # A terminating namespace or a quota must not block the deletion. The role's mark then has to do.
    with contextlib.suppress(Forbidden):
        await env.kube.create({"kind": "ConfigMap", "metadata": metadata, "data": data})


async def read_deleted(env: Env, namespace: str, clusters: Collection[str], since: datetime) -> DeletedRoles:
    """Return what is known about the roles of these clusters. Deletions before `since` are left out."""
    dropped: dict[str, datetime] = {}
    kept = set()
    # The resources are read first, so that one whose deletion ends meanwhile is found in the record.
    for role in await _resources(env, namespace, clusters):
        deleted_at = parse_time(role.metadata.deletion_timestamp)
        if deleted_at is None or role.spec.deletion_policy != "Delete":
            kept.add(role.spec.name)
        elif role.status.managed and deleted_at >= since:
            dropped[role.spec.name] = datetime.max.replace(tzinfo=UTC)  # It is still to be dropped.
    for name in kept:
        dropped.pop(name, None)  # Another resource claims the role too, so it stays.

    for cluster in clusters:
        for entry in _entries(await env.kube.get("ConfigMap", namespace, record_name(cluster)) or {}):
            if entry.policy == "Delete" and entry.time >= since:
                dropped[entry.role] = max(entry.time, dropped.get(entry.role, entry.time))
            elif entry.policy != "Delete" and entry.role not in dropped:
                kept.add(entry.role)
    return DeletedRoles(dropped, frozenset(kept))


async def _resources(env: Env, namespace: str, clusters: Collection[str]) -> list[DatabaseRole]:
    try:
        resources = await env.kube.list("DatabaseRole", namespace)
    except NotFound:  # the CRD was removed
        return []
    return [DatabaseRole.model_validate(found) for found in resources if found["spec"]["cluster"] in clusters]


def _entries(record: Object) -> Iterator[_Entry]:
    for key, text in (record.get("data") or {}).items():
        with contextlib.suppress(ValueError, KeyError, TypeError):  # An edited entry must not block a restore.
            entry = json.loads(text)
            time = datetime.fromisoformat(entry["time"]).astimezone(UTC)
            yield _Entry(time, key, str(entry["role"]), entry["policy"])
