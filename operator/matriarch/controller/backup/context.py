"""A snapshot of one cluster together with its Backups, Restores and BackupSchedules."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from matriarch.api.backup.spec import Backup
from matriarch.api.backup.stores import BackupStore
from matriarch.api.cluster.defaults import ClusterDefaults, WalArchiveDefaults, fill, shipping_settings
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.cluster.topology import has_members
from matriarch.common.units import quantity
from matriarch.controller.backup import auto_archive, encryption_key
from matriarch.controller.backup import store as backup_store
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.bootstrap.state import is_searching
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import create_if_absent
from matriarch.controller.major_upgrade.data_version import with_reported_version
from matriarch.decide.backup import recovery_point
from matriarch.decide.backup.record import (
    BackupRecord,
    parse_backups,
    verified_backup_ids,
)
from matriarch.decide.backup.store_access import cluster_folder
from matriarch.decide.jobs import Phase
from matriarch.decide.migration.backups import rollback_backups
from matriarch.decide.objects import Manifest, labels_of, parse_time, status_of
from matriarch.decide.restore.live import is_live
from matriarch.decide.restore.safety_backups import safety_backups
from matriarch.decide.waits import STALL_TIMEOUT
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden, Invalid
from matriarch.kube.listing import backups_of, list_if_installed
from matriarch.repository import names
from matriarch.resources.jobs.job import labels

PINNED_LABEL = "matriarch.dev/pinned"
RESTORE_CHECK_TIMEOUT = timedelta(days=7)
"""The longest that a Restore's check can take. Retention waits this long for a check, and no longer if it hangs."""
OF_CLUSTER = "ClusterBackups"
"""The kind of the queue key that stands for all Backups of one cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupContext:
    """One cluster and the resources related to its backups, read together."""

    namespace: str
    name: str
    now: datetime
    cluster_object: Object | None
    cluster: DatabaseCluster | None
    defaults: ClusterDefaults | None
    backups: tuple[Object, ...]
    """The cluster's Backups, oldest first."""
    restores: tuple[Object, ...]
    """The Restores that fill this cluster or replace its data."""
    schedules: tuple[Object, ...]
    proven: tuple[str, ...]
    """The ids of this cluster's backups that a Restore or a drill has restored successfully."""
    read: tuple[str, ...] = ()
    """The ids, or Backup names, of the backups that unfinished Restores read, whatever their target cluster.

    The physical backups to which Migrations would roll back are included.
    """
    failed_restores: tuple[Object, ...] = ()
    """Those that read the backups of this cluster, whatever their target."""
    choosing: str = ""
    """The name of a Restore that has not yet determined which backup it reads."""
    has_live_restore: bool = False
    """Whether a Restore of tables or an undo is running. It may read archived WAL."""
    records: tuple[BackupRecord, ...] = field(init=False)
    """The same Backups as `backups`, parsed."""
    _secrets: dict[str, Object] = field(init=False, default_factory=dict, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "records", tuple(parse_backups(self.backups)))

    async def read_secret(self, kube: Kube, name: str) -> Object | None:
        """Return a Secret, which several checks of one reconcile share. A missing one may be generated meanwhile."""
        if name not in self._secrets and (secret := await kube.get("Secret", self.namespace, name)) is not None:
            self._secrets[name] = secret
        return self._secrets.get(name)

    @property
    def is_sqlite(self) -> bool:
        return self.cluster is not None and self.cluster.is_sqlite

    @property
    def has_members(self) -> bool:
        return self.cluster_object is not None and has_members(self.cluster_object)

    @property
    def hibernates(self) -> bool:
        return self.cluster is not None and bool(self.cluster.spec.hibernate)

    @property
    def stores(self) -> Sequence[BackupStore]:
        return self.cluster.spec.backup.stores if self.cluster and self.cluster.spec.backup else []

    @property
    def stall_timeout(self) -> timedelta:
        settings = self.cluster.spec.backup if self.cluster is not None else None
        seconds = settings.stall_timeout_seconds if settings is not None else None
        return timedelta(seconds=seconds) if seconds else STALL_TIMEOUT

    @property
    def archive(self) -> WalArchiveDefaults | None:
        """The WAL archive, once it has started."""
        return self.defaults.wal_archive if self.defaults is not None else None

    def backup_named(self, name: str) -> Object | None:
        return next((backup for backup in self.backups if backup["metadata"]["name"] == name), None)

    @property
    def open(self) -> tuple[Object, ...]:
        """The unfinished Backups, oldest first."""
        return tuple(b for b in self.backups if not is_finished(b) and not b["metadata"].get("deletionTimestamp"))

    @property
    def own(self) -> tuple[BackupRecord, ...]:
        """The Backups of the cluster's current data.

        This excludes the Backups of a deleted cluster of the same name, unless this cluster adopted its data, and the
        Backups of data that a physical in-place Restore replaced.
        """
        identifier = self.cluster.status.system_identifier if self.cluster is not None else None
        created_at = parse_time(self.cluster.metadata.creation_timestamp) if self.cluster is not None else None
        folder = cluster_folder(self.namespace, self.name, identifier) if identifier else None
        return tuple(b for b in self.records if not _is_of_other_data(b, created_at, folder))

    @property
    def restoring(self) -> Object | None:
        """The Restore that is replacing or loading this cluster's data."""
        return next((r for r in self.restores if status_of(r).get("phase") == Phase.RUNNING), None)


