"""The status of a DatabaseCluster. If it is lost, the controller rebuilds it from the observed state."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from matriarch.api.backup.stores import EncryptionKeyRef, StoreName
from matriarch.api.cluster.autoscaling import AutoscalingStatus
from matriarch.api.cluster.bootstrap import BootstrapStatus
from matriarch.api.cluster.major_upgrade import MajorUpgradeStatus
from matriarch.api.cluster.objectives import ObjectivesStatus
from matriarch.api.cluster.replication import HealthCheck
from matriarch.api.cluster.restore_points import RestorePointsStatus
from matriarch.api.cluster.sqlite import SqliteStatus
from matriarch.api.cluster.topology import ComparisonStatus, TopologyStatus
from matriarch.api.model import LIST_ATOMIC, InstanceName, Int64, Model, Quantity, Time, list_map
from matriarch.api.status import Status


class InstanceStatus(Model):
    """Observed state of one instance."""

    name: InstanceName
    role: Annotated[str, Field(max_length=32)] | None = None
    """primary, replica or none."""
    state: Annotated[str, Field(max_length=32)] | None = None
    """starting, initializing, cloning, rewinding, running, fenced, waiting, hibernated or unreachable."""
    ready: bool | None = None
    planned_absence: bool | None = None
    """Set while it is not ready because it is being created, restarted or removed."""
    timeline: Int64 | None = None
    lsn: Annotated[str, Field(max_length=20)] | None = None
    """Last written (primary) or replayed (replica) LSN."""
    lag_bytes: Int64 | None = None
    lag_seconds: float | None = None
    summaries_behind_bytes: Int64 | None = None
    """WAL not yet summarized for incremental backups; unset if the summarizer is off."""
    epoch: Int64 | None = None
    incarnation: Annotated[str, Field(max_length=64)] | None = None
    voter: bool | None = None
    """Whether it counts toward the quorum and can be elected."""
    upstream: InstanceName | None = None
    """The instance that it streams from."""
    node: Annotated[str, Field(max_length=253)] | None = None
    address: Annotated[str, Field(max_length=45)] | None = None
    """The IP address of its Pod."""
    connection_backups: bool | None = None
    """Whether a physical backup can read it through a connection."""
    pending_restart: bool | None = None
    message: Annotated[str, Field(max_length=1024)] | None = None


class EffectiveSync(Model):
    """Effective synchronous replication settings."""

    mode: Annotated[str, Field(max_length=16)] | None = None
    """`alone`, `quorum` or `async`."""
    number: int | None = None
    durability: Annotated[str, Field(max_length=16)] | None = None


class EffectivePooler(Model):
    """Effective pooler settings."""

    mode: Annotated[str, Field(max_length=16)] | None = None
    instances: int | None = None
    pool_mode: Annotated[str, Field(max_length=16)] | None = None
    min_connections: int | None = None
    max_connections: int | None = None
    max_clients: int | None = None
    acquire_timeout_milliseconds: int | None = None
    connect_timeout_milliseconds: int | None = None
    idle_timeout_milliseconds: int | None = None
    lifetime_milliseconds: int | None = None
    pause_timeout_milliseconds: int | None = None


class EffectiveFailover(Model):
    """The failover timeouts."""

    stall_timeout: str | None = None
    silence_timeout: str | None = None


class Effective(Model):
    """Effective settings, with defaults applied."""

    engine: str | None = None
    version: str | None = None
    image: str | None = None
    mode: str | None = None
    sync: EffectiveSync | None = None
    reads: str | None = None
    failover: EffectiveFailover | None = None
    health_check: HealthCheck | None = None
    sync_interval_milliseconds: int | None = None
    deletion_policy: str | None = None
    database: str | None = None
    owner: str | None = None
    backup_store: str | None = None
    """The default store for Backups."""
    backup_key_secret: str | None = None
    """The Secret with that store's key."""
    pooler: EffectivePooler | None = None


class Endpoints(Model):
    """Host names within the Kubernetes cluster."""

    home: str | None = None
    """The `homeWriter` of a multi-primary cluster. Applications should use it instead of `write`."""
    write: str | None = None
    """The primary."""
    read: str | None = None
    """The replicas. It has no endpoints without one."""
    any: str | None = None
    """Every ready instance."""
    pooled_write: str | None = None
    """The primary, through the pooler."""
    pooled_read: str | None = None
    """Replicas, through the pooler."""
    secret: str | None = None
    """The Secret with the application's credentials."""


