"""Put retention on hold while a failed drill suggests that the backups may be damaged.

Damage that no checksum reveals is in every backup made since it occurred. Rules that only count days would delete the
last undamaged backups while every drill fails. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.decide.restore.drill import LastDrill

_INCONCLUSIVE = frozenset(
    {
        # The drill lacked space, a node or time.
        "TimedOut",
        "OutOfMemory",
        "NoRoom",
        "JobFailed",
        "JobVanished",
        "JobRefused",
        "NoResult",
        "Cancelled",
        "TargetUnavailable",
        # The drill never got as far as reading the data.
        "NoBackup",
        "MissingCluster",
        "UnknownStore",
        "UnsupportedVersion",
        "QueriesTooLong",
        "BadSpec",
        "VersionUnsupported",
        "MissingSecret",
        "MissingSecretKey",
        "MissingClaim",
        "InvalidSecret",
        "KeyMissing",
        "BadKey",
        "WrongKey",
        "StoreUnavailable",
        "StoreFull",
        "StoreRefused",
        "BucketMissing",
        "CredentialsMissing",
        "CredentialsRefused",
        "ClockSkewed",
    }
)
"""Failure reasons that are unrelated to the backup's content. Any other reason, even a new one, casts doubt on it."""
_FULL = "No space left on device"
"""The C library's text for ENOSPC, which PostgreSQL and its tools pass on."""

DRILL_FAILED = "DrillFailed"
"""`status.retention.frozenReason` while retention is on hold."""


def blocking_drill(newest_first: Iterable[LastDrill]) -> LastDrill | None:
    """Return the drill that puts retention on hold: the newest conclusive one, if it failed."""
    conclusive = next((d for d in newest_first if is_conclusive(d)), None)
    return conclusive if conclusive is not None and not conclusive.passed else None


def is_conclusive(drill: LastDrill) -> bool:
    """Return whether the drill's outcome is conclusive about the backup."""
    return drill.passed or (drill.reason not in _INCONCLUSIVE and _FULL not in drill.message)


def hold_message(drill: LastDrill, schedule: str) -> str:
    """Return the message for `status.retention.frozen`."""
    return (
        f"The drill of Backup {drill.backup} failed ({drill.reason}), and later backups may have the same "
        "problem. Nothing is deleted until a drill passes. Fix the cause shown in status.drills, take a "
        f"backup, then run `matriarch drill {schedule}`. If the store fills up meanwhile, enlarge it, or "
        "remove backups that you know are damaged with `matriarch delete-backup`. If the drill itself is at "
        "fault, correct spec.drill, or remove it and the annotation matriarch.dev/drill."
    )