async def gather(namespace: str, name: str, env: Env) -> BackupContext:
    """Read the context for one reconcile. Jobs and Secrets are read later, for each Backup that needs them."""
    now = env.now()
    resource = await env.kube.get("DatabaseCluster", namespace, name)
    cluster = DatabaseCluster.model_validate(with_reported_version(resource)) if resource is not None else None
    ours = tuple(sorted(await backups_of(env.kube, namespace, name), key=creation_order))
    restores = await env.kube.list("Restore", namespace)
    schedules = await env.kube.list("BackupSchedule", namespace)
    migrations = [m for m in await list_if_installed(env.kube, "Migration", namespace) if m["spec"]["cluster"] == name]
    return BackupContext(
        namespace=namespace,
        name=name,
        now=now,
        cluster_object=resource,
        cluster=cluster,
        defaults=auto_archive.for_backups(cluster, fill(name, cluster.spec)) if cluster is not None else None,
        backups=ours,
        restores=tuple(r for r in restores if r["spec"]["target"]["cluster"] == name and not is_live(r["spec"])),
        has_live_restore=any(
            r["spec"]["target"]["cluster"] == name and is_live(r["spec"]) and not is_finished(r) for r in restores
        ),
        schedules=tuple(s for s in schedules if s["spec"]["cluster"] == name),
        proven=tuple(sorted(verified_backup_ids(parse_backups(ours), restores, schedules))),
        read=(*needed_by_restores(ours, restores), *rollback_backups(migrations, ours)),
        failed_restores=tuple(_failed_restores(name, restores, ours, schedules)),
        choosing=next((r["metadata"]["name"] for r in restores if is_choosing(r, now)), ""),
    )


def _failed_restores(
    cluster: str, restores: Iterable[Object], backups: Iterable[Object], schedules: Iterable[Object]
) -> Iterator[Object]:
    own_sources = {("backup", backup["metadata"]["name"]) for backup in backups}
    own_sources |= {("schedule", s["metadata"]["name"]) for s in schedules if s["spec"]["cluster"] == cluster}
    for restore in restores:
        sources = {(kind, source.get("name")) for kind, source in restore["spec"]["source"].items()}
        is_own = bool(sources & own_sources) or restore["spec"]["target"]["cluster"] == cluster
        if is_own and status_of(restore).get("phase") == Phase.FAILED:
            yield restore


