"""What each condition of a database means: when it is a fault, how serious that is, and what to do next.

A database outside Kubernetes is described with the same conditions. `doctor` fails for a critical problem, and
`status` for one in the areas `backups` and `data`. Scripts rely on both, so raising a severity changes an exit code.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from matriarch.reports.health import Area, Severity


@dataclass(frozen=True, slots=True)
class Rule:
    area: Area
    severity: Severity
    next_step: str
    """`{name}` becomes a space and the cluster's name, or nothing outside Kubernetes."""
    fault_status: str = "False"


FREE_SPACE = "Grow the volume or the quota, or delete old backups with `matriarch expire`."
_BACK_UP = "Remove the cause, then run `matriarch backup{name}`."
_SEE_GAPS = "`matriarch verify --store STORE --recovery` shows what can be restored."
_ROTATE = "Put the earlier key back, or use it in `matriarch keys rotate`."
_AS_DESCRIBED = "Correct what the message names."
_REACH_SOURCE = "Correct what the message names, or check the source's address, its pg_hba.conf and the network."

# Problems of one severity are listed in this order.
RULES: Mapping[str, Rule] = {
    "StatusCurrent": Rule("database", "warning", "Check the operator's Pods and log."),
    "Available": Rule("database", "critical", "Read the database's log."),
    "Stalled": Rule("database", "critical", "This needs manual intervention, as the message describes.", "True"),
    "Ready": Rule("database", "warning", "If this lasts, run `matriarch doctor{name}`."),
    "Restoring": Rule("database", "warning", "Wait until the Restore is complete.", "True"),
    "PoolerAvailable": Rule("database", "warning", "Read the pooler's log."),
    "PrimarySlow": Rule("database", "warning", "A failover would not help; remove the cause.", "True"),
    "DataIntact": Rule("data", "critical", "Check the disk, then run `matriarch inspect integrity{name}`."),
    "WritersConsistent": Rule("data", "critical", "Compare and repair the writers with `matriarch writers`."),
    "PossibleLoss": Rule("data", "warning", "Check which writes are missing, then acknowledge the loss.", "True"),
    "PredecessorFound": Rule("data", "warning", "`matriarch backups --store STORE` lists its backups.", "True"),
    "WritesNotRestored": Rule("data", "warning", _SEE_GAPS, "True"),
    "FollowsSource": Rule("replication", "critical", _REACH_SOURCE),
    "ReplicasHealthy": Rule("replication", "critical", "Read the replica's log, and check the path to its upstream."),
    "SyncDegraded": Rule("replication", "warning", "Bring the missing replicas back.", "True"),
    "InstanceReady": Rule("replication", "critical", "Read the instance's log."),
    "ReplicaCurrent": Rule("replication", "warning", "Check the replica's disk, CPU, network and long queries."),
    "BackupKeysPresent": Rule("backups", "critical", "Put the key back from its saved copy."),
    "BackupHealthy": Rule("backups", "critical", _BACK_UP),
    "StoreIntact": Rule("backups", "critical", "Find out what deleted the data, then run `matriarch backup{name}`."),
    "ArchivingWal": Rule("backups", "critical", "Remove the cause. The WAL that waits is then archived."),
    "WalContinuous": Rule("backups", "critical", "Take a physical backup."),
    "Shipping": Rule("backups", "critical", "Remove the cause. The changes that wait are then stored."),
    "Restorable": Rule("backups", "critical", "Remove the cause, then repeat the drill with `matriarch drill`."),
    "ObjectivesMet": Rule("backups", "warning", "Follow the message, or change spec.objectives."),
    "WalExpiry": Rule("backups", "warning", "Remove the cause, or the archive keeps growing."),
    "VolumePressure": Rule("storage", "warning", "Grow the volume.", "True"),
    "VolumesExpanded": Rule("storage", "warning", "Read the PVC's events."),
    "MigrationsApplied": Rule("migrations", "critical", "Run `matriarch doctor migrations{name}`."),
    "ImportHealthy": Rule("migrations", "warning", "Read the Import's status."),
    "TablesProtected": Rule("security", "critical", "Correct the Database, or deploy the migration that it waits for."),
    "LoginsSucceed": Rule("security", "warning", "Find the client with `matriarch logs{name}`."),
    "OwnCertificate": Rule("security", "warning", "Correct the Secret of spec.tls."),
    "Maintained": Rule("maintenance", "critical", "Remove the cause, then run `matriarch maintain{name}`."),
    "InstanceWarnings": Rule("maintenance", "warning", _AS_DESCRIBED, "True"),
    "SearchIndexesCurrent": Rule("search", "warning", "Read the SearchIndex's status. Searches may miss changes."),
    "CacheAvailable": Rule("search", "warning", "Read the events of the cache's Pod."),
    # Advice
    "Advice": Rule("database", "info", "Review the setting.", "True"),
    "DataChecked": Rule("data", "info", "If this lasts, run `matriarch inspect integrity`."),
    "InstancesSpread": Rule("replication", "info", "Spread the instances, one replica at a time."),
    "BackupKeySaved": Rule("backups", "info", "Save a copy of the key outside Kubernetes."),
    "BackupsEncrypted": Rule("backups", "info", "Turn encryption on, unless the store encrypts."),
    "BackupsOffsite": Rule("backups", "info", "Add a bucket, as with BACKUP_S3_BUCKET."),
    "ReplacedDataKept": Rule("storage", "info", "Release the data when you no longer need it.", "True"),
}
_OTHER = Rule("database", "info", _AS_DESCRIBED)

