"""Decide which errors show that a backup is bad, and which later success refutes them. Pure.

Checks differ in depth. A backup whose bytes are intact can still fail to load, so a nightly `verify` must not clear the
failure of a drill. The values of `Depth` are stored.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from matriarch.common.errors import Blame
from matriarch.common.reasons import Reason


class Depth(StrEnum):
    """How thoroughly a backup was checked. Each depth includes those before it."""

    READ = "read"
    """Every stored byte was compared with the manifest."""
    RESTORE = "restore"
    """The data was loaded, and its rows were compared with the manifest."""
    DRILL = "drill"
    """A server started on the data, and passed its integrity check."""
    HEAPALLINDEXED = "heapallindexed"
    """The drill also compared the indexes with their tables."""

    def includes(self, other: Depth) -> bool:
        return list(Depth).index(self) >= list(Depth).index(other)


@dataclass(frozen=True, slots=True)
class FailedCheck:
    depth: Depth
    reason: str
    time: str

    def __str__(self) -> str:
        check = {Depth.READ: "verification", Depth.RESTORE: "a restore"}.get(self.depth, "a drill")
        return f"failed {check} at {self.time} ({self.reason})"

    def advice(self, backup: str) -> str:
        """Return how to clear the record, if it was mistaken."""
        option = " --heapallindexed" if self.depth is Depth.HEAPALLINDEXED else ""
        return f"`matriarch drill --backup {backup}{option}` checks it again."


_DAMAGED_OBJECT = (Reason.MANIFEST_CORRUPT, Reason.OBJECT_CORRUPT, Reason.OBJECT_MISSING)

NO_EVIDENCE = "This does not show that the backup is damaged."
"""Explains that a failed check may be due to a difference between the two machines."""


def shows_bad_backup(depth: Depth, reason: str, blame: Blame | None) -> bool:
    """Return whether a `Corrupt` error during a check of this depth is the backup's fault.

    Beyond READ, a damaged object belongs to the WAL archive, which an earlier backup would need too.
    """
    if depth is Depth.READ:
        return reason in _DAMAGED_OBJECT
    if blame == "machine":
        return False
    if reason == Reason.RESTORE_FAILED:  # A start or a load fails for countless reasons of the machine.
        return blame == "data"
    return reason in (Reason.VERIFICATION_FAILED, Reason.DATABASE_CORRUPT)


def blames_backup(reason: str, blame: Blame | None) -> bool:
    """Return whether a Job failed to restore because of the backup, and not because of the machine that tried it."""
    if reason in (*_DAMAGED_OBJECT, Reason.BACKUP_NOT_FOUND):
        return blame != "machine"
    return shows_bad_backup(Depth.RESTORE, reason, blame)
