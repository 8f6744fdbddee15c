"""Restore one lost shard to the end of its archive, while the other members keep their data.

The Restore checks the archive and asks for consent. It then deletes the shard's DatabaseCluster and Lease, and has the
parent create it again as the target of an ordinary Restore. It never deletes a volume that has held live data.
"""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass
from datetime import datetime, timedelta

import asyncpg

from matriarch.api.backup.spec import RestorePoint
from matriarch.api.restore import Restore
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.backup.context import creation_time, gather
from matriarch.controller.cluster.claims import delete_claim
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import create_if_absent
from matriarch.controller.restore.physical import read_hold
from matriarch.controller.topology.access import read_members
from matriarch.controller.topology.backups import child_name, part_of
from matriarch.controller.topology.journal import read_journal
from matriarch.controller.topology.recovery.locate import locate, member_restore, parent_store
from matriarch.controller.topology.recovery.lost_members import REPLACING
from matriarch.decide.objects import condition_of, is_owned_by
from matriarch.decide.topology.backup import combine
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.jobs.locate_spec import LocateTask, MemberPosition
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.members import members as listed_members
from matriarch.topology import restore_points
from matriarch.topology.engine import load_engine

WAIT_LIMIT = timedelta(hours=1)
"""For each of the two waits: before the shard's own Restore, and after it."""
_WHOLE = "Restore the whole cluster into a new one, with recoveryTarget.to: latest."


@dataclass(frozen=True, slots=True)
class Shard:
    parent: Object
    name: str  # such as s2
    resource: Object | None

    @property
    def namespace(self) -> str:
        return str(self.parent["metadata"]["namespace"])

    @property
    def parent_name(self) -> str:
        return str(self.parent["metadata"]["name"])

    @property
    def cluster(self) -> str:
        return f"{self.parent_name}-{self.name}"


async def find_shard(restore: Restore, env: Env) -> Shard | None:
    """Return the shard that the Restore targets. Its DatabaseCluster may be gone."""
    namespace = restore.metadata.namespace
    cluster = restore.spec.target.cluster
    match = re.fullmatch(r"(.+)-(s\d+)", cluster)
    parent = await env.kube.get("DatabaseCluster", namespace, match[1]) if match else None
    if match is None or parent is None or all(member["cluster"] != cluster for member in listed_members(parent)):
        return None
    return Shard(parent, match[2], await env.kube.get("DatabaseCluster", namespace, cluster))


async def advance(resource: Object, restore: Restore, shard: Shard, backup: Object | None, env: Env) -> Verdict:
    """Take the next step. Raises Refused."""
    child = await env.kube.get("Restore", shard.namespace, child_name(restore.metadata.name, shard.name))
    if child is not None and not is_owned_by(child, restore.metadata.uid):
        raise Refused(f"Restore {child['metadata']['name']} exists: give this one another name.", reason="NameTaken")
    if child is not None and (verdict := combine("Restore", [part_of(child, child["metadata"]["name"])])):
        return verdict
    try:
        verdict = await (
            _prepare(resource, restore, shard, backup, env) if child is None else _rejoin(shard, child, env)
        )
    except (Unavailable, asyncpg.PostgresError, TimeoutError) as error:
        verdict = Verdict.working("MemberUnreachable", safe_error_text(error) or "A member is slow.")
    since = datetime.fromisoformat(child["status"]["finishedAt"]) if child else creation_time(resource)
    if verdict.readiness is Readiness.WORKING and env.now() - since > WAIT_LIMIT:
        raise Refused(f"The Restore gave up after an hour. {verdict.message}", reason=verdict.reason)
    return verdict


async def _prepare(resource: Object, restore: Restore, shard: Shard, backup: Object | None, env: Env) -> Verdict:
    in_place = restore.spec.in_place
    assert in_place is not None
    if resource["spec"].get("recoveryTarget") not in (None, {"to": "latest"}) or in_place.application_selector:
        message = "A shard is restored only to the end of its archive: remove recoveryTarget and applicationSelector."
        raise Refused(message, reason="UnsupportedByMode")
    if condition_of(shard.resource, "Available").get("status") == "True" or shard.parent["spec"].get("hibernate"):
        message = f"{shard.cluster} still has its data, and only a lost shard is restored alone. Nothing was changed."
        raise Refused(message, reason="UnsupportedByMode")
    source = await parent_store(restore, backup, env)
    if (source.namespace, source.parent) != (shard.namespace, shard.parent_name):
        raise Refused(f"The source must be a backup of {shard.parent_name}.", reason="UnsupportedByMode")
    located = await locate(resource, source, LocateTask(shard=await _last_position(shard, env)), env)
    if isinstance(located, Verdict):
        return located
    if not in_place.accept_data_loss:
        raise Refused(
            f"The archive of {shard.cluster} ends at {located.time}. Later commits on this shard are lost, while the "
            "other members keep theirs, also of the same transactions. Nothing was changed. To accept that, set "
            f"inPlace.acceptDataLoss (--accept-data-loss) in a new Restore. For a consistent state instead: {_WHOLE}",
            reason="DataLossNotAccepted",
        )
    await _claim(restore.metadata.name, shard, env)
    if waiting := await _remove_member(shard, env):
        return waiting
    part = source.source(located.sources[0])
    await create_if_absent(
        env, member_restore(resource, shard.parent_name, shard.name, part, {"to": "latest"}, source.live)
    )
    return Verdict.working("WaitingForMembers", f"Restoring {shard.cluster}.")


