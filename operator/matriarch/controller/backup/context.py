"""One cluster and everything that its backups and restores touch, read at one time."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from matriarch.api.backup.spec import Backup
from matriarch.api.backup.stores import BackupStore
from matriarch.api.cluster.defaults import ClusterDefaults, fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.quantities import quantity
from matriarch.controller.backup import auto_archive, encryption_key
from matriarch.controller.backup import store as backup_store
from matriarch.controller.backup.status import parse_time
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.decide.jobs import Phase
from matriarch.decide.restore.facts import BUSY
from matriarch.kube.client import Object
from matriarch.kube.cluster_backups import backups_of
from matriarch.kube.errors import Conflict, Forbidden, Invalid
from matriarch.repository import names, records
from matriarch.resources.job import labels

PINNED_LABEL = "matriarch.dev/pinned"
CHOOSES_WITHIN = timedelta(days=7)
"""As long as the slowest check may take. Retention waits for it, and not for ever for one that hangs."""
OF_CLUSTER = "ClusterBackups"
"""Kind of the queue's keys for all Backups of one cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupContext:
    """One cluster and everything that its backups touch, read at one time."""

    namespace: str
    name: str
    now: datetime
    cluster_object: Object | None
    cluster: DatabaseCluster | None
    defaults: ClusterDefaults | None
    backups: tuple[Object, ...]
    """Of this cluster, oldest first."""
    restores: tuple[Object, ...]
    """Into this cluster."""
    schedules: tuple[Object, ...]
    proven: tuple[str, ...]
    """ids of backups of this cluster that a Restore or a drill has brought back whole."""
    read: tuple[str, ...] = ()
    """ids of backups that Restores which are not over read, into whatever cluster; or names of their Backups."""
    choosing: str = ""
    """A Restore of which nobody knows yet which backup it reads."""

    @property
    def open(self) -> tuple[Object, ...]:
        """Backups that are not over, oldest first."""
        return tuple(b for b in self.backups if not over(b) and not b["metadata"].get("deletionTimestamp"))

    @property
    def own(self) -> tuple[Object, ...]:
        """Without those of a deleted cluster that had its name, unless it has gone on with that one's data, and without
        those of data that a physical Restore in place replaced."""
        identifier = self.cluster.status.system_identifier if self.cluster is not None else None
        made = parse_time(self.cluster.metadata.creation_timestamp) if self.cluster is not None else None
        folder = backup_store.folder(self.namespace, self.name, identifier) if identifier else None
        return tuple(b for b in self.backups if not _of_others(b.get("status") or {}, made, folder))

    @property
    def restoring(self) -> Object | None:
        """The Restore that is replacing or loading this cluster's data."""
        return next((r for r in self.restores if (r.get("status") or {}).get("phase") == Phase.RUNNING), None)

    @property
    def next_restore(self) -> Object | None:
        """The Restore that a new backup waits for: that one, or else the one that itself waits for a backup that is at
        work. It would wait for ever behind those that follow each other."""
        return self.restoring or next((r for r in self.restores if _waits_for_backup(r)), None)


async def gather(namespace: str, name: str, env: Env) -> BackupContext:
    """Read what one run needs; Jobs and Secrets are read for each Backup that asks for them."""
    now = env.now()
    found = await env.kube.get("DatabaseCluster", namespace, name)
    cluster = DatabaseCluster.model_validate(found) if found is not None else None
    ours = tuple(sorted(await backups_of(env.kube, namespace, name), key=order))
    restores = await env.kube.list("Restore", namespace)
    schedules = await env.kube.list("BackupSchedule", namespace)
    return BackupContext(
        namespace=namespace,
        name=name,
        now=now,
        cluster_object=found,
        cluster=cluster,
        defaults=auto_archive.for_backups(cluster, fill(name, cluster.spec)) if cluster is not None else None,
        backups=ours,
        restores=tuple(r for r in restores if r["spec"]["target"]["cluster"] == name),
        schedules=tuple(s for s in schedules if s["spec"]["cluster"] == name),
        proven=tuple(sorted(records.proven(ours, restores, schedules))),
        read=being_read(ours, restores),
        choosing=next((r["metadata"]["name"] for r in restores if is_choosing(r, now)), ""),
    )


def _of_others(status: Mapping[str, Any], made: datetime | None, folder: str | None) -> bool:
    """Whether a Backup lies in the folder of other data, and ended before the cluster was made, or says itself that it
    is of another database system."""
    ended, system = parse_time(status.get("finishedAt")), status.get("systemIdentifier")
    if status.get("folder") == folder:
        return False
    replaced = folder is not None and system is not None and not folder.endswith(f"-{system}")
    return replaced or (ended is not None and made is not None and ended < made)


def is_pinned(backup: Object) -> bool:
    """Somebody wants it to stay: its data in the store, and so its record."""
    return (backup["metadata"].get("labels") or {}).get(PINNED_LABEL) == "true"


def being_read(backups: Iterable[Object], restores: Iterable[Object]) -> tuple[str, ...]:
    """ids of the backups that unfinished Restores need. One that has not looked at its backup yet only names a record,
    and may wait for long before it does."""
    by_record = {b["metadata"]["name"]: (b.get("status") or {}).get("id") for b in backups}
    found = set()
    for restore in restores:
        if over(restore):
            continue
        if chosen := names.parse((restore.get("status") or {}).get("backupName") or ""):
            found.add(chosen.id)
        elif record := restore["spec"]["source"].get("backup"):
            found.add(by_record.get(record["name"]) or "")
        else:
            found.add(_named(restore))
    return tuple(sorted(found - {""}))


