"""What failed drills say of the backups that are there: while one may be damaged, retention deletes none.

Damage that no checksum shows is in every backup since it began. Rules that only count days would delete those from
before it while each drill fails. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.decide.restore.drill import LastDrill

_SAYS_NOTHING = frozenset(
    {
        # no room, no node, no time
        "TimedOut", "OutOfMemory", "NoRoom", "JobFailed", "JobVanished", "JobRefused", "NoResult", "Cancelled",
        "TargetUnavailable",
        # it never came to the data
        "NoBackup", "MissingCluster", "UnknownStore", "UnsupportedVersion", "QueriesTooLong", "BadSpec",
        "VersionUnsupported", "MissingSecret", "MissingSecretKey", "MissingClaim", "InvalidSecret", "KeyMissing",
        "BadKey", "WrongKey", "StoreUnavailable", "StoreFull", "StoreRefused", "BucketMissing", "CredentialsMissing",
        "CredentialsRefused", "ClockSkewed",
    }
)  # fmt: skip
"""Reasons for which a drill fails whatever the backup is like. All others are a doubt, also one that is new."""
_FULL = "No space left on device"
"""The C library's text for ENOSPC, which PostgreSQL and its tools pass on."""

DRILL_FAILED = "DrillFailed"
"""`status.retention.frozenReason` while retention is on hold."""


def doubted(newest_first: Iterable[LastDrill]) -> LastDrill | None:
    """The drill for which retention stands still: the newest that says anything of a backup, if it failed."""
    telling = next((d for d in newest_first if tells(d)), None)
    return telling if telling is not None and not telling.passed else None


def tells(drill: LastDrill) -> bool:
    """Whether it says anything of the backup."""
    return drill.passed or (drill.reason not in _SAYS_NOTHING and _FULL not in drill.message)


def frozen_by(drill: LastDrill, schedule: str) -> str:
    """For `status.retention.frozen`."""
    return (
        f"The drill of Backup {drill.backup} failed ({drill.reason}), and the same may be wrong with those after it. "
        "Nothing is deleted until a drill passes. "
        f"Mend what status.drills names, back up, then `matriarch drill {schedule}`. If the store fills up "
        "meanwhile, make it larger, or delete by `matriarch delete-backup` what you know to be damaged. If the drill "
        "is wrong and not the backup, correct spec.drill, or remove it and the annotation matriarch.dev/drill."
    )
