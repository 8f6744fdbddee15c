"""Explain why a temporary server exited during a replay, from its log and the WAL fetcher's failures. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.backup.postgresql.drill.settings import last_log_error
from matriarch.backup.postgresql.wal_archive.fetcher import FetchResult
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.failure_causes import blame_for, is_transient, shows_full_disk

_TARGET_NOT_REACHED = "recovery ended before configured recovery target was reached"
_WITHIN_BACKUP = "requested recovery stop point is before consistent recovery point"
_FETCH_FAILED = "could not restore file"
_DAMAGED = (Reason.OBJECT_CORRUPT, Reason.MANIFEST_CORRUPT, ArchiveReason.BAD_SEGMENT)


def ran_out_of_wal(log_lines: Sequence[str]) -> bool:
    return any(_TARGET_NOT_REACHED in line for line in log_lines)


def replay_error(log_lines: Sequence[str], failures: Sequence[FetchResult]) -> MatriarchError:
    """Return Unavailable if a retry may help, Corrupt if the WAL or the backup is at fault, and otherwise Refused."""
    log = "\n".join(log_lines)
    if shows_full_disk(log):
        return _disk_full()
    if failures:  # PostgreSQL knows only that restore_command failed.
        return _fetch_error(failures[-1])
    if _WITHIN_BACKUP in log:
        return Refused(
            "The recovery target is before the end of this backup, so it cannot be reached; choose an "
            "earlier backup or a later target.",
            reason=Reason.TARGET_NOT_REACHED,
        )
    cause = last_log_error(log)
    was_killed = not cause.startswith(("FATAL:", "PANIC:"))
    if was_killed or _FETCH_FAILED in cause or is_transient(cause):
        return Unavailable(f"PostgreSQL exited before recovery completed: {cause}", reason=Reason.TARGET_UNAVAILABLE)
    message = f"PostgreSQL failed to start on the restored data: {cause}"
    return Corrupt(message, reason=Reason.RESTORE_FAILED, blame=blame_for(cause))


def _fetch_error(failure: FetchResult) -> MatriarchError:
    message = f"The WAL archive could not be replayed: {failure.file}: {failure.text.rstrip('.')}."
    if not failure.reason:  # The store was unavailable for minutes, which is no evidence of damage.
        return Unavailable(message, reason=Reason.STORE_UNAVAILABLE)
    if failure.reason == Reason.NO_ROOM:
        return _disk_full()
    if failure.reason == Reason.WAL_NOT_REPLAYABLE:
        return Refused(failure.text, reason=failure.reason)
    if failure.reason in _DAMAGED:
        return Corrupt(f"{message} Choose an earlier target.", reason=Reason.OBJECT_CORRUPT)
    return Refused(message, reason=failure.reason)


def _disk_full() -> Refused:
    return Refused("The disk filled up while WAL was replayed. Choose a larger scratch space.", reason=Reason.NO_ROOM)
