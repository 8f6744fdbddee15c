"""Run PostgreSQL on a restored directory: replay WAL to the recovery target, promote, and shut down cleanly.

The server has no network listener and no clients. None of the source's configuration applies, because it may refer to
files, libraries and memory that are not available here. The minimum settings that the data requires (`floors`, for
prepared transactions and their locks) come from pg_control. track_commit_timestamp is on, because otherwise the server
discards the existing commit timestamps. Subscriptions receive nothing during replay, and are disabled before any other
process starts the copy.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import re
import shutil
import signal
import sys
from collections import deque
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

from matriarch.backup.postgresql import interrupted_import, subscriptions
from matriarch.backup.postgresql.subprocesses import data_major, find_tool
from matriarch.backup.postgresql.wal_archive.config import ENVIRONMENT, ArchiveConfig
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import segment_start
from matriarch.postgres.restore_marker import origin_limits, unlogged_in_the_way
from matriarch.postgres.timeline import Switch, parse_history
from matriarch.sql.sessions import DRIVER_ERRORS, connect

log = logging.getLogger(__name__)

CLIENT = "/usr/local/bin/matriarch-wal"
FETCH_LIMIT = 600  # Seconds allowed for fetching one file, including any store outage.
_LOOK = 0.2  # Seconds between polls.
_STOP = 1800.0  # Seconds allowed for the shutdown checkpoint of a large cache on a slow disk.
_BEGINS = 60.0  # Seconds allowed for the WAL fetcher to start listening.
_READY = 30.0  # Seconds allowed for the server to respond once it reports "ready".
TARGET_NOT_REACHED_LINE = "recovery ended before configured recovery target was reached"
_WITHIN_BACKUP = "requested recovery stop point is before consistent recovery point"
_LAST = re.compile(r"last completed transaction was at log time (\S+ \S+)")
_NOT_GIVEN = re.compile(r"^matriarch-wal: (.+) \((\w+)\)$", re.MULTILINE)
_UNREADABLE = (Reason.KEY_MISSING, Reason.WRONG_KEY, Reason.UNENCRYPTED, Reason.VERSION_UNSUPPORTED)
_DAMAGED = (Reason.OBJECT_CORRUPT, Reason.MANIFEST_CORRUPT, ArchiveReason.BAD_SEGMENT)
_REPLAYS = re.compile(rb"recovering ([0-9A-F]{24})")


@dataclass(frozen=True, slots=True)
class Replayed:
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


def restore_command(socket: Path) -> str:
    return f"{CLIENT} --socket {socket} --timeout {FETCH_LIMIT} fetch %f %p"


@asynccontextmanager
async def serving_wal(config: ArchiveConfig) -> AsyncIterator[None]:
    """Run the WAL fetcher for the recovery of `config.pgdata`. Its prefetched files are removed on exit."""
    socket = Path(config.socket)
    fetcher = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "matriarch.archive.main", env={**os.environ, ENVIRONMENT: config.to_json()},
        stdin=asyncio.subprocess.DEVNULL,
    )  # fmt: skip
    try:
        for _ in range(int(_BEGINS / _LOOK)):
            if socket.exists() or fetcher.returncode is not None:  # noqa: ASYNC240 - the path is in memory
                break
            await asyncio.sleep(_LOOK)
        if not socket.exists():  # noqa: ASYNC240 - the path is in memory
            raise Unavailable("The WAL fetcher did not start; see the Job's log.", reason=Reason.INTERNAL)
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            fetcher.kill()
        await fetcher.wait()
        shutil.rmtree(config.spool, ignore_errors=True)
        socket.unlink(missing_ok=True)  # noqa: ASYNC240 - the path is in memory


async def replay(
    pgdata: Path, run: Path, floors: Mapping[str, int], begin: int, tracker: ProgressTracker, *, own: bool = False
) -> Replayed:
    """Start the server, replay to the target, promote it and stop it.

    `run` is an empty directory for the socket, `begin` is the LSN at which replay starts, and `own` is passed to
    subscriptions.disable.

    Raises NotReached, Corrupt (RestoreFailed, ObjectCorrupt) or Refused if a retry cannot help, and Unavailable
    otherwise. No server process is left running in any case.
    """
    try:
        return await _replay(pgdata, run, floors, begin, tracker, own)
    except Unavailable as error:
        if not unlogged_in_the_way(str(error)):
            raise
        return await _replay(pgdata, run, floors, begin, tracker, own)


async def _replay(
    pgdata: Path, run: Path, floors: Mapping[str, int], begin: int, tracker: ProgressTracker, own: bool
) -> Replayed:
    (run / "pg_hba.conf").write_text("local all all trust\n")  # The directory is private to this process.
    (run / "pg_ident.conf").write_text("")
    (run / "postgresql.conf").write_text("")
    log_lines: deque[str] = deque(maxlen=200)
    major = data_major(pgdata)
    process = await asyncio.create_subprocess_exec(
        find_tool("postgres", major), "-D", str(pgdata), *_settings(run, floors, major),
        env={"PATH": os.environ.get("PATH", ""), "LC_ALL": "C.UTF-8", "TZ": "UTC"},
        stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.PIPE,
        start_new_session=True,
    )  # fmt: skip
    listening = asyncio.create_task(_listen(process, log_lines))
    try:
        while not _is_ready(pgdata):
            if process.returncode is not None:
                await listening
                raise _error_from_log(log_lines)
            if (at := await asyncio.to_thread(_replaying, pgdata)) is not None:
                tracker.bytes_done = max(tracker.bytes_done, min(at - begin, tracker.bytes_total or at))
            await asyncio.sleep(_LOOK)
        last, disabled, closed = await _disable_subscriptions(run, own)
        replayed = replace(_end(pgdata, last), subscriptions=disabled, closed_by_import=closed)
        tracker.step("Finishing")
        process.send_signal(signal.SIGINT)
        async with asyncio.timeout(_STOP):
            await process.wait()
    except TimeoutError:
        raise Unavailable("PostgreSQL did not stop in time.", reason=Reason.TARGET_UNAVAILABLE) from None
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # Its children have their own sessions and exit when it does.
        await process.wait()
        await listening
    if process.returncode != 0:
        raise _error_from_log(log_lines)
    return replayed


def _settings(run: Path, floors: Mapping[str, int], major: int | None) -> list[str]:
    """Return the server's settings as command-line options, which override every configuration file."""
    values = {
        "config_file": str(run / "postgresql.conf"),
        "hba_file": str(run / "pg_hba.conf"),
        "ident_file": str(run / "pg_ident.conf"),
        "listen_addresses": "",
        "unix_socket_directories": str(run),
        "unix_socket_permissions": "0700",
        "port": "5432",
        "shared_preload_libraries": "",
        "session_preload_libraries": "",
        "ssl": "off",
        "archive_mode": "off",
        # An apply worker would add rows from after the target, and the source would never receive them.
        "max_logical_replication_workers": "0",
        **origin_limits(major),
        # Without hot standby, the source's limits need not be matched, and no query can delay replay.
        "hot_standby": "off",
        "track_commit_timestamp": "on",
        "shared_buffers": "128MB",
        "max_wal_size": "2GB",
        "checkpoint_timeout": "30min",
        "autovacuum": "off",
        "synchronous_standby_names": "",
        "fsync": "on",
        "full_page_writes": "on",
        "jit": "off",
        "logging_collector": "off",
        "log_destination": "stderr",
        "log_min_messages": "warning",
        "lc_messages": "C",
        "log_timezone": "UTC",
        **{name: str(value) for name, value in floors.items()},
        "max_prepared_transactions": str(max(floors.get("max_prepared_transactions", 0), 256)),
    }
    return [word for name, value in values.items() for word in ("-c", f"{name}={value}")]


