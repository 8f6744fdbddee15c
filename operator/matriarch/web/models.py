"""The typed responses of the REST API, from which the OpenAPI document is generated.

They are TypedDicts, so a response is its own JSON, apart from the dataclasses of `reports/`. Every key is always
present, and None means unknown or not applicable. The text in an `Annotated` type becomes the field's description.
"""

from __future__ import annotations

from typing import Annotated, Literal, NewType, TypeAlias, TypedDict

from matriarch.reports.health import Assessment

Time = NewType("Time", str)
"""An RFC 3339 time."""
Engine: TypeAlias = Literal["postgresql", "sqlite"]
State: TypeAlias = Annotated[str, "The current phase, such as `Pending`, `Running`, `Complete` or `Failed`."]
Watch: TypeAlias = Annotated[str, "The path and query to poll for the current state."]
Names: TypeAlias = Annotated[list[str], "Names. A long list is cut."]


class Problem(TypedDict):
    reason: Annotated[str, "A machine-readable code."]
    message: Annotated[str, "A human-readable explanation."]


class Progress(TypedDict):
    step: str | None
    percent: int | None
    estimatedCompletion: Time | None


class Backup(TypedDict):
    backupId: Annotated[str | None, "The backup's file name, once it is assigned. Pass it to a restore request."]
    id: str | None
    name: Annotated[str, "The name of the Backup resource."]
    namespace: str
    cluster: str
    method: Literal["logical", "physical"]
    state: State
    message: str
    created: Time | None
    started: Time | None
    completed: Time | None
    sizeBytes: Annotated[int | None, "The size before compression."]
    storedBytes: int | None
    rows: Annotated[int | None, "The rows in a logical backup."]
    encrypted: bool | None
    verified: Annotated[bool, "Whether a restore or drill has restored this backup. Reported only in lists."]
    suspect: Annotated[bool, "Whether pages failed their checksums. A suspect backup is not restored."]
    defect: Annotated[str | None, "Why a complete backup does not count as good."]
    store: str | None
    expires: Annotated[Time | None, "When retention will delete the backup, if scheduled. Reported only in lists."]
    beforeDeploy: Annotated[str | None, "If a deploy took this backup, what was pending then."]
    progress: Progress | None
    watch: Watch


class StepSummary(TypedDict):
    name: str
    state: str
    message: str | None


class Restore(TypedDict):
    backupId: Annotated[str | None, "The backup's file name, once it is resolved."]
    backup: Annotated[str | None, "The name of the source Backup resource."]
    name: Annotated[str, "The name of the Restore resource."]
    namespace: str
    cluster: Annotated[str, "The target cluster."]
    inPlace: Annotated[bool, "Whether the restore replaces the data of an existing cluster."]
    state: State
    message: str
    created: Time | None
    started: Time | None
    completed: Time | None
    recoveryTime: Annotated[Time | None, "The requested time of a point-in-time recovery."]
    safetyBackup: Annotated[str | None, "The Backup that holds the replaced data."]
    steps: list[StepSummary]
    progress: Progress | None
    watch: Watch


class Backups(TypedDict):
    total: int
    backups: list[Backup]


class Occurrence(TypedDict):
    at: Time | None
    ageSeconds: int


class LastSuccess(Occurrence):
    backupId: str | None


class NextRun(TypedDict):
    at: Time | None
    schedule: str


class WalArchive(TypedDict):
    lastStoredAt: Time | None
    lastSegment: str | None
    pending: int | None
    message: str | None


class ConditionSummary(TypedDict):
    type: str
    status: str
    reason: str
    message: str | None


class Health(TypedDict):
    """The health of a cluster's backups."""

    assessment: Assessment
    healthy: bool
    message: str
    cluster: str
    namespace: str
    lastSuccess: LastSuccess | None
    lastFailure: Occurrence | None
    nextRun: NextRun | None
    walArchive: WalArchive | None
    conditions: list[ConditionSummary]


class StatementFinding(TypedDict):
    migration: str
    kind: Annotated[str, "Such as `Destructive`, `Locking` or `NotAtomic`."]
    message: str


class MigrationTiming(TypedDict):
    name: str
    milliseconds: int


class RehearsedMigration(MigrationTiming):
    lock: Annotated[str | None, "The strongest lock held on an existing table, and that table."]
    lost: Annotated[list[str], "The data and objects that the restored copy lost."]
    changed: Annotated[list[str], "The other rows whose values changed, by table."]
    notCompared: Annotated[list[str], "The tables that could not be read."]


class MigrationRun(TypedDict):
    steps: list[StepSummary]
    findings: list[StatementFinding]
    warnings: list[str]
    rehearsal: Annotated[list[RehearsedMigration], "Of many, those that lost data and the slowest."]
    deployed: Annotated[list[MigrationTiming], "Of many, the newest."]