async def _last_position(shard: Shard, env: Env) -> MemberPosition:
    """Return what the shard's archive must reach. Raises Refused if it may lack a move or a migration.

    The newest restore point is in the archive, so the archive has every change of the layout before that point.
    """
    context = await gather(shard.namespace, shard.parent_name, env)
    stored = [shard.parent["status"].get("restorePoints", {}).get("latest")]
    stored += [backup.status.get("restorePoint") for backup in context.own if backup.is_good]
    point = max(map(RestorePoint.model_validate, filter(None, stored)), key=lambda p: p.created_at, default=None)
    position = next((p for p in (point.positions if point else None) or () if p.name == shard.name), None)
    layout = await restore_points.read_layout(await read_members(shard.parent, env))
    if point is None or position is None or point.layout != layout:
        raise Refused(
            f"No restore point of {shard.cluster} follows the last migration or move of buckets, so its archive may "
            f"not fit the other members. Nothing was changed. {_WHOLE}",
            reason="ShardArchiveOutdated",
        )
    system = (shard.resource or {}).get("status", {}).get("systemIdentifier") or position.system
    if system != position.system:  # it has been restored once since that point
        return MemberPosition(name=shard.name, system=system)
    return MemberPosition(**position.model_dump())


async def _claim(restore: str, shard: Shard, env: Env) -> None:
    """Have the parent leave the shard to this Restore."""
    journal = await read_journal(env, shard.namespace, shard.parent_name)
    if journal is None:
        raise Unavailable(f"{shard.parent_name} has no journal")
    if (other := journal.state.setdefault(REPLACING, {}).setdefault(shard.name, restore)) != restore:
        raise Refused(f"Restore {other} is restoring {shard.cluster} already.", reason="AnotherRestore")
    await journal.save()


async def _remove_member(shard: Shard, env: Env) -> Verdict | None:
    """Delete the shard's resource, which would replace deleted volumes by empty ones, and then its Lease."""
    namespace = shard.namespace
    name = shard.cluster
    lease = await env.kube.get("Lease", namespace, name)
    if shard.resource is not None:
        hold = await read_hold(env, namespace, name)
        is_unfilled = hold is not None and hold.restore is not None and not hold.lifted  # left by a failed Restore
        policy = (lease or {}).get("metadata", {}).get("annotations", {}).get(names.DELETION_POLICY)
        if shard.resource["spec"].get("deletionPolicy") == "Delete":
            await env.kube.patch("DatabaseCluster", namespace, name, {"spec": {"deletionPolicy": "Retain"}})
        elif policy != "Delete" or is_unfilled:
            await env.kube.delete("DatabaseCluster", namespace, name, uid=shard.resource["metadata"]["uid"])
        return Verdict.working("Stopping", f"Stopping {name}.")
    if claims := await env.kube.list("PersistentVolumeClaim", namespace, {names.CLUSTER_LABEL: name}):
        for metadata in (claim["metadata"] for claim in claims if "deletionTimestamp" in claim["metadata"]):
            await delete_claim(namespace, name, metadata["name"], metadata["uid"], env)  # finished Jobs hold it
        message = (
            f"{name} is stopped, and still has volumes. If their data is lost, run `kubectl delete pvc -n {namespace} "
            f"-l {names.CLUSTER_LABEL}={name}`. To start the shard on them again, delete this Restore."
        )
        return Verdict.working("TargetHasData", message)
    if lease is not None:
        await env.kube.delete("Lease", namespace, name, uid=lease["metadata"]["uid"])
    return None


async def _rejoin(shard: Shard, child: Object, env: Env) -> Verdict:
    members = await read_members(shard.parent, env)
    if repair := getattr(load_engine(members.topology.engine), "repair_restored_shard", None):
        with env.worker_slots.waiting():
            async with asyncio.timeout(45):
                await repair(members, shard.name)
    ready = condition_of(shard.parent, "Ready")
    unready = [member["name"] for member in listed_members(shard.parent) if not member["ready"]]
    if not unready and ready.get("reason") == "ShardMismatch":
        raise Refused(ready["message"], reason="ShardMismatch")
    if shard.name in unready or ready.get("reason") == "MemberUnreachable":
        return Verdict.working("ClusterNotReady", ready.get("message", ""))
    until = child["status"]["recovered"]["archivedUntil"]
    message = f"{shard.cluster} has the writes that were archived by {until}. Any later ones are lost."
    return Verdict.ready("Complete", message)
