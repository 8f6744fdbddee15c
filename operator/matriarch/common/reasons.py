"""The reasons that backup, restore and store errors carry. They appear in Job results and in conditions."""

from __future__ import annotations

import enum


class Reason(enum.StrEnum):
    """The outcome of a Job, used as the reason of a condition. The exit code shows whether a retry can help."""

    # Success.
    COMPLETED = "Completed"
    # Temporary failures: exit code 10, and the Job retries.
    STORE_UNAVAILABLE = "StoreUnavailable"  # no response, 5xx or throttling, including during an upload
    SOURCE_UNAVAILABLE = "SourceUnavailable"  # no server accepts the connection
    SOURCE_CHANGED = "SourceChanged"  # the server was promoted, restarted or cancelled a query during the dump
    DUMP_FAILED = "DumpFailed"  # pg_dump failed for an unknown reason
    TARGET_UNAVAILABLE = "TargetUnavailable"
    STORE_FULL = "StoreFull"  # a local volume is full, or a quota is exceeded
    CANCELLED = "Cancelled"  # SIGTERM; nothing is left behind
    INTERNAL = "InternalError"  # a bug; the log has the details
    # Refused requests: exit code 20. These need manual intervention.
    BAD_SPEC = "BadSpec"
    KEY_MISSING = "KeyMissing"
    KEY_NOT_SAVED = "KeyNotSaved"  # only this machine has the generated key of a bucket
    BAD_KEY = "BadKey"  # the key file exists but does not contain 32 bytes
    WRONG_KEY = "WrongKey"
    UNENCRYPTED = "Unencrypted"  # a key was given but the backup is unencrypted, so it may have been replaced
    BUCKET_MISSING = "BucketMissing"
    BUCKET_NOT_LOCKED = "BucketNotLocked"  # object lock is requested, but the bucket was created without it
    NOT_VERSIONED = "NotVersioned"  # an earlier state is requested, but the bucket has no versioning
    CREDENTIALS_MISSING = "CredentialsMissing"
    CREDENTIALS_REFUSED = "CredentialsRefused"
    STORE_REFUSED = "StoreRefused"  # the store rejects the request for another reason
    STORE_OVERWRITES = "StoreOverwrites"  # the store ignores the conditional writes that prevent overwrites
    EXPIRY_FAILED = "ExpiryFailed"  # the store can be read, but rejects a deletion
    CLOCK_SKEWED = "ClockSkewed"
    PREFIX_OWNED_BY_ANOTHER = "PrefixOwnedByAnother"
    BACKUP_NOT_FOUND = "BackupNotFound"
    BACKUP_AMBIGUOUS = "BackupAmbiguous"
    MANIFEST_MISSING = "ManifestMissing"  # objects without a manifest are not a backup
    VERSION_UNSUPPORTED = "VersionUnsupported"  # the version of the format, the server or a tool
    PERMISSION_DENIED = "PermissionDenied"  # the role cannot read something that the backup must include
    DATABASE_CLOSED = "DatabaseClosed"  # a database allows no connections, and will be replaced after this backup
    FOREIGN_PARTITIONS = "ForeignPartitions"  # a table has rows on other servers, which a dump would lack
    TARGET_NOT_EMPTY = "TargetNotEmpty"
    DATABASE_NOT_FOUND = "DatabaseNotFound"  # the SQLite file does not exist
    STALE_DATABASE = "StaleDatabase"  # the application has left the database that its project backs up
    TABLE_NOT_FOUND = "TableNotFound"  # the backup has no table of that name
    UNSUPPORTED_TABLE = "UnsupportedTable"  # such as a view, or a table whose rows the backup lacks
    DATABASE_IN_USE = "DatabaseInUse"  # a process has the SQLite file open, so it cannot be replaced
    WAL_MODE_REQUIRED = "WalModeRequired"  # a scan of the SQLite file would block its writers for too long
    WRONG_ENGINE = "WrongEngine"  # a SQLite backup was given to PostgreSQL, or the reverse
    TARGET_IS_REPLICA = "TargetIsReplica"
    # the target admits clients while its data would be replaced, so the Restore was abandoned
    TARGET_OPEN = "TargetOpen"
    NO_ROOM = "NoRoom"  # the target's volume is or would become full; the target is unchanged
    SUSPECT = "Suspect"  # a physical backup that found corrupt pages when it was taken
    BACKUP_PINNED = "BackupPinned"  # a pinned backup cannot be deleted
    LAST_GOOD_BACKUP = "LastGoodBackup"  # the last good backup cannot be deleted
    TARGET_TOO_EARLY = "TargetTooEarly"  # the recovery target is before the end of the backup
    TARGET_TOO_LATE = "TargetTooLate"  # the recovery target is after the newest archived WAL
    WAL_MISSING = "WalMissing"
    WAL_NOT_REPLAYABLE = "WalNotReplayable"  # the target is after CREATE TABLESPACE, or a start with minimal WAL
    TABLESPACE_EXISTS = "TablespaceExists"  # continuous backups cannot take a base backup
    TARGET_NOT_REACHED = "TargetNotReached"  # all archived WAL was replayed without reaching the recovery target
    CANNOT_UNDO = "CannotUndo"  # undo does not support the transaction, or the schema has changed since
    NEEDED_BY_INCREMENT = "NeededByIncrement"  # an incremental backup depends on the backup to be deleted
    FULL_BACKUP_NEEDED = "FullBackupNeeded"  # only an incremental backup is allowed, and it has no usable parent
    EXTENSION_MISSING = "ExtensionMissing"  # the new major version lacks an extension that a database has
    NOT_UPGRADABLE = "NotUpgradable"  # an upgrade would lose an object, such as a logical slot
    UPGRADE_FAILED = "UpgradeFailed"  # pg_upgrade or a step around it failed; the old data is unchanged
    # Corrupt or unexpected data: exit code 30. These need investigation.
    OBJECT_CORRUPT = "ObjectCorrupt"
    OBJECT_MISSING = "ObjectMissing"
    MANIFEST_CORRUPT = "ManifestCorrupt"
    DATABASE_CORRUPT = "DatabaseCorrupt"  # a SQLite file is damaged, or is not a database
    RESTORE_FAILED = "RestoreFailed"  # a statement failed in psql; the target is unchanged
    # A row count, hash, sequence or pg_amcheck check failed. The target is unchanged.
    VERIFICATION_FAILED = "VerificationFailed"
    # Drills only.
    EMPTY_BACKUP = "EmptyBackup"  # the backup restores, but contains no user data
    QUERY_FAILED = "QueryFailed"  # one of the user's check queries failed
    OUT_OF_MEMORY = "OutOfMemory"
    TIMED_OUT = "TimedOut"