async def _listen(process: asyncio.subprocess.Process, log_lines: deque[str]) -> None:
    assert process.stderr is not None
    while True:
        try:
            line = await process.stderr.readline()
        except ValueError:  # The line is longer than the buffer.
            continue
        if not line:
            return
        text = line.decode(errors="replace").rstrip()
        log_lines.append(text)
        log.info("postgres: %s", text)


def _is_ready(pgdata: Path) -> bool:
    """Return whether postmaster.pid reports "ready". Without hot standby, that happens only when recovery ends."""
    try:
        lines = (pgdata / "postmaster.pid").read_text().splitlines()
    except FileNotFoundError:
        return False
    return len(lines) >= 8 and lines[7].strip() == "ready"


def _replaying(pgdata: Path) -> int | None:
    """Return the start LSN of the segment that the startup process shows in its title, or None.

    The process is identified by its working directory, which is the data directory.
    """
    for entry in Path("/proc").iterdir():
        if not entry.name.isdecimal():
            continue
        with contextlib.suppress(OSError):
            found = _REPLAYS.search((entry / "cmdline").read_bytes())
            if found is not None and (entry / "cwd").samefile(pgdata):
                return segment_start(found[1].decode())
    return None


async def _disable_subscriptions(run: Path, own: bool) -> tuple[datetime | None, str, str]:
    """Disable all subscriptions. Return the time of the last commit, their names, and those of closed databases."""
    try:
        async with asyncio.timeout(_READY):
            settings = {"default_transaction_read_only": "off"}
            session = await connect(
                settings, direct=True, host=str(run), port=5432, user="postgres", database="template1"
            )
            try:
                found = await session.fetchval("SELECT pg_catalog.pg_last_xact_replay_timestamp()")
                disabled = subscriptions.format_subscriptions(await subscriptions.disable(session, own=own))
                closed = await session.fetchval(interrupted_import.CLOSED_DATABASES)
            finally:
                await session.close(timeout=5)
    except DRIVER_ERRORS as error:
        raise Unavailable(
            f"Cannot query the recovered server: {safe_error_text(error)}", reason=Reason.TARGET_UNAVAILABLE
        ) from None
    assert found is None or isinstance(found, datetime)
    return found, disabled, closed