def _waits_for_backup(restore: Object) -> bool:
    status = restore.get("status") or {}
    said = (c.get("reason") for c in status.get("conditions") or () if c.get("type") == "Ready")
    return status.get("phase") == Phase.PENDING and BUSY in said


def is_choosing(restore: Object, now: datetime) -> bool:
    """Whether it reads a backup that only its check can name, and may be at that."""
    known = (restore.get("status") or {}).get("backupName") or restore["spec"]["source"].get("backup")
    return not over(restore) and not known and not _named(restore) and now - created(restore) < CHOOSES_WITHIN


def _named(restore: Object) -> str:
    """The id that a person gave, or a Backup's name; empty for what may mean another one tomorrow."""
    wanted = (restore["spec"]["source"].get("store") or {}).get("backupId") or ""
    if exact := names.parse(wanted):
        return exact.id
    return "" if wanted == "latest" or names.is_short(wanted) else wanted


def cluster_place(around: BackupContext, wanted: str | None) -> StoreLocation | None:
    """The store of this name, or the first, as the cluster's spec has it now."""
    cluster, defaults = around.cluster, around.defaults
    if cluster is None or defaults is None or cluster.spec.backup is None:
        return None
    stores: Iterable[BackupStore] = cluster.spec.backup.stores
    store = next((s for s in stores if wanted in (None, s.name)), None)
    if store is None:
        return None
    identifier = cluster.status.system_identifier
    return StoreLocation(
        store=store,
        folder=backup_store.folder(around.namespace, around.name, identifier) if identifier else "",
        key=defaults.backup_keys[store.name],
        cluster=around.name,
    )


def beside_archive(around: BackupContext, place: StoreLocation | None) -> bool:
    """Whether this is where the cluster archives WAL now: a restore reads one store, and a cluster whose files were
    replaced goes on in another folder."""
    wanted = around.defaults.wal_archive if around.defaults is not None else None
    archive = cluster_place(around, wanted.name) if wanted is not None else None
    if place is None or archive is None or not archive.folder:
        return False
    return backup_store.address(archive) == backup_store.address(place)


def is_base(around: BackupContext, backup: Object) -> bool:
    """Whether the WAL that the cluster archives now can be replayed onto this complete Backup."""
    place = backup_store.place_of(Backup.model_validate(backup))
    return backup["spec"].get("method") == "physical" and beside_archive(around, place)


async def prepare(env: Env, around: BackupContext, place: StoreLocation) -> None:
    """Make what is the operator's to make: the key, and the claim of a local store, which also grows."""
    await encryption_key.ensure(env.kube, around.namespace, around.name, place, around.backups)
    wanted = backup_store.wanted_claim(place, around.namespace, labels(around.name, "store"))
    if wanted is None:
        return
    there = await env.kube.get(wanted["kind"], around.namespace, wanted["metadata"]["name"])
    if there is not None:
        await encryption_key.keep(env.kube, there, wanted["metadata"]["labels"])
        await _grow(env, around, there, wanted)
        return
    try:
        await env.kube.create(wanted)
    except Conflict as e:
        if not e.exists:
            raise
    except (Forbidden, Invalid) as e:  # a quota or a policy: whoever needs it says that it is missing
        if around.cluster_object is not None:
            told = f"The volume {wanted['metadata']['name']} of a store for backups can't be made: {e}"
            await env.recorder.record(around.cluster_object, "StoreNotMade", told, kind="Warning")


async def _grow(env: Env, around: BackupContext, there: Object, wanted: Object) -> None:
    """Ask for a larger volume when the spec does. Kubernetes makes none smaller, and resizes only those in use."""
    name, size = wanted["metadata"]["name"], wanted["spec"]["resources"]["requests"]["storage"]
    ours = there["metadata"].get("labels", {}).items() >= wanted["metadata"]["labels"].items()
    bound = (there.get("status") or {}).get("phase") == "Bound"
    if not ours or not bound or quantity(size) <= quantity(there["spec"]["resources"]["requests"]["storage"]):
        return
    merge = {"spec": {"resources": {"requests": {"storage": size}}}}
    try:
        await env.kube.patch("PersistentVolumeClaim", around.namespace, name, merge)
    except (Forbidden, Invalid) as e:  # its class can't: backups go on with the room there is
        if around.cluster_object is not None:
            told = f"The volume {name} of a store for backups can't grow to {size}: {e}"
            await env.recorder.record(around.cluster_object, "StoreNotGrown", told, kind="Warning")


def over(backup: Object) -> bool:
    """A Backup or Restore that never changes again."""
    phase = (backup.get("status") or {}).get("phase")
    return phase in (Phase.COMPLETE, Phase.FAILED)


def created(backup: Object) -> datetime:
    """When the object was made."""
    time = parse_time(backup["metadata"]["creationTimestamp"])
    assert time is not None
    return time


def order(backup: Object) -> tuple[datetime, str]:
    """The queue's order: by creation."""
    return created(backup), backup["metadata"]["name"]