class DeployedMigration(TypedDict):
    name: Annotated[str, "For `tool: command`, the image."]
    deployed: Time | None
    backup: Annotated[str | None, "The backup taken before that deploy."]


class Migration(TypedDict):
    name: Annotated[str, "The name of the Migration resource."]
    upToDate: Annotated[bool, "Always false for a tool whose history cannot be read. See `state` then."]
    state: State
    reason: str | None
    message: str
    checked: Annotated[Time | None, "When the latest run finished."]
    backup: Annotated[str | None, "The Backup taken before the deploy."]
    appliedCount: int | None
    pendingCount: int | None
    latest: Annotated[str | None, "The newest applied migration."]
    pending: Names
    failed: Names
    changed: Names
    missing: Names
    outOfOrder: Names
    invalidIndexes: Names
    findings: Annotated[list[StatementFinding], "About the statements of the pending migrations."]
    history: Annotated[list[DeployedMigration], "The latest 50, newest first. In Kubernetes, those it has deployed."]
    run: Annotated[MigrationRun | None, "The current or latest run. `matriarch serve` has none."]


class Migrations(TypedDict):
    assessment: Assessment
    upToDate: Annotated[bool, "Whether the cluster has Migrations, and each of them is `upToDate`."]
    cluster: str
    namespace: str
    migrations: list[Migration]


class Session(TypedDict):
    mode: Annotated[Literal["kubernetes", "local"], "`local` is one database outside Kubernetes."]
    user: Annotated[str | None, "The name under which Kubernetes knows the caller."]
    namespace: Annotated[str, "The default namespace of the caller's requests."]
    version: Annotated[str, "The version of Matriarch."]


class ClusterSummary(TypedDict):
    name: str
    namespace: str
    engine: Engine
    version: str | None
    health: Annotated[
        Literal["healthy", "degraded", "unavailable"],
        "`degraded` serves clients but has a problem. `unavailable` has no ready primary.",
    ]
    phase: Annotated[
        str, "With `StatusStale`, the primary comes from the Lease, and all readiness is as last reported."
    ]
    message: Annotated[str, "The most important problem, or else the state."]
    primary: str | None
    instances: Annotated[int, "The desired number of instances."]
    readyInstances: int
    maxLagSeconds: float | None
    backupsHealthy: bool | None
    lastBackupAt: Time | None
    created: Time | None


class Fleet(TypedDict):
    allNamespaces: Annotated[bool, "Whether the list covers the whole Kubernetes cluster."]
    clusters: list[ClusterSummary]


class DeletedCluster(TypedDict):
    name: str
    namespace: str
    backups: Annotated[int, "The number of its good Backups."]
    lastBackupAt: Time | None


class DeletedClusters(TypedDict):
    clusters: list[DeletedCluster]


class Condition(ConditionSummary):
    since: Time | None
    problem: Annotated[bool, "Whether this status needs attention. For some types that is `True`, for most `False`."]


class Node(TypedDict):
    """One database instance."""

    name: str
    nodeId: Annotated[str | None, "`master-1`, or `slave-N` for the Nth replica by name. It changes with the roles."]
    role: Annotated[str, "`primary`, `replica` or `none`."]
    state: Annotated[
        str, "Such as `running`, `starting`, `cloning`, `rewinding`, `fenced` or `unreachable`. `unknown` if stale."
    ]
    ready: bool
    upstream: Annotated[str | None, "The instance that it streams from."]
    voter: Annotated[bool, "Whether it counts toward the quorum and can be elected."]
    promotable: Annotated[bool, "Whether it is a ready replica that may become the primary."]
    timeline: int | None
    lsn: str | None
    lagBytes: int | None
    lagSeconds: float | None
    kubernetesNode: str | None
    message: str | None


class Operation(TypedDict):
    """A switchover, or the synchronization of a replica."""

    id: str
    action: Literal["promote", "sync"]
    cluster: str
    namespace: str
    instance: str
    state: State
    message: str
    watch: Watch


class Switchover(TypedDict):
    to: str | None
    state: Annotated[str | None, "`running`, `done` or `aborted`."]
    started: Time | None
    completed: Time | None
    message: str | None


class Member(TypedDict):
    """A writer, coordinator or shard. Each is a cluster of its own."""

    name: Annotated[str, "Such as `w1`, `co` or `s2`."]
    cluster: str
    role: Annotated[str, "`writer`, `coordinator` or `shard`."]
    state: Annotated[str, "`Joining`, `Active` or `Leaving`."]
    ready: bool
    primary: str | None
    buckets: int | None
    conflicts: int | None


class Link(TypedDict):
    """Replication from one writer to another."""

    source: str
    target: str
    up: bool
    lagBytes: int | None
    lagMilliseconds: int | None


class Topology(TypedDict):
    mode: Annotated[str, "`multi-primary` or `sharded`."]
    engine: str | None
    operation: Annotated[str | None, "The operation in progress, such as `rebalance`."]
    members: list[Member]
    links: list[Link]


