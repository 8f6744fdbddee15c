"""Default values of unset spec fields.

Defaults are computed here and are not in the schema, so that a release can improve them and a manifest from Git never
differs from the stored object. `status.effective` shows them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from matriarch.api.backup.schedule import BackupScheduleSpec, Retention
from matriarch.api.backup.stores import (
    BackupSettings,
    BackupStore,
    ClusterStore,
    EncryptionKeyRef,
    Shipping,
    source_store,
)
from matriarch.api.cluster.bootstrap import ClusterBootstrap
from matriarch.api.cluster.replica import SourceArchive
from matriarch.api.cluster.replication import HealthCheck, Replication
from matriarch.api.cluster.rules import never_primary
from matriarch.api.cluster.spec import DatabaseCluster, DatabaseClusterSpec
from matriarch.common.units import quantity
from matriarch.postgres.config.pgbouncer_parameters import fold_into_fields
from matriarch.postgres.config.reserved_parameters import without_low_limits
from matriarch.postgres.source_conninfo import SOURCE_ROLE

RETENTION_DAYS = 30
"""Applies when a schedule sets no retention rule."""
HISTORY_SUCCESSFUL = 7
HISTORY_FAILED = 3
MAX_HEALTH_TIMEOUT_MS = 10_000
"""Cap on the health check timeout, in milliseconds. A lost node uses all of it, and one reconcile has only a minute."""


@dataclass(frozen=True, slots=True)
class SyncRule:
    """Synchronous replication settings: `number` replicas must have a commit before it is acknowledged."""

    mode: Literal["alone", "quorum", "async"]
    number: int
    durability: Literal["required", "preferred", "none"]


@dataclass(frozen=True, slots=True)
class PoolerDefaults:
    """A pooler's settings. Times are in milliseconds."""

    suffixes: tuple[Literal["rw", "ro"], ...]
    instances: int
    pool_mode: Literal["transaction", "session"]
    reset_sessions: bool
    min_connections: int
    max_connections: int
    max_clients: int
    acquire_timeout_milliseconds: int
    connect_timeout_milliseconds: int
    idle_timeout_milliseconds: int
    lifetime_milliseconds: int
    pause_timeout_milliseconds: int
    parameters: dict[str, str]


@dataclass(frozen=True, slots=True)
class SourceArchiveDefaults:
    """Location of the source cluster's WAL archive."""

    store: BackupStore
    folder: str
    key_secret: str | None
    """None if the archive is not encrypted."""
    key: str


@dataclass(frozen=True, slots=True)
class ReplicaDefaults:
    """The source of a replica cluster. `host` and `secret` are empty if only an archive is followed."""

    enabled: bool
    host: str
    port: int
    user: str
    ssl_mode: Literal["require", "verify-ca", "verify-full"]
    secret: str
    token: str | None
    forced: bool
    archive: SourceArchiveDefaults | None = None

    @property
    def source(self) -> str:
        """The source's name, for messages."""
        if self.host or self.archive is None:
            return self.host
        return f"the archive {self.archive.folder}"


@dataclass(frozen=True, slots=True)
class WalArchiveDefaults:
    """Effective WAL archiving settings."""

    store: BackupStore
    """A bucket: `s3`, `gcs` or `azure` is set."""
    max_rate: int | None
    """Bytes per second."""
    window_days: int = RETENTION_DAYS
    expires: bool = True
    """Whether expired WAL is deleted automatically."""
    conditional_writes_optional: bool = False
    waits: bool = False
    """Archiving was not requested and has not started automatically yet. See `controller/backup/auto_archive.py`."""

    @property
    def name(self) -> str:
        return self.store.name


@dataclass(frozen=True, slots=True)
class ClusterDefaults:
    """A DatabaseCluster's settings with all defaults applied. Times are in milliseconds."""

    engine: str
    version: str
    """Empty for SQLite."""
    mode: str
    instances: int
    sync: SyncRule
    priorities: dict[str, int]
    delays: dict[str, int]
    """Replay delay in seconds, by instance."""
    cascading: dict[str, str]
    """Upstream replica, by instance. An empty string means any voter."""
    reads: Literal["strict", "bounded"]
    failover: dict[str, str]
    """The fields of `spec.failover`."""
    health_interval_milliseconds: int
    health_timeout_milliseconds: int
    sync_interval_milliseconds: int
    parameters: dict[str, str]
    superuser_access: bool
    database: str
    owner: str
    deletion_policy: Literal["Retain", "Delete"]
    backup_store: str | None
    backup_keys: dict[str, EncryptionKeyRef | None]
    """Effective key by store, with every field set. None means unencrypted."""
    compression: Literal["gzip", "none"]
    pooler: PoolerDefaults | None = None
    replica: ReplicaDefaults | None = None
    wal_archive: WalArchiveDefaults | None = None


