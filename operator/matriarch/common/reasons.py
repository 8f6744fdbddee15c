"""The reasons that backup, restore and store errors carry. They appear in Job results and in conditions."""

from __future__ import annotations

import enum


class Reason(enum.StrEnum):
    """Why a Job ended as it did: the reason of a condition. The exit code says whether another try can help."""

    # Done.
    COMPLETED = "Completed"
    # Not now: exit code 10, the Job tries again.
    STORE_UNAVAILABLE = "StoreUnavailable"  # no answer, 5xx, slow down; also in the middle of an upload
    SOURCE_UNAVAILABLE = "SourceUnavailable"  # no server accepts the connection
    SOURCE_CHANGED = "SourceChanged"  # promoted, restarted or cancelled a query in the middle of the dump
    DUMP_FAILED = "DumpFailed"  # pg_dump, for a reason we do not know
    TARGET_UNAVAILABLE = "TargetUnavailable"
    STORE_FULL = "StoreFull"  # local volume or quota
    CANCELLED = "Cancelled"  # SIGTERM; nothing is left behind
    INTERNAL = "InternalError"  # a bug: its text is in the log
    # Refused as it stands: exit code 20, a person has to change something.
    BAD_SPEC = "BadSpec"
    KEY_MISSING = "KeyMissing"
    BAD_KEY = "BadKey"  # the file is there but holds no 32 bytes
    WRONG_KEY = "WrongKey"
    UNENCRYPTED = "Unencrypted"  # a key was given, the backup is in the clear: somebody may have replaced it
    BUCKET_MISSING = "BucketMissing"
    BUCKET_NOT_LOCKED = "BucketNotLocked"  # object lock is asked for, and the bucket was made without
    NOT_VERSIONED = "NotVersioned"  # an earlier state is asked for, and the bucket keeps none
    CREDENTIALS_MISSING = "CredentialsMissing"
    CREDENTIALS_REFUSED = "CredentialsRefused"
    STORE_REFUSED = "StoreRefused"  # the store answers, but refuses the request for another reason
    STORE_OVERWRITES = "StoreOverwrites"  # it ignores the condition by which nothing is ever replaced
    CLOCK_SKEWED = "ClockSkewed"
    PREFIX_OWNED_BY_ANOTHER = "PrefixOwnedByAnother"
    BACKUP_NOT_FOUND = "BackupNotFound"
    BACKUP_AMBIGUOUS = "BackupAmbiguous"
    MANIFEST_MISSING = "ManifestMissing"  # objects without a manifest are not a backup
    VERSION_UNSUPPORTED = "VersionUnsupported"  # of the format, the server or a tool
    PERMISSION_DENIED = "PermissionDenied"  # the role may not read something that belongs into the backup
    DATABASE_CLOSED = "DatabaseClosed"  # it allows no connections, and will be replaced after this backup
    TARGET_NOT_EMPTY = "TargetNotEmpty"
    TARGET_IS_REPLICA = "TargetIsReplica"
    TARGET_OPEN = "TargetOpen"  # clients are let in while their data would be replaced: the Restore was given up
    NO_ROOM = "NoRoom"  # the target's volume is full, or would be; the target is as it was
    SUSPECT = "Suspect"  # a physical backup whose pages were bad when it was made
    LAST_GOOD_BACKUP = "LastGoodBackup"  # refused to delete it
    TARGET_TOO_EARLY = "TargetTooEarly"  # a recovery's moment is before the backup's end
    TARGET_TOO_LATE = "TargetTooLate"  # it is after the newest archived WAL
    WAL_MISSING = "WalMissing"
    TARGET_NOT_REACHED = "TargetNotReached"  # all archived WAL was replayed, and the moment did not come
    NEEDED_BY_INCREMENT = "NeededByIncrement"  # refused to delete it: an incremental backup builds on it
    # Data is not what it should be: exit code 30, a person has to look.
    OBJECT_CORRUPT = "ObjectCorrupt"
    OBJECT_MISSING = "ObjectMissing"
    MANIFEST_CORRUPT = "ManifestCorrupt"
    RESTORE_FAILED = "RestoreFailed"  # psql refused a statement; the target is as it was
    VERIFICATION_FAILED = "VerificationFailed"  # a count, a hash, a sequence or pg_amcheck; the target is as it was
    # Of drills alone.
    EMPTY_BACKUP = "EmptyBackup"  # it restores, and holds nothing of the user's
    QUERY_FAILED = "QueryFailed"  # one of the user's
    TIMED_OUT = "TimedOut"