class WalGap(Model):
    """A period that cannot be restored because archived WAL is missing."""

    since: Time
    until: Time | None = None
    """End of the first physical backup after the gap, if any."""
    lacking: str
    """The missing files."""


class Period(Model):
    """A period to which the cluster can be recovered."""

    since: Time
    until: Time


class RecoveryWindow(Period):
    """The newest period for point-in-time recovery. Every write acknowledged before `until` can be restored."""

    store: StoreName
    place: str
    """The archive's address."""


class RecoveryGap(Model):
    """Set while the primary finds that no base backup leads to the newest archived WAL."""

    after: Time
    """End of the newest base backup."""
    lacking: str


class RecoveryFault(Model):
    """Set while the primary cannot find or read the newest base backup, or the WAL after it."""

    reason: Annotated[str, Field(max_length=64)]
    """BaseBackupMissing, WalMissing or ArchiveUnreadable."""
    message: str
    since: Time


class BaseBackup(Model):
    """The end of a good physical backup."""

    id: str
    finished_at: Time
    timeline: Int64
    lsn: str


BaseBackups = Annotated[list[BaseBackup], Field(max_length=4, json_schema_extra=LIST_ATOMIC)]


class ArchiveBases(Model):
    """The oldest and the newest base backups of the current WAL archive."""

    store: StoreName
    place: str
    backups: BaseBackups | None = None


class WalExpiryStatus(Model):
    """Result of the last WAL expiry run."""

    step: str | None = None
    """`Nothing`, `Mark`, `Wait`, `Delete` or `Unmark`."""
    going_files: Int64 | None = None
    going_bytes: Int64 | None = None
    kept_files: Int64 | None = None
    kept_bytes: Int64 | None = None
    kept_from: str | None = None
    kept_for: str | None = None
    """Why the oldest WAL is kept."""
    next_at: Time | None = None
    deleted_files: Int64 | None = None
    deleted_bytes: Int64 | None = None
    deleted_at: Time | None = None
    frozen: str | None = None
    """Why deletion is on hold."""
    frozen_since: Time | None = None
    gaps: Annotated[list[WalGap], Field(max_length=3, json_schema_extra=LIST_ATOMIC)] | None = None
    """The newest gaps that follow a retained physical backup, oldest first; unset if unknown."""
    gaps_unknown: str | None = None
    """Why the gaps are unknown."""
    checked_at: Time | None = None
    windows: Annotated[list[Period], Field(max_length=4, json_schema_extra=LIST_ATOMIC)] | None = None
    """The newest recoverable periods at `checkedAt`, by the upload times of their WAL."""
    bases: BaseBackups | None = None
    """The oldest and the newest good physical backups that no gap follows."""
    oldest_backup_at: Time | None = None
    """End of the oldest physical backup, which retains all later WAL."""
    oldest_backup_schedule: str | None = None


class KeyNeeded(Model):
    """A key that stored backups need but the store's Secret lacks."""

    key_id: Annotated[str, Field(max_length=16)]
    backups: int
    """Backups that need it."""


class StoreStatus(Model):
    """A store as observed by the last Job."""

    name: StoreName
    place: str | None = None
    """Store address. A change resets this entry."""
    revision: str | None = None
    """Identifies the store's settings and the versions of its Secrets, not their values."""
    changed_at: Time | None = None
    """When `revision` changed, until the next check starts."""
    pins_revision: str | None = None
    """Identifies the pins that the last check copied to the store."""
    run: int | None = None
    started_at: Time | None = None
    finished_at: Time | None = None
    failures: int | None = None
    error: str | None = None
    access_error: str | None = None
    """Why the store cannot be accessed, until a check or a backup succeeds."""
    looked_at: Time | None = None
    """Last successful check."""
    backups: int | None = None
    sequence: Int64 | None = None
    """Highest backup sequence number seen here."""
    newest_backup: str | None = None
    manifest_sha256: str | None = None
    newest_segment: str | None = None
    lost: Annotated[list[str], Field(max_length=20, json_schema_extra=LIST_ATOMIC)] | None = None
    """What has disappeared from the store."""
    lost_since: Time | None = None
    accepted: str | None = None
    """The `lostSince` that a user acknowledged."""
    accepted_sequence: Int64 | None = None
    key_id: str | None = None
    """ID of the key for new backups (not secret); unset if unencrypted."""
    other_keys: Annotated[list[KeyNeeded], Field(max_length=5, json_schema_extra=LIST_ATOMIC)] | None = None
    wal: WalExpiryStatus | None = None


