"""What each condition of a database means: when it is a fault, how serious that is, and what to do next.

A database outside Kubernetes is described with the same conditions. `doctor` fails for a critical problem, and
`status` for one in the areas `backups` and `data`. Scripts rely on both, so raising a severity changes an exit code.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from matriarch.decide.condition_types import ConditionType as Type
from matriarch.reports.health import Area, Severity


@dataclass(frozen=True, slots=True)
class Rule:
    area: Area
    severity: Severity
    next_step: str
    """`{name}` becomes a space, the cluster's name and its namespace option, or nothing outside Kubernetes.

    `{cluster}` is the name alone, and `{namespace}` a space and the option alone.
    """
    fault_status: str = "False"


FREE_SPACE = "Grow the volume or the quota, or delete old backups with `matriarch expire`."
_BACK_UP = "Remove the cause, then run `matriarch backup{name}`."
_SEE_GAPS = "`matriarch verify --store STORE --recovery` shows what can be restored."
_ROTATE = "Put the earlier key back, or pass it to `matriarch keys rotate --key-file OLD --new-key NEW`."
_RESTORE_FILE = "If the file is lost, stop the application and run `matriarch restore`."
_OPERATOR_LOG = "`kubectl logs -n matriarch-system -l app.kubernetes.io/component=operator`"
_AS_DESCRIBED = "Correct what the message names."
_REACH_SOURCE = "Correct what the message names, or check the source's address, its pg_hba.conf and the network."

# Problems of one severity are listed in this order.
RULES: Mapping[Type, Rule] = {
    Type.STATUS_CURRENT: Rule("database", "warning", f"Check that the operator runs, and read {_OPERATOR_LOG}."),
    Type.AVAILABLE: Rule("database", "critical", "Read the database's log."),
    Type.STALLED: Rule("database", "critical", "This needs manual intervention, as the message describes.", "True"),
    Type.IMAGE_SUPPORTED: Rule("database", "critical", "Upgrade the image one release at a time."),
    Type.READY: Rule("database", "warning", "If this lasts, run `matriarch doctor{name}`."),
    Type.RESTORING: Rule("database", "warning", "Wait until the Restore is complete.", "True"),
    Type.POOLER_AVAILABLE: Rule(
        "database", "warning", "Read `kubectl logs -l matriarch.dev/pooler-of={cluster}{namespace}`."
    ),
    Type.PRIMARY_SLOW: Rule("database", "warning", "A failover would not help; remove the cause.", "True"),
    Type.DATABASES_PRESENT: Rule(
        "data", "critical", "Find a backup from before the loss with `matriarch backups{name}`."
    ),
    Type.DATA_INTACT: Rule("data", "critical", "Check the disk, then run `matriarch inspect integrity{name}`."),
    Type.WRITERS_CONSISTENT: Rule("data", "critical", "Run `matriarch writers compare{name}`, then repair them."),
    Type.POSSIBLE_LOSS: Rule("data", "warning", "Check which writes are missing, then acknowledge the loss.", "True"),
    Type.WRITES_NOT_RESTORED: Rule("data", "warning", _SEE_GAPS, "True"),
    Type.FOLLOWS_SOURCE: Rule("replication", "critical", _REACH_SOURCE),
    Type.REPLICAS_HEALTHY: Rule(
        "replication", "critical", "Read the replica's log, and check the path to its upstream."
    ),
    Type.SYNC_DEGRADED: Rule("replication", "warning", "Bring the missing replicas back.", "True"),
    Type.INSTANCE_READY: Rule("replication", "critical", "Read the instance's log."),
    Type.REPLICA_CURRENT: Rule("replication", "warning", "Check the replica's disk, CPU, network and long queries."),
    Type.BACKUP_KEYS_PRESENT: Rule("backups", "critical", "Put the key back from its saved copy."),
    Type.BACKUP_KEY_SAVED: Rule("backups", "critical", "Save a copy of the key outside Kubernetes."),
    Type.BACKUP_HEALTHY: Rule("backups", "critical", _BACK_UP),
    Type.STORE_INTACT: Rule(
        "backups", "critical", "Find out what deleted the data, run `matriarch backup{name}`, and acknowledge the loss."
    ),
    Type.ARCHIVING_WAL: Rule("backups", "critical", "Remove the cause. The WAL that waits is then archived."),
    Type.WAL_CONTINUOUS: Rule("backups", "critical", "Take a physical backup."),
    Type.SHIPPING: Rule("backups", "critical", "Remove the cause. The changes that wait are then stored."),
    Type.RESTORABLE: Rule("backups", "critical", "Remove the cause, then repeat the drill with `matriarch drill`."),
    Type.OBJECTIVES_MET: Rule("backups", "warning", "Follow the message, or change spec.objectives."),
    Type.RECOVERABLE_HERE: Rule("backups", "warning", "Install what is missing, or restore on a machine that has it."),
    Type.OUTSIDE_WORK_TREE: Rule("backups", "warning", "Run `matriarch init`, which makes a copy outside it."),
    Type.SETTINGS_CURRENT: Rule("backups", "warning", "Restart `matriarch serve`."),
    Type.WAL_EXPIRY: Rule("backups", "warning", "Remove the cause, or the archive keeps growing."),
    Type.VOLUME_PRESSURE: Rule("storage", "warning", "Grow the volume.", "True"),
    Type.VOLUMES_EXPANDED: Rule("storage", "warning", "Read the PVC's events."),
    Type.MIGRATIONS_APPLIED: Rule("migrations", "critical", "Run `matriarch doctor migrations{name}`."),
    Type.DATABASES_APPLIED: Rule("migrations", "warning", "Correct the Database, or what its message names."),
    Type.IMPORT_HEALTHY: Rule("migrations", "warning", "Read the Import's status."),
    Type.TABLES_PROTECTED: Rule(
        "security", "critical", "Correct the Database, or deploy the migration that it waits for."
    ),
    Type.ROLES_APPLIED: Rule("security", "warning", "Correct the DatabaseRole, or what its message names."),
    Type.LOGINS_SUCCEED: Rule("security", "warning", "Find the client with `matriarch logs{name}`."),
    Type.OWN_CERTIFICATE: Rule("security", "warning", "Correct the Secret of spec.tls."),
    Type.MAINTAINED: Rule("maintenance", "critical", "Remove the cause, then run `matriarch maintain{name}`."),
    Type.SCHEDULED_JOBS_HELD: Rule(
        "maintenance", "warning", "Review the jobs. Release them if you keep this copy.", "True"
    ),
    Type.INSTANCE_WARNINGS: Rule("maintenance", "warning", _AS_DESCRIBED, "True"),
    Type.SEARCH_INDEXES_CURRENT: Rule("search", "warning", "Read the SearchIndex's status. Searches may miss changes."),
    Type.CACHE_AVAILABLE: Rule("search", "warning", "Read the events of the cache's Pod."),
    # Advice
    Type.ADVICE: Rule("database", "info", "Review the setting.", "True"),
    Type.DATA_CHECKED: Rule("data", "info", "If this lasts, run `matriarch inspect integrity{name}`."),
    Type.INSTANCES_SPREAD: Rule("replication", "info", "Spread the instances, one replica at a time."),
    Type.BACKUPS_ENCRYPTED: Rule("backups", "info", "Turn encryption on, unless the store encrypts."),
    Type.BACKUPS_OFFSITE: Rule("backups", "info", "Add a bucket, as with BACKUP_S3_BUCKET."),
    Type.REPLACED_DATA_KEPT: Rule("storage", "info", "Release the data when you no longer need it.", "True"),
    Type.AUTOSCALING: Rule("database", "info", _AS_DESCRIBED),
}
_OF_ANOTHER_RELEASE = Rule("database", "info", _AS_DESCRIBED)

NO_FAULT_TYPES = frozenset({Type.RECONCILING, Type.WAITING, Type.HIBERNATED, Type.MIGRATING})
OF_OTHER_RESOURCES = frozenset({
    Type.COMPLETE, Type.CONFLICT, Type.CRON_JOBS_SEE_ROWS, Type.DOCUMENTS_REJECTED, Type.FAILED, Type.INDEXES_VALID,
    Type.LOCALE_MATCHES, Type.LOSSY_MAPPING, Type.PARTITIONS_PROTECTED, Type.SLOT_DROPPED, Type.SUSPECT, Type.SUSPENDED,
})  # fmt: skip
"""A database never has these. `cluster/dependants.py` repeats the faults among them under a type with a rule."""
_CHOSEN_REASONS = frozenset({"ReplicaCluster", "Hibernated", "Hibernating", "NotEnabled"})
"""These conditions are False because the user has asked for it."""
_REPEATED = frozenset({(Type.READY, "SourceAway")})
"""`FollowsSource` reports the same fault."""

_SEVERITY_BY_REASON: Mapping[tuple[Type, str], Severity] = {
    (Type.READY, "AgentsUnreachable"): "critical",
    (Type.SYNC_DEGRADED, "TooFewReplicas"): "critical",
    (Type.VOLUMES_EXPANDED, "ExpansionFailed"): "critical",
    (Type.VOLUMES_EXPANDED, "ExpansionPending"): "info",
    (Type.BACKUP_HEALTHY, "NoBackupYet"): "warning",
    (Type.BACKUP_HEALTHY, "NotScheduled"): "info",
    (Type.BACKUP_KEYS_PRESENT, "EarlierKeyMissing"): "warning",
    (Type.BACKUP_KEY_SAVED, "VolumeKeyNotSaved"): "info",
    (Type.STORE_INTACT, "ChangesLost"): "warning",
    (Type.STORE_INTACT, "EarlierBackupDamaged"): "warning",
    (Type.WAL_CONTINUOUS, "EarlierGap"): "warning",
    (Type.SHIPPING, "Starting"): "warning",
    (Type.SHIPPING, "HostedDatabase"): "warning",
    (Type.SHIPPING, "ArchivedElsewhere"): "info",
    (Type.SHIPPING, "AlreadyRunning"): "info",
    (Type.SHIPPING, "WaitingForBackup"): "warning",
    (Type.RESTORABLE, "DrillOverdue"): "warning",
    (Type.RESTORABLE, "DrillNotCompleted"): "warning",
    (Type.MIGRATIONS_APPLIED, "MigrationMissing"): "warning",
    (Type.MIGRATIONS_APPLIED, "InvalidIndexes"): "warning",
    (Type.MIGRATIONS_APPLIED, "WaitingForLock"): "warning",
    (Type.MAINTAINED, "TaskUnfinished"): "warning",
    (Type.MAINTAINED, "LastRunFailed"): "warning",
    (Type.OWN_CERTIFICATE, "Distributing"): "info",
}

STORE_REASONS = frozenset({
    "NotConfigured", "NoStore", "UnknownStore", "MissingClaim", "StoreUnavailable", "StoreRefused", "BucketMissing",
    "BucketNotLocked", "StoreOverwrites", "PrefixOwnedByAnother", "ClockSkewed", "BackupsLost", "BackupNotFound",
    "StoreInaccessible",
})  # fmt: skip
PERMISSION_REASONS = frozenset({
    "CredentialsMissing", "CredentialsRefused", "PermissionDenied", "MissingSecret", "MissingSecretKey",
    "InvalidSecret", "KeyMissing", "BadKey", "WrongKey", "KeyLost", "KeyGone", "KeyReplaced",
})  # fmt: skip
SPACE_REASONS = frozenset({"StoreFull", "NoRoom"})

_BACKUP_STEPS: Mapping[str, str] = {
    **dict.fromkeys(STORE_REASONS, "Correct the store's address or settings, and check the network path to it."),
    **dict.fromkeys(PERMISSION_REASONS, "Correct the credentials, the key or the role's privileges."),
    **dict.fromkeys(SPACE_REASONS, FREE_SPACE),
    "CredentialsRefused": "Correct the folder's permissions or the credentials, whichever the message names.",
    "PermissionDenied": "Grant the permission that is missing on the folder, the bucket or the database.",
    "NotConfigured": "Add a store and a BackupSchedule.",
    "NoStore": "Run `matriarch init`, or set BACKUP_STORE.",
    "NoBackup": "Run `matriarch backup{name}`, and schedule it.",
    "NoBackupYet": "Wait for it, or run `matriarch backup{name}`.",
    "NotScheduled": "Create a BackupSchedule, or resume one.",
    "BaseBackupMissing": "Find out what deleted it. The store is being checked, and a new backup follows.",
    "ArchiveUnreadable": "Correct what the message names. It is read again within three minutes.",
    "DatabaseNotFound": _RESTORE_FILE,
    "RolledBack": "Run `matriarch backup{name}`.",
    "Overdue": "Run `matriarch backup{name}`, and check that the schedule still runs.",
    "DatabaseEmptied": "Restore the data, then run `matriarch backup{name}`. Otherwise this is reported for a week.",
    "WaitingForRestart": "Run `matriarch restart{name}` unless an update is running. Then take a physical backup.",
    "PrefixOwnedByAnother": "Restore any lost data first. Backups are refused until the database has its own folder.",
    "NotArchiving": "Check that `matriarch serve` runs, and read its output.",
    "HostedDatabase": "Remove --continuous and BACKUP_CONTINUOUS.",
    "ArchivedElsewhere": "Run only one `matriarch serve --continuous` for this server and store.",
    "AlreadyRunning": "Run only one `matriarch serve --continuous` for this file.",
    "WalModeRequired": "Switch the database to WAL mode with `PRAGMA journal_mode = WAL`.",
    "TablespaceExists": "Move its tables and indexes to pg_default, and drop it.",
    "WalGap": "Wait for the base backup that a running `matriarch serve --continuous` takes.",
    "EarlierGap": "Find out what caused the gap. It is reported until it has left the retention period.",
    "StoreInaccessible": "Correct the store's settings or its Secret. It is then checked again.",
    "StaleDatabase": "Let Matriarch and the application use the same database, then run `matriarch backup{name}`.",
    "SchemasOmitted": "Let the role read them again, then run `matriarch backup{name}`. Or accept the omission.",
    "ClockSkewed": "Correct the clock, then run `matriarch backup{name}`.",
    "MemberUnprotected": "Run `matriarch status MEMBER{namespace}` for that member.",
    "BackupsLost": RULES[Type.STORE_INTACT].next_step,
    "KeyGone": RULES[Type.BACKUP_KEYS_PRESENT].next_step,
    "KeyReplaced": _ROTATE,
    "ChangesLost": "Check the store's disk. `matriarch verify --recovery` shows what can be restored.",
    "EarlierBackupDamaged": "Check the store's disk with `matriarch verify`. The command delete-backup removes one.",
    "SettingsInvalid": _AS_DESCRIBED,
    "KeyNotSaved": "Save the key on another machine, and acknowledge that.",
    "StoreInWorkTree": "Add a bucket, or a directory outside the project, to BACKUP_STORE.",
    "EarlierKeyMissing": _ROTATE,
}
_OTHER_STEPS: Mapping[str, str] = {
    "AgentsUnreachable": "Allow port 7443 from the operator in your NetworkPolicies.",
    "LeaseAhead": f"The primary has changed. If the status does not follow within a minute, read {_OPERATOR_LOG}.",
    "NotConnected": "Start the instance. If it was removed for good, drop its replication slot.",
    "Unreachable": "Check the URL and the server.",
    "DatabaseNotFound": _RESTORE_FILE,
    "DatabaseCorrupt": "Stop the application and run `matriarch restore`, which keeps the damaged file.",
    "DamageFound": "Repair or restore the database, then run `matriarch maintain{name} --task integrity`.",
    "ExpansionFailed": "Raise the provider's quota or wait for its rate limit; see the PVC.",
    "ExpansionPending": "If this lasts, read the PVC's events. Some volumes grow only on a restart.",
    "VolumeFull": "Grow the volume, or free space as the message describes.",
    "VolumeGrowing": "If this lasts, read the PVC's events.",
    "TooFewReplicas": "Commits wait until enough synchronous replicas are back.",
    "WaitingForLock": "The release continues once that session has released its lock.",
    "LinkDown": "Bring the writer back, or read the conflict in the log of the link's target.",
    "HomeUnavailable": "Bring that writer back. If its data is gone for good, delete its DatabaseCluster and volumes.",
}
_FIND_BACKUP = "Find a backup to restore with `matriarch backups{name}`."
_CLUSTER_STEPS_BY_REASON: Mapping[str, str] = {
    **dict.fromkeys(SPACE_REASONS, "Grow the volume or the quota, or shorten the BackupSchedule's retention."),
    "DatabaseNotFound": _FIND_BACKUP,
    "DatabaseCorrupt": _FIND_BACKUP,
    "WalGap": "Wait for the base backup that the operator takes, or run `matriarch backup{name} --method physical`.",
    "NotConnected": "Read the events of its Pod, and `matriarch logs{name}`.",
    "EarlierBackupDamaged": "Check the store with `matriarch verify --store STORE`. Then delete that Backup.",
    "OnlyLocal": "Add a bucket to spec.backup.stores.",
}
_CLUSTER_STEPS_BY_TYPE: Mapping[Type, str] = {
    Type.AVAILABLE: "Read `matriarch logs{name}`.",
    Type.INSTANCE_READY: "Read `matriarch logs{name}`.",
    Type.REPLICAS_HEALTHY: "Read `matriarch logs{name}`, and check the path from the replica to its upstream.",
    Type.RESTORABLE: "Remove the cause, then repeat the drill with `matriarch drill SCHEDULE{namespace}`.",
    Type.WAL_CONTINUOUS: "Run `matriarch backup{name} --method physical`.",
}


def cluster_step(kind: Type, reason: str, step: str) -> str:
    """Return what replaces a rule's next step in Kubernetes. A step for the reason wins over one for the type."""
    is_general = kind in RULES and step == RULES[kind].next_step
    return _CLUSTER_STEPS_BY_REASON.get(reason) or (_CLUSTER_STEPS_BY_TYPE.get(kind, step) if is_general else step)


def rule_for(kind: Type, status: str, reason: str) -> Rule | None:
    """Return the rule for a condition with this type, status and reason, or None if it reports no fault."""
    if kind in NO_FAULT_TYPES or reason in _CHOSEN_REASONS or (kind, reason) in _REPEATED:
        return None
    rule = RULES.get(kind, _OF_ANOTHER_RELEASE)
    if status != rule.fault_status and reason != "NoBackupYet":  # That one is Unknown, but nothing can be restored.
        return None
    steps = _BACKUP_STEPS if rule.area == "backups" else _OTHER_STEPS
    return replace(
        rule,
        area="data" if reason == "DamageFound" else rule.area,
        severity=_SEVERITY_BY_REASON.get((kind, reason), rule.severity),
        next_step=steps.get(reason, rule.next_step),
    )
