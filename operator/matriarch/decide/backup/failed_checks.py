"""Decide which errors show that a backup is bad, and which later success refutes them. Pure.

Checks differ in depth. A backup whose bytes are intact can still fail to load, so a nightly `verify` must not clear the
failure of a drill. The values of `Depth` are stored.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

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
"""Ends the message of a failed check whose cause may be a difference between the two machines."""

# How PostgreSQL and its tools report a lack of resources, an interruption or a lost connection.
_TRANSIENT = (
    *("no space left on device", "disk quota exceeded", "out of memory", "out of shared memory", "cannot allocate"),
    *("too many open files", "input/output error", "canceling statement", "deadlock detected", "too many clients"),
    *("connection to server", "server closed the connection", "terminating connection", "no connection to the server"),
)
# How they report that a file system or a build lacks something.
_UNSUITABLE_MACHINE = (
    *("permission denied", "read-only file system", "file too large", "not permitted", "not supported"),
    *("invalid argument", "not implemented", "temporarily unavailable", "stale file handle"),
)
# A start or a load fails for countless reasons of the machine, such as its locales, libraries and build options. Only
# these errors come from the data.
_DAMAGED_DATA = (
    *("PANIC:", "checkpoint record", "invalid page", "WAL ends before"),
    *("violates check constraint", "violates foreign key constraint", "violates not-null constraint"),
    *("violates unique constraint", "could not create unique index", "could not create exclusion constraint"),
    *("The dump ends in the middle", "that pg_dump does not generate"),
)


def is_transient(message: str) -> bool:
    return any(text in message.lower() for text in _TRANSIENT)


def is_machine_fault(message: str) -> bool:
    """Return whether the cause is, or may be, on the machine that ran the check."""
    is_unsuitable = any(text in message.lower() for text in _UNSUITABLE_MACHINE)
    return is_unsuitable or is_transient(message) or NO_EVIDENCE in message


def shows_damaged_data(reason: str, message: str) -> bool:
    """Return whether a restore or its check would have failed in this way on any machine."""
    if is_machine_fault(message):
        return False
    if reason == Reason.RESTORE_FAILED:
        return any(text in message for text in _DAMAGED_DATA)
    return reason in (Reason.VERIFICATION_FAILED, Reason.DATABASE_CORRUPT)


def shows_bad_backup(depth: Depth, reason: str, message: str) -> bool:
    """Return whether a `Corrupt` error during a check of this depth is the backup's fault.

    Beyond READ, a damaged object belongs to the WAL archive, which an earlier backup would need too.
    """
    if depth is Depth.READ:
        return reason in _DAMAGED_OBJECT
    return shows_damaged_data(reason, message)