class ArchiveBegun(Model):
    """The store used for WAL, remembered in case the spec names none."""

    store: StoreName
    proven: bool | None = None
    """Whether any WAL was stored."""
    begun_at: Time | None = None
    """Time of the automatic start, until WAL is stored."""
    failing_since: Time | None = None
    gave_up_at: Time | None = None
    """When automatic archiving gave up without storing WAL. The next physical Backup retries."""
    refused_generation: Int64 | None = None
    """The spec's generation, if `walArchive` was given up because the store has no conditional writes."""
    message: Annotated[str, Field(max_length=1024)] | None = None


class ClusterBackupStatus(Model):
    """Backup state, written only by the backup reconciler."""

    last_backup: str | None = None
    """The newest complete Backup."""
    last_backup_name: str | None = None
    """Its file name in the store."""
    covered_until: Time | None = None
    """When the newest good backup started."""
    last_success_at: Time | None = None
    last_failure_at: Time | None = None
    next_run: Time | None = None
    """When the next scheduled backup starts."""
    schedule: str | None = None
    """One of the cluster's BackupSchedules. A Restore from it reads the WAL archive, also without Backup resources."""
    restore_proved_at: Time | None = None
    """When a drill last passed."""
    store: str | None = None
    key_id: str | None = None
    """ID of the default store's encryption key (not secret)."""
    stores: Annotated[list[StoreStatus], Field(max_length=8, json_schema_extra=list_map("name"))] | None = None
    """Observed state of each store."""
    archive: ArchiveBegun | None = None
    bases: ArchiveBases | None = None


class WalArchiveStatus(Model):
    """Archiving progress, as last reported by the primary."""

    store: StoreName | None = None
    """The store that holds the archive."""
    place: str | None = None
    """The address to which the primary has archived."""
    last_segment: Annotated[str, Field(max_length=64)] | None = None
    """The newest segment archived since the archiver started."""
    last_lsn: Annotated[str, Field(max_length=32)] | None = None
    """End of the archived WAL: that segment, and the slices of the next."""
    last_stored_at: Time | None = None
    pending: Int64 | None = None
    """Completed files waiting to be archived."""
    oldest_pending_seconds: Int64 | None = None
    """Age of the oldest pending file."""
    message: Annotated[str, Field(max_length=1024)] | None = None
    """Why the last attempt failed."""


class SwitchoverStatus(Model):
    """The last planned switchover."""

    to: str | None = None
    state: Annotated[str, Field(max_length=16)] | None = None
    """running, done or aborted."""
    started_at: Time | None = None
    finished_at: Time | None = None
    why: Annotated[str, Field(max_length=256)] | None = None
    """Trigger: spec.primary, annotation, rolling update, scale down or forced takeover."""
    message: Annotated[str, Field(max_length=1024)] | None = None


class SyncStatus(Model):
    """The replica synchronization that the annotation `matriarch.dev/sync` requested."""

    request: Annotated[str, Field(max_length=256)] | None = None
    """Value of the annotation."""
    state: Annotated[str, Field(max_length=16)] | None = None
    """running, done or failed."""
    message: Annotated[str, Field(max_length=1024)] | None = None
    deadline: Time | None = None
    primary: str | None = None
    target_lsn: Annotated[str, Field(max_length=17, pattern=r"^[0-9A-F]{1,8}/[0-9A-F]{1,8}$")] | None = None
    """The LSN of `primary` that the replica must replay."""
    reconnected: bool | None = None


class RolloutStatus(Model):
    """Progress of the rolling update."""

    current_generation: Int64 | None = None
    """The last generation at which every Pod was up to date."""
    began_at: Time | None = None
    """Start of a running rollout for an operator upgrade."""
    holding_since: Time | None = None
    """First step of a running rollout or scale-down. Backups and Migrations wait for ten minutes at most."""
    placing_since: Time | None = None
    """Since when instances wait for those with volumes to get their nodes. They wait for two minutes at most."""
    outdated: bool | None = None
    """Whether any Pod awaits replacement or restart."""


class StorageStatus(Model):
    """The `spec.storage` that was seen last, and the progress of a volume replacement."""

    size: Quantity | None = None
    storage_class_name: str | None = None
    changing_class: bool | None = None
    shrinking_from: Quantity | None = None
    temporary_instance: bool | None = None