def _end(pgdata: Path, last: datetime | None) -> Replayed:
    """Find where replay ended from the newest timeline history file, which the promotion wrote."""
    found: dict[int, tuple[Switch, ...]] = {}
    for path in (pgdata / "pg_wal").glob("*.history"):
        with contextlib.suppress(ValueError):
            number = int(path.name.removesuffix(".history"), 16)
            if line := parse_history(number, path.read_text()):
                found[number] = line
    if not found:
        raise Corrupt("The recovered server did not start a new timeline.", reason=Reason.RESTORE_FAILED)
    timeline = max(found)
    return Replayed(timeline, found[timeline][-1].lsn, last, found[timeline])


def _error_from_log(log_lines: deque[str]) -> MatriarchError:
    text = "\n".join(log_lines)
    if TARGET_NOT_REACHED_LINE in text:
        last = _LAST.findall(text)
        return NotReached(last[-1] if last else "")
    # Prefer the WAL fetcher's error. PostgreSQL knows only that restore_command failed.
    for why, reason in reversed(_NOT_GIVEN.findall(text)):
        if reason in _DAMAGED:
            message = f"The WAL archive could not be replayed: {why} Choose an earlier target."
            return Corrupt(message, reason=Reason.OBJECT_CORRUPT)
        if reason in _UNREADABLE:
            return Refused(f"The WAL archive could not be replayed: {why}", reason=reason)
    if _WITHIN_BACKUP in text:
        return Refused(
            "The recovery target is before the end of this backup, so it cannot be reached; choose an "
            "earlier backup or a later target.",
            reason=Reason.TARGET_NOT_REACHED,
        )
    wrong = [line for line in log_lines if "FATAL:" in line or "PANIC:" in line]
    word = " ".join((wrong or list(log_lines) or ["no output"])[-1].split())[:300]
    if "PANIC:" in text or "incorrect resource manager" in text or "is not a child of" in text:
        return Corrupt(f"PostgreSQL could not replay the WAL: {word}", reason=Reason.RESTORE_FAILED)
    return Unavailable(f"PostgreSQL exited before recovery completed: {word}", reason=Reason.TARGET_UNAVAILABLE)
