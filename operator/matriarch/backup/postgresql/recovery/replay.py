"""Run PostgreSQL on a restored directory: replay WAL to the recovery target, promote, and shut down cleanly.

The server has no network listener and no clients. None of the source's configuration applies, because it may refer to
files, libraries and memory that are not available here. The minimum settings that the data requires (`floors`, for
prepared transactions and their locks) come from pg_control. track_commit_timestamp is on, because otherwise the server
discards the existing commit timestamps. Subscriptions receive nothing during replay, and are disabled before any other
process starts the copy. The same holds for the links between the members of a sharded or multi-primary cluster.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

from matriarch.backup.postgresql import interrupted_import, subscriptions
from matriarch.backup.postgresql.drill.server import ServerExitedError, TemporaryServer
from matriarch.backup.postgresql.recovery.member_links import cut_member_links
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.postgres.timeline import Switch, parse_history
from matriarch.sql.sessions import DRIVER_ERRORS

_STOP_TIMEOUT = 1800.0  # Seconds allowed for the shutdown checkpoint of a large cache on a slow disk.
_READY_TIMEOUT = 30.0  # Seconds allowed for the server to respond once it reports "ready".
TARGET_NOT_REACHED_LINE = "recovery ended before configured recovery target was reached"
_WITHIN_BACKUP = "requested recovery stop point is before consistent recovery point"
_LAST = re.compile(r"last completed transaction was at log time (\S+ \S+)")
_NOT_GIVEN = re.compile(r"^matriarch-wal: (.+) \((\w+)\)$", re.MULTILINE)
_UNREADABLE = (Reason.KEY_MISSING, Reason.WRONG_KEY, Reason.UNENCRYPTED, Reason.VERSION_UNSUPPORTED)
_DAMAGED = (Reason.OBJECT_CORRUPT, Reason.MANIFEST_CORRUPT, ArchiveReason.BAD_SEGMENT)


@dataclass(frozen=True, slots=True)
class ReplayResult:
    """The result of a replay.

    `lsn` is the byte position at which the copy's timeline branched off the source's. `subscriptions` lists the
    disabled subscriptions, for messages.
    """

    timeline: int
    lsn: int
    last_commit: datetime | None
    line: tuple[Switch, ...]
    subscriptions: str = ""
    closed_by_import: str = ""  # the names of such databases


class NotReached(Refused):
    """All available WAL was replayed without reaching the target. `last_commit` is the time that PostgreSQL logged."""

    def __init__(self, last_commit: str) -> None:
        super().__init__(
            "Recovery replayed all available WAL without reaching the target. The last transaction was "
            f"committed at {last_commit or 'a time before the backup'}. Choose an earlier target, or `latest`.",
            reason=Reason.TARGET_NOT_REACHED,
        )


async def replay(temporary: TemporaryServer, tracker: ProgressTracker, *, own: bool) -> ReplayResult:
    """Start the server, replay to the target, promote it and stop it. `own` is passed to subscriptions.disable.

    Raises NotReached, Corrupt (RestoreFailed, ObjectCorrupt) or Refused if a retry cannot help, and Unavailable
    otherwise.
    """
    temporary.overrides = _settings((await temporary.read_control()).critical)
    temporary.forwards_log = True
    try:
        await temporary.start()
        last, disabled, closed = await _disable_subscriptions(temporary, own)
        replayed = replace(_end(temporary.data, last), subscriptions=disabled, closed_by_import=closed)
        tracker.step("Finishing")
        await cut_member_links(temporary.server)
        async with asyncio.timeout(_STOP_TIMEOUT):
            await temporary.shut_down()
    except TimeoutError:
        raise Unavailable("PostgreSQL did not stop in time.", reason=Reason.TARGET_UNAVAILABLE) from None
    except ServerExitedError:
        raise _error_from_log(temporary.log_lines.copy()) from None
    return replayed


def _settings(floors: Mapping[str, int]) -> dict[str, str]:
    """Return the settings that differ from a drill's, because this data is kept."""
    return {
        "fsync": "on",
        "full_page_writes": "on",
        "track_commit_timestamp": "on",
        "shared_buffers": "128MB",
        "max_wal_size": "2GB",
        "checkpoint_timeout": "30min",
        "log_min_messages": "warning",
        "log_timezone": "UTC",
        **{name: str(value) for name, value in floors.items()},
        "max_prepared_transactions": str(max(floors.get("max_prepared_transactions", 0), 256)),
    }


async def _disable_subscriptions(temporary: TemporaryServer, own: bool) -> tuple[datetime | None, str, str]:
    """Disable all subscriptions. Return the time of the last commit, their names, and those of closed databases."""
    try:
        async with (
            asyncio.timeout(_READY_TIMEOUT),
            temporary.server.session("template1", name="matriarch restore") as session,
        ):
            replayed_until = await session.fetchval("SELECT pg_catalog.pg_last_xact_replay_timestamp()")
            disabled = subscriptions.format_subscriptions(await subscriptions.disable(session, own=own))
            closed = await session.fetchval(interrupted_import.CLOSED_DATABASES)
    except (MatriarchError, *DRIVER_ERRORS) as error:
        raise Unavailable(
            f"Cannot query the recovered server: {safe_error_text(error)}", reason=Reason.TARGET_UNAVAILABLE
        ) from None
    assert replayed_until is None or isinstance(replayed_until, datetime)
    return replayed_until, disabled, closed


def _end(pgdata: Path, last: datetime | None) -> ReplayResult:
    """Find where replay ended from the newest timeline history file, which the promotion wrote."""
    histories: dict[int, tuple[Switch, ...]] = {}
    for path in (pgdata / "pg_wal").glob("*.history"):
        with contextlib.suppress(ValueError):
            number = int(path.name.removesuffix(".history"), 16)
            if line := parse_history(number, path.read_text()):
                histories[number] = line
    if not histories:
        raise Corrupt("The recovered server did not start a new timeline.", reason=Reason.RESTORE_FAILED)
    timeline = max(histories)
    return ReplayResult(timeline, histories[timeline][-1].lsn, last, histories[timeline])


def _error_from_log(log_lines: deque[str]) -> MatriarchError:
    text = "\n".join(log_lines)
    if TARGET_NOT_REACHED_LINE in text:
        last = _LAST.findall(text)
        return NotReached(last[-1] if last else "")
    # Prefer the WAL fetcher's error. PostgreSQL knows only that restore_command failed.
    for cause, reason in reversed(_NOT_GIVEN.findall(text)):
        if reason in _DAMAGED:
            message = f"The WAL archive could not be replayed: {cause} Choose an earlier target."
            return Corrupt(message, reason=Reason.OBJECT_CORRUPT)
        if reason in _UNREADABLE:
            return Refused(f"The WAL archive could not be replayed: {cause}", reason=reason)
    if _WITHIN_BACKUP in text:
        return Refused(
            "The recovery target is before the end of this backup, so it cannot be reached; choose an "
            "earlier backup or a later target.",
            reason=Reason.TARGET_NOT_REACHED,
        )
    wrong = [line for line in log_lines if "FATAL:" in line or "PANIC:" in line]
    word = " ".join((wrong or list(log_lines) or ["no output"])[-1].split())[:MAX_ERROR_EXCERPT]
    if "PANIC:" in text or "incorrect resource manager" in text or "is not a child of" in text:
        return Corrupt(f"PostgreSQL could not replay the WAL: {word}", reason=Reason.RESTORE_FAILED)
    return Unavailable(f"PostgreSQL exited before recovery completed: {word}", reason=Reason.TARGET_UNAVAILABLE)