class Handled(Model):
    """Requests for a new primary that were executed or rejected. Each is handled once."""

    primary: str | None = None
    """Value of `spec.primary`."""
    switchover: Annotated[str, Field(max_length=256)] | None = None
    """Value of the annotation `matriarch.dev/switchover`."""
    forced_takeover: Annotated[str, Field(max_length=256)] | None = None
    """Value of the annotation `matriarch.dev/forced-takeover`."""


class LeadershipStatus(Model):
    """Informational copy of the Lease, which is authoritative."""

    epoch: Int64 | None = None
    holder: str | None = None
    mode: Annotated[str, Field(max_length=16)] | None = None
    voters: Annotated[list[str], Field(max_length=9, json_schema_extra=LIST_ATOMIC)] | None = None
    number: int | None = None


class ReplicaStatus(Model):
    """State of a current or former replica cluster."""

    source: str | None = None
    """The source host or archive."""
    designated_primary: str | None = None
    """The instance that follows the source; the others stream from it."""
    streaming: bool | None = None
    """False also while replaying the source's archive."""
    last_transaction_at: Time | None = None
    """Commit time of the last replayed transaction."""
    message: Annotated[str, Field(max_length=1024)] | None = None
    """The source's error, or what a promotion waits for."""
    forced_at: Annotated[str, Field(max_length=64)] | None = None
    """Where the last forced promotion diverged from the source. Later source writes are missing."""


class HibernationStatus(Model):
    """Progress of hibernating or waking."""

    state: Annotated[str, Field(max_length=16)]
    """Stopping, Hibernated or Waking."""
    since: Time


class DatabaseClusterStatus(Status):
    """Observed state of the cluster."""

    primary: str | None = None
    """The instance that accepts writes."""
    instances: int | None = None
    """How many instances exist."""
    ready_instances: int | None = None
    volume_size: Quantity | None = None
    """Largest request among the instance PVCs."""
    storage: StorageStatus | None = None
    awaits_volumes: bool | None = None
    """True while a new cluster has no bound volume."""
    architecture: Annotated[str, Field(max_length=16)] | None = None
    """The CPU architecture that the instances stay on."""
    bootstrap: BootstrapStatus | None = None
    hibernation: HibernationStatus | None = None
    major_upgrade: MajorUpgradeStatus | None = None
    selector: str | None = None
    """Label selector of the instances' Pods, for the scale subresource."""
    instance_statuses: Annotated[list[InstanceStatus], Field(max_length=9, json_schema_extra=list_map("name"))] = Field(
        default_factory=list
    )
    effective: Effective | None = None
    endpoints: Endpoints | None = None
    leadership: LeadershipStatus | None = None
    timeline: Int64 | None = None
    postgres_version: str | None = None
    """The running version, including the minor."""
    system_identifier: str | None = None
    """PostgreSQL's system identifier, or the ID of a SQLite volume. The cluster never starts on data with another."""
    sqlite: SqliteStatus | None = None
    autoscaling: AutoscalingStatus | None = None
    topology: TopologyStatus | None = None
    comparison: ComparisonStatus | None = None
    backup: ClusterBackupStatus | None = None
    wal_archive: WalArchiveStatus | None = None
    recoverable_until: Time | None = None
    """The time up to which the stores can restore the data: from archived WAL, shipped changes or a backup."""
    recovery_window: RecoveryWindow | None = None
    recovery_gap: RecoveryGap | None = None
    recovery_fault: RecoveryFault | None = None
    archive_keys: Annotated[list[EncryptionKeyRef], Field(max_length=4, json_schema_extra=LIST_ATOMIC)] | None = None
    """The WAL archive's current key, then earlier keys that older WAL still needs."""
    restore_points: RestorePointsStatus | None = None
    objectives: ObjectivesStatus | None = None
    replica: ReplicaStatus | None = None
    demotion_token: Annotated[str, Field(max_length=1024)] | None = None
    """Single-use token from this cluster's demotion. It promotes another cluster without data loss."""
    last_failover_at: Time | None = None
    last_failover_cause: str | None = None
    switchover: SwitchoverStatus | None = None
    sync: SyncStatus | None = None
    handled: Handled | None = None
    rollout: RolloutStatus | None = None
    reported_at: Time | None = None
    """When the instances' LSN and lag were last updated."""
    pending_restart: Annotated[list[str], Field(max_length=200, json_schema_extra=LIST_ATOMIC)] | None = None
    """Parameters that wait for a restart."""