def _is_of_other_data(backup: BackupRecord, created_at: datetime | None, folder: str | None) -> bool:
    """Return whether a Backup belongs to data other than the cluster's current data.

    It does if it is in another folder, and either finished before the cluster was created or records a different system
    identifier.
    """
    ended = backup.finished_at
    system = backup.system_identifier
    if backup.folder == folder:
        return False
    replaced = folder is not None and system != "" and not folder.endswith(f"-{system}")
    return replaced or (ended is not None and created_at is not None and ended < created_at)


def is_pinned(backup: Manifest) -> bool:
    """Return whether a user pinned the Backup, which keeps both its data in the store and the resource."""
    return labels_of(backup).get(PINNED_LABEL) == "true"


def pinned_backups(context: BackupContext) -> tuple[str, ...]:
    """Return the ids of the pinned backups, which are kept regardless of the rules.

    A Backup that was recreated without its status has no id. Its name is used instead, which the manifest also records.
    """
    return tuple(b.id or b.name for b in context.records if is_pinned(b.resource))


def needed_by_restores(backups: Iterable[Object], restores: Iterable[Object]) -> tuple[str, ...]:
    """Return the ids of the backups that unfinished Restores need.

    A Restore that has not checked its backup yet only names a Backup resource, and may stay in that state for a long
    time.
    """
    by_record = {b["metadata"]["name"]: status_of(b).get("id") for b in backups}
    backup_ids: set[str] = set()
    for restore in restores:
        if is_finished(restore):
            continue
        if restore["spec"].get("inPlace") and status_of(restore).get("safetyBackup"):
            backup_ids.update(by_record.get(name) or "" for name in safety_backups(restore))
        if chosen := names.parse(status_of(restore).get("backupName") or ""):
            backup_ids.add(chosen.id)
        elif record := restore["spec"]["source"].get("backup"):
            backup_ids.add(by_record.get(record["name"]) or "")
        else:
            backup_ids.add(_requested_backup(restore))
    return tuple(sorted(backup_ids - {""}))


def is_choosing(restore: Object, now: datetime) -> bool:
    """Return whether only the Restore's check can determine its backup, and that check may still be running."""
    known = status_of(restore).get("backupName") or restore["spec"]["source"].get("backup")
    # An undo chooses by the transaction.
    is_open = "undo" in restore["spec"] or not (known or _requested_backup(restore))
    return is_open and not is_finished(restore) and now - creation_time(restore) < RESTORE_CHECK_TIMEOUT


def _requested_backup(restore: Object) -> str:
    """Return the backup id or Backup name in `source.store.backupId`.

    Return an empty string for `latest` or an abbreviation, which could refer to a different backup later.
    """
    desired = (restore["spec"]["source"].get("store") or {}).get("backupId") or ""
    if exact := names.parse(desired):
        return exact.id
    return "" if desired == "latest" or names.is_short(desired) else desired


def cluster_store_location(context: BackupContext, desired: str | None) -> StoreLocation | None:
    """Return the location of the named store in the cluster's current spec. The default is the first store."""
    cluster = context.cluster
    defaults = context.defaults
    store = next((s for s in context.stores if desired in (None, s.name)), None)
    if cluster is None or defaults is None or store is None:
        return None
    identifier = cluster.status.system_identifier
    return StoreLocation(
        store=store,
        folder=cluster_folder(context.namespace, context.name, identifier) if identifier else "",
        key=defaults.backup_keys[store.name],
        cluster=context.name,
    )


def is_archive_location(context: BackupContext, location: StoreLocation | None) -> bool:
    """Return whether the cluster currently archives WAL to this location.

    A restore reads only one store. The folder must match too, because a cluster whose files were replaced continues in
    a new folder.
    """
    archive = cluster_store_location(context, context.archive.name) if context.archive else None
    if location is None or archive is None or not archive.folder:
        return False
    return backup_store.address(archive) == backup_store.address(location)


def pages_location(context: BackupContext) -> StoreLocation | None:
    """Return where a SQLite cluster ships its changed pages, or None if it does not."""
    settings = shipping_settings(context.cluster) if context.cluster is not None else None
    if settings is None or not settings.ships_pages or settings.shipping_store is None:
        return None
    return cluster_store_location(context, settings.shipping_store.name)