def sync_rule(spec: DatabaseClusterSpec) -> SyncRule:
    """Return the effective synchronous replication settings.

    The default is a `required` quorum with three or more instances, a `preferred` quorum with two, and `alone` with
    one. `number` defaults to half of the instances: at least 1, or 0 for a single instance. Delayed and cascading
    replicas are not counted.
    """
    asked = spec.replication.sync if spec.replication else None
    counted = (spec.instances or 1) - len(never_primary(spec))
    if counted <= 1:
        return SyncRule("alone", 0, "preferred")
    if asked is not None and asked.mode == "async":
        return SyncRule("async", 0, "none")
    number = asked.number if asked and asked.number is not None else max(1, counted // 2)
    durability = asked.durability if asked else None
    return SyncRule("quorum", number, durability or ("required" if counted >= 3 else "preferred"))


def pooler(spec: DatabaseClusterSpec) -> PoolerDefaults | None:
    """Return the effective pooler settings, or None without a pooler."""
    if spec.pooler is None:
        return None
    fields = spec.pooler.model_dump(by_alias=True, exclude_none=True, exclude={"resources", "scheduling"})
    asked = spec.pooler.model_construct(**fold_into_fields(fields))
    pause = asked.pause_timeout_milliseconds or 3_000
    return PoolerDefaults(
        suffixes=("rw", "ro") if asked.mode == "both" else (asked.mode or "rw",),
        instances=asked.instances or 2,
        pool_mode=asked.pool_mode or "transaction",
        reset_sessions=asked.reset_sessions is not False,
        min_connections=2 if asked.min_connections is None else asked.min_connections,
        max_connections=asked.max_connections or 10,
        max_clients=asked.max_clients or 1000,
        acquire_timeout_milliseconds=asked.acquire_timeout_milliseconds or max(30_000, pause + 10_000),
        connect_timeout_milliseconds=asked.connect_timeout_milliseconds or 30_000,
        idle_timeout_milliseconds=asked.idle_timeout_milliseconds or 30_000,
        lifetime_milliseconds=asked.lifetime_milliseconds or 3_600_000,
        pause_timeout_milliseconds=pause,
        parameters=dict(asked.parameters or {}),
    )


def replica(spec: DatabaseClusterSpec) -> ReplicaDefaults | None:
    """Return the effective replica cluster settings, or None without `spec.replica`."""
    asked = spec.replica
    if asked is None:
        return None
    return ReplicaDefaults(
        enabled=asked.enabled,
        host=asked.source.host or "",
        port=asked.source.port or 5432,
        user=asked.source.user or SOURCE_ROLE,
        ssl_mode=asked.source.ssl_mode or "verify-full",
        secret=asked.source.secret.name if asked.source.secret is not None else "",
        token=asked.promotion_token,
        forced=asked.promotion == "forced",
        archive=_source_archive(asked.source.archive),
    )


def _source_archive(asked: SourceArchive | None) -> SourceArchiveDefaults | None:
    if asked is None:
        return None
    key = asked.key_secret
    return SourceArchiveDefaults(
        store=source_store(asked),
        folder=asked.cluster.strip("/"),
        key_secret=key.name if key is not None else None,
        key=(key.key if key is not None else None) or "key",
    )


def wal_archive(spec: DatabaseClusterSpec) -> WalArchiveDefaults | None:
    """Return the effective archiving settings, or None if archiving is disabled or its store is not a bucket."""
    stores = spec.backup.stores if spec.backup is not None else []
    asked = spec.backup.wal_archive if spec.backup is not None else None
    if spec.engine == "sqlite" or not stores or (asked is not None and asked.enabled is False):
        return None
    wanted = (asked.store if asked is not None else None) or stores[0].name
    store = next((s for s in stores if s.name == wanted and s.local is None), None)
    if store is None:
        return None
    if asked is None:
        return WalArchiveDefaults(store, None, window_days=0, waits=True)
    return WalArchiveDefaults(
        store,
        int(quantity(asked.max_rate)) if asked.max_rate else None,
        window_days=RETENTION_DAYS if asked.recovery_window_days is None else asked.recovery_window_days,
        expires=asked.expiry != "Manual",
        conditional_writes_optional=asked.conditional_writes == "optional",
    )


def backup_key(cluster: str, settings: BackupSettings, store: ClusterStore) -> EncryptionKeyRef | None:
    """Return the store's key, else the cluster's, else the generated one. Return None if encryption is disabled."""
    asked = store.encryption or settings.encryption
    if asked is not None and asked.disabled is not None:
        return None
    key = asked.key_secret if asked is not None else None
    return EncryptionKeyRef(name=key.name if key else f"{cluster}-backup-key", key=(key.key if key else None) or "key")


def ships_by_default(cluster: DatabaseCluster) -> bool:
    """Return whether this SQLite cluster is new, or was when it got this default. Others ship only on request."""
    status = cluster.status
    return status.system_identifier is None or bool(status.sqlite and status.sqlite.ships_by_default)


def with_default_shipping(cluster: DatabaseCluster) -> BackupSettings | None:
    """Return `spec.backup` of a SQLite cluster, with changed pages for the first bucket if it asks for nothing else."""
    settings = cluster.spec.backup
    if settings is None or settings.shipping is not None or settings.wal_archive is not None:
        return settings  # SQLite accepts only a disabled `walArchive`.
    bucket = next((store.name for store in settings.stores if store.local is None), None)
    if bucket is None or not ships_by_default(cluster):
        return settings
    return settings.model_copy(update={"shipping": Shipping(store=bucket)})


def shipping_settings(cluster: DatabaseCluster) -> BackupSettings | None:
    """Like `with_default_shipping`, but the default counts only once the status shows that the cluster applies it."""
    is_shipping = cluster.status.sqlite is not None and cluster.status.sqlite.shipping is not None
    return with_default_shipping(cluster) if is_shipping else cluster.spec.backup


def fill(name: str, spec: DatabaseClusterSpec) -> ClusterDefaults:
    """Return the effective settings of the cluster `name`."""
    replication = spec.replication or Replication()
    health = replication.health_check or HealthCheck()
    bootstrap = spec.bootstrap or ClusterBootstrap()
    failover = spec.failover.model_dump(by_alias=True, exclude_none=True) if spec.failover else {}
    backup = spec.backup
    return ClusterDefaults(
        engine=spec.engine or "postgresql",
        version=spec.version or "",
        mode="primary-replica",
        instances=spec.instances or 1,
        sync=sync_rule(spec),
        priorities={entry.instance: entry.priority for entry in replication.priorities or []},
        delays={entry.instance: entry.delay_seconds for entry in replication.delayed or []},
        cascading={entry.instance: entry.upstream or "" for entry in replication.cascading or []},
        reads=replication.reads or "strict",
        failover={"stallTimeout": "15s", "silenceTimeout": "2s"} | failover,
        health_interval_milliseconds=health.interval_milliseconds or 10_000,
        health_timeout_milliseconds=min(health.timeout_milliseconds or 5_000, MAX_HEALTH_TIMEOUT_MS),
        sync_interval_milliseconds=replication.sync_interval_milliseconds or 30_000,
        parameters=without_low_limits(spec.parameters or {}),
        superuser_access=bool(spec.superuser_access),
        database=bootstrap.database or "app",
        owner=bootstrap.owner or "app",
        deletion_policy=spec.deletion_policy or "Retain",
        backup_store=backup.stores[0].name if backup and backup.stores else None,
        backup_keys={store.name: backup_key(name, backup, store) for store in backup.stores} if backup else {},
        compression=(backup.compression if backup else None) or "gzip",
        pooler=pooler(spec),
        replica=replica(spec),
        wal_archive=wal_archive(spec),
    )


def kept_days(rules: Retention) -> int:
    """Return roughly how many days the time-based rules keep a backup. `count` depends on future backups."""
    weeks = rules.weekly or 0
    months = rules.monthly or 0
    years = rules.yearly or 0
    return max(rules.days or 0, rules.daily or 0, 7 * weeks, 30 * months, 365 * years)


def retention(spec: BackupScheduleSpec) -> Retention:
    """Return the effective retention policy, which is 30 days if no rule is set."""
    asked = spec.retention or Retention()
    rules = (asked.days, asked.count, asked.daily, asked.weekly, asked.monthly, asked.yearly)
    if all(rule is None for rule in rules):
        return asked.model_copy(update={"days": RETENTION_DAYS})
    return asked