_NO_FAULT_TYPES = frozenset({"Reconciling", "Waiting", "Hibernated"})
_CHOSEN_REASONS = frozenset({"ReplicaCluster", "Hibernated", "Hibernating", "NotEnabled"})
"""These conditions are False because the user has asked for it."""
_REPEATED = frozenset({("Ready", "SourceAway")})
"""`FollowsSource` reports the same fault."""

_SEVERITY_BY_REASON: Mapping[tuple[str, str], Severity] = {
    ("Ready", "AgentsUnreachable"): "critical",
    ("SyncDegraded", "TooFewReplicas"): "critical",
    ("VolumesExpanded", "ExpansionFailed"): "critical",
    ("VolumesExpanded", "ExpansionPending"): "info",
    ("BackupHealthy", "NoBackupYet"): "warning",
    ("BackupKeysPresent", "EarlierKeyMissing"): "warning",
    ("Shipping", "Starting"): "warning",
    ("Shipping", "HostedDatabase"): "warning",
    ("Shipping", "ArchivedElsewhere"): "info",
    ("Shipping", "AlreadyRunning"): "info",
    ("Shipping", "WaitingForBackup"): "warning",
    ("Restorable", "DrillOverdue"): "warning",
    ("Restorable", "DrillNotCompleted"): "warning",
    ("MigrationsApplied", "MigrationMissing"): "warning",
    ("MigrationsApplied", "InvalidIndexes"): "warning",
    ("Maintained", "TaskUnfinished"): "warning",
    ("Maintained", "LastRunFailed"): "warning",
    ("OwnCertificate", "Distributing"): "info",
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
    "NotConfigured": "Add a store and a BackupSchedule.",
    "NoStore": "Run `matriarch init`, or set BACKUP_STORE.",
    "NoBackup": "Run `matriarch backup{name}`, and schedule it.",
    "NoBackupYet": "Wait for it, or run `matriarch backup{name}`.",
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
    "WalGap": "Wait for the base backup that `serve` takes.",
    "StoreInaccessible": "Correct the store's settings or its Secret. It is then checked again.",
    "StaleDatabase": "Let Matriarch and the application use the same database, then run `matriarch backup`.",
    "SchemasOmitted": "Let the role read them again, then run `matriarch backup`. Otherwise this lasts for a week.",
    "ClockSkewed": "Correct the clock, then run `matriarch backup{name}`.",
    "MemberUnprotected": "Run `matriarch status` for that member.",
    "BackupsLost": RULES["StoreIntact"].next_step,
    "KeyGone": RULES["BackupKeysPresent"].next_step,
    "KeyReplaced": _ROTATE,
    "EarlierKeyMissing": _ROTATE,
}
_OTHER_STEPS: Mapping[str, str] = {
    "AgentsUnreachable": "Allow port 7443 from the operator in your NetworkPolicies.",
    "NotConnected": "Start the instance. If it was removed for good, drop its replication slot.",
    "Unreachable": "Check the URL and the server.",
    "DatabaseCorrupt": "Keep a copy of the damaged file, and restore the newest good backup.",
    "DamageFound": "Repair or restore the database, then run `matriarch maintain{name} --task integrity`.",
    "ExpansionFailed": "Raise the provider's quota or wait for its rate limit; see the PVC.",
    "ExpansionPending": "If this lasts, read the PVC's events. Some volumes grow only on a restart.",
    "TooFewReplicas": "Commits wait until enough synchronous replicas are back.",
}


def rule_for(kind: str, status: str, reason: str) -> Rule | None:
    """Return the rule for a condition with this type, status and reason, or None if it reports no fault."""
    if kind in _NO_FAULT_TYPES or reason in _CHOSEN_REASONS or (kind, reason) in _REPEATED:
        return None
    rule = RULES.get(kind, _OTHER)
    if status != rule.fault_status and reason != "NoBackupYet":  # That one is Unknown, but nothing can be restored.
        return None
    steps = _BACKUP_STEPS if rule.area == "backups" else _OTHER_STEPS
    return replace(
        rule,
        area="data" if reason == "DamageFound" else rule.area,
        severity=_SEVERITY_BY_REASON.get((kind, reason), rule.severity),
        next_step=steps.get(reason, rule.next_step),
    )