class Replication(TypedDict):
    cluster: str
    namespace: str
    mode: Annotated[str, "`quorum` if commits wait for replicas, `async`, `alone`, or `follow` in a replica cluster."]
    primary: str | None
    nodes: list[Node]
    lastFailoverAt: Time | None
    topology: Annotated[Topology | None, "Set for a cluster with members. `nodes` are then those of `primary`'s."]
    switchover: Annotated[Switchover | None, "The latest planned switchover."]
    reportedAt: Annotated[Time | None, "When LSN and lag were last updated."]


class ReplicationHealth(TypedDict):
    assessment: Assessment
    healthy: bool
    message: str
    cluster: str
    namespace: str
    primary: str | None
    replicas: int
    readyReplicas: int
    maxLagSeconds: float | None
    problems: list[str]


class Storage(TypedDict):
    """PostgreSQL's usage in Kubernetes is part of the metrics history instead."""

    volumeBytes: int | None
    databaseBytes: int | None
    freeBytes: int | None


class Connection(TypedDict):
    """What an application's Pod refers to. It never holds credentials."""

    secret: Annotated[str | None, "The name of the Secret with the application's URL."]
    database: str | None
    claim: Annotated[str | None, "The PersistentVolumeClaim with the SQLite file."]
    mountPath: str | None


class Overview(TypedDict):
    assessment: Assessment
    summary: ClusterSummary
    conditions: list[Condition]
    replication: Replication
    storage: Storage
    endpoints: Annotated[dict[str, str], "Host names by purpose, such as `write` and `read`."]
    connection: Annotated[Connection | None, "Set in Kubernetes."]


class Check(TypedDict):
    name: Literal["database", "replication", "backups", "storage"]
    healthy: bool
    message: str


class DatabaseHealth(TypedDict):
    assessment: Assessment
    healthy: Annotated[bool, "Whether the database serves clients. The other checks affect only `status`."]
    status: Literal["healthy", "degraded", "unavailable"]
    message: str
    cluster: str
    namespace: str
    engine: Engine
    checks: list[Check]


class RecoveryWindow(TypedDict):
    start: Time
    end: Time


class Drill(TypedDict):
    schedule: str
    backupId: Annotated[str | None, "The ID of the tested backup."]
    result: Annotated[str, "`Passed` or `Failed`."]
    message: str
    completed: Time | None
    rtoSeconds: float | None
    rpoSeconds: float | None


class DrillRequest(TypedDict):
    """A drill that was accepted. Its result will be among the `drills` at `watch`."""

    schedule: str
    watch: Watch


class TableRows(TypedDict):
    name: str
    rows: int


class Copy(TypedDict):
    """A finished restore under another name, for as long as it exists."""

    restore: Annotated[str, "The name of the restore that made it."]
    name: str
    database: Annotated[str | None, "Without Kubernetes: the PostgreSQL database that it is a copy of."]
    tables: Annotated[
        list[TableRows] | None, "Without Kubernetes: the 200 largest tables, as the restore has counted them."
    ]
    rows: Annotated[int | None, "The rows of all tables. A physical restore in Kubernetes counts none."]
    connectCommand: str | None
    removeCommand: str


class Schedule(TypedDict):
    name: str
    cron: str
    timeZone: str
    suspended: bool
    nextRun: Time | None


class Recovery(TypedDict):
    cluster: str
    namespace: str
    isDeleted: Annotated[bool, "Whether only its Backups are left. Its `windows` are then unknown, and empty."]
    windows: Annotated[list[RecoveryWindow], "The periods for point-in-time recovery (PITR), oldest first."]
    oldestBackupAt: Time | None
    newestBackupAt: Time | None
    schedules: list[Schedule]
    drills: Annotated[list[Drill], "Newest first."]
    isDrilling: Annotated[bool, "Whether a drill is requested or running."]
    copies: list[Copy]
    restores: Annotated[list[Restore], "The latest restores into or from this cluster, newest first."]
    onlyLocal: Annotated[bool, "Without Kubernetes: whether there are good backups, but none in a bucket."]
    restoreCommand: Annotated[str | None, "Without Kubernetes: the command that restores the newest backup."]


class Event(TypedDict):
    time: Time | None
    type: Annotated[str, "`Normal` or `Warning`."]
    reason: str
    message: str
    object: Annotated[str, "The kind and name of its subject, such as `Pod/orders-1`."]
    count: int


class Events(TypedDict):
    events: Annotated[list[Event], "Newest first."]


class Permissions(TypedDict):
    """What the caller may do with one cluster. An action that its engine or mode lacks is false."""

    view: bool
    queryText: bool
    events: bool
    backup: bool
    restore: bool
    drill: bool
    promote: bool
    sync: bool
    cancel: bool