def is_pages_location(context: BackupContext, location: StoreLocation) -> bool:
    pages = pages_location(context)
    return pages is not None and backup_store.address(pages) == backup_store.address(location)


def is_base(context: BackupContext, backup: BackupRecord) -> bool:
    """Return whether the cluster's current WAL archive can be replayed onto this complete Backup."""
    location = backup_store.location_of(Backup.model_validate(backup.resource))
    return backup.is_physical and is_archive_location(context, location)


def store_locations(context: BackupContext) -> list[StoreLocation]:
    return [location for store in context.stores if (location := cluster_store_location(context, store.name))]


async def ensure_key(env: Env, context: BackupContext) -> None:
    if context.cluster is None or not is_searching(context.cluster):  # a predecessor needs its own key back
        await encryption_key.ensure(
            env.kube, context.namespace, context.name, store_locations(context), context.backups
        )


async def prepare(env: Env, context: BackupContext, place: StoreLocation) -> None:
    """Create the operator-managed encryption key, and create or expand the claim of a local store."""
    await ensure_key(env, context)
    desired = backup_store.desired_claim(place, context.namespace, labels(context.name, "store"))
    if desired is None:
        return
    existing = await env.kube.get(desired["kind"], context.namespace, desired["metadata"]["name"])
    if existing is not None:
        await encryption_key.protect_from_pruning(env.kube, existing, desired["metadata"]["labels"])
        await _grow(env, context, existing, desired)
        return
    try:
        await create_if_absent(env, desired)
    except (Forbidden, Invalid) as e:  # a quota or a policy; whatever needs the claim reports it as missing
        if context.cluster_object is not None:
            message = f"Cannot create the backup store volume {desired['metadata']['name']}: {e}"
            await env.recorder.record(context.cluster_object, "StoreNotMade", message, kind="Warning")


async def _grow(env: Env, context: BackupContext, existing: Object, desired: Object) -> None:
    """Expand the claim if the spec asks for more. Kubernetes cannot shrink a claim, and resizes only bound ones."""
    name = desired["metadata"]["name"]
    size = desired["spec"]["resources"]["requests"]["storage"]
    ours = existing["metadata"].get("labels", {}).items() >= desired["metadata"]["labels"].items()
    bound = status_of(existing).get("phase") == "Bound"
    if not ours or not bound or quantity(size) <= quantity(existing["spec"]["resources"]["requests"]["storage"]):
        return
    merge = {"spec": {"resources": {"requests": {"storage": size}}}}
    try:
        await env.kube.patch("PersistentVolumeClaim", context.namespace, name, merge)
    except (Forbidden, Invalid) as e:  # the storage class cannot expand; backups continue with the current size
        if context.cluster_object is not None:
            message = f"Cannot expand the backup store volume {name} to {size}: {e}"
            await env.recorder.record(context.cluster_object, "StoreNotGrown", message, kind="Warning")


def is_finished(backup: Manifest) -> bool:
    """Return whether a Backup or Restore has finished. A finished one never changes again."""
    phase = status_of(backup).get("phase")
    return phase in (Phase.COMPLETE, Phase.FAILED)


def creation_time(backup: Manifest) -> datetime:
    """Return the object's creation time."""
    return datetime.fromisoformat(backup["metadata"]["creationTimestamp"])


def creation_order(backup: Object) -> tuple[datetime, str]:
    """Return the sort key that orders Backups and Restores by creation time."""
    return creation_time(backup), backup["metadata"]["name"]


def stores_with_losses(context: BackupContext) -> set[str]:
    return set(recovery_point.stores_with_losses(status_of(context.cluster_object)))


def shipped_until(context: BackupContext) -> datetime | None:
    """Return the time up to which a SQLite cluster's changes are in a store that has lost nothing."""
    sqlite = context.cluster.status.sqlite if context.cluster is not None else None
    if sqlite is None or sqlite.shipping is None or sqlite.shipping.store in stores_with_losses(context):
        return None
    return parse_time(sqlite.shipping.shipped_until)
