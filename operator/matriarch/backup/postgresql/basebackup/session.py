"""Control the server during a physical backup, from pg_backup_start to pg_backup_stop, in one session.

When the session ends for any reason, the server leaves backup mode, so a failed backup leaves nothing behind there.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

import asyncpg

from matriarch.backup.postgresql.basebackup import wal
from matriarch.backup.postgresql.basebackup.control_file import SIZE, is_valid, system_identifier
from matriarch.backup.postgresql.basebackup.exclude import CONTROL
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import parse_lsn
from matriarch.sql.server import Server, ServerFacts, Session, read_server_facts
from matriarch.sql.sessions import DRIVER_ERRORS

T = TypeVar("T")

_MIN_SERVER_VERSION = 150000  # The first server version with this signature of pg_backup_start.
_CONFLICT_RETRY_TIMEOUT = 60.0  # Seconds to keep retrying a query that a standby cancels.
_EVERY = 5.0  # Seconds between polls for a checkpoint.
# A snapshot's xmax reflects only completed transactions. A later one may have its commit record in the WAL and still be
# waiting for a synchronous replica. age() counts from the true next XID: the next one that a primary assigns, or the
# next one that a standby expects in the WAL.
_NEXT_XID = """
SELECT pg_catalog.pg_snapshot_xmax(s)::text::bigint + pg_catalog.age(pg_catalog.pg_snapshot_xmax(s)::xid)
FROM pg_catalog.pg_current_snapshot() AS s
"""


@dataclass(frozen=True, slots=True)
class BackupStart:
    """The server's state at the start of a backup. The LSN is a byte position."""

    facts: ServerFacts
    start_lsn: int
    checksums: bool
    segment_size: int  # Bytes per WAL segment.
    segment_blocks: int  # Pages per relation file.


@dataclass(frozen=True, slots=True)
class BackupStop:
    stop_lsn: int
    label: str
    next_xid: int  # A 64-bit XID. No transaction from this one onward committed before stop_lsn.


@asynccontextmanager
async def connected(server: Server) -> AsyncIterator[Session]:
    session = await server.connect("postgres", name="matriarch physical backup")
    try:
        yield session
    finally:
        with contextlib.suppress(Exception):
            await session.close(timeout=5)


async def begin(
    session: Session, pgdata: Path, label: str, reserve: Callable[[str], Awaitable[None]], waits: Callable[[], None]
) -> BackupStart:
    """Check the server, reserve WAL, and then start backup mode, so that no needed segment is removed.

    `reserve` is called with the server's role.
    `waits` is called while a standby that follows a new timeline has no checkpoint on it yet.

    Raises Refused (VersionUnsupported, BadSpec, PermissionDenied) or Unavailable (SourceChanged).
    """
    with translate_errors():
        facts = await retry_on_conflict(lambda: read_server_facts(session))
        if facts.version_number < _MIN_SERVER_VERSION:
            raise Refused(
                f"Physical backups need PostgreSQL 15 or later, but the server runs {facts.version}.",
                reason=Reason.VERSION_UNSUPPORTED,
            )
        await require_data_directory(session, pgdata)
        (init,) = await retry_on_conflict(
            lambda: session.fetch(
                "SELECT database_block_size AS page, blocks_per_segment AS blocks, bytes_per_wal_segment AS wal, "
                "data_page_checksum_version AS checksums FROM pg_catalog.pg_control_init()"
            )
        )
        if init["page"] != PAGE:
            raise Refused(
                f"The server's page size is {init['page']} bytes; only {PAGE} is supported.", reason=Reason.BAD_SPEC
            )
        if facts.role == "standby":
            # The restartpoint may take long. Run separately, it holds no snapshot that a recovery conflict could
            # cancel.
            await _await_restartpoint(session, pgdata, init["wal"], waits)
        await reserve(facts.role)
        start = await retry_on_conflict(
            lambda: session.fetchval("SELECT pg_catalog.pg_backup_start($1, true)::text", label)
        )
        # Query again, because the checkpoint may have moved a standby to another timeline.
        facts = await retry_on_conflict(lambda: read_server_facts(session))
    return BackupStart(facts, parse_lsn(start), init["checksums"] != 0, init["wal"], init["blocks"])


async def _await_restartpoint(session: Session, pgdata: Path, segment_size: int, waits: Callable[[], None]) -> None:
    """Force restartpoints until the standby has one on the timeline that it is replaying.

    Just after another server is promoted, a standby has only a checkpoint of the old timeline. A backup from there
    would end at the timeline switch and miss later commits. The new primary finishes its restartpoint before its first
    checkpoint, and each can take up to checkpoint_timeout.
    """
    limit = await retry_on_conflict(
        lambda: session.fetchval("SELECT setting::int FROM pg_catalog.pg_settings WHERE name = 'checkpoint_timeout'")
    )
    until = time.monotonic() + 2 * limit + _CONFLICT_RETRY_TIMEOUT
    while True:
        await retry_on_conflict(lambda: session.execute("CHECKPOINT"))
        of = await retry_on_conflict(
            lambda: session.fetchval("SELECT timeline_id FROM pg_catalog.pg_control_checkpoint()")
        )
        replayed = parse_lsn(await _replayed(session))
        follows = await asyncio.to_thread(wal.timeline_of, pgdata, replayed, segment_size)
        if follows is None or follows == of:
            return
        if time.monotonic() > until:
            raise Unavailable(
                f"The standby follows timeline {follows}, but its last checkpoint is on timeline {of}, so a "
                "backup would miss later commits. Try again after the primary's next checkpoint.",
                reason=Reason.SOURCE_CHANGED,
            )
        waits()
        await asyncio.sleep(_EVERY)


async def _replayed(session: Session) -> str:
    return str(await retry_on_conflict(lambda: session.fetchval("SELECT pg_catalog.pg_last_wal_replay_lsn()::text")))


async def end(session: Session, begun: BackupStart, pgdata: Path) -> BackupStop:
    """End backup mode and check that the role and timeline have not changed. Raises Unavailable (SourceChanged)."""
    with translate_errors():
        (row,) = await retry_on_conflict(
            lambda: session.fetch(
                "SELECT lsn::text AS lsn, labelfile, spcmapfile "
                "FROM pg_catalog.pg_backup_stop(wait_for_archive => false)"
            )
        )
        stop_lsn = parse_lsn(row["lsn"])
        if begun.facts.role == "standby":
            # A standby returns the LSN of the newest page on disk, which may be far behind its replay position. The
            # backup must contain everything that the standby has shown to clients.
            replayed = parse_lsn(await _replayed(session))
            stop_lsn = max(stop_lsn, replayed)
            await require_timeline(begun, pgdata, replayed)
        next_xid = await retry_on_conflict(lambda: session.fetchval(_NEXT_XID))
        facts = await retry_on_conflict(lambda: read_server_facts(session))
    first = int(_field(row["labelfile"], "START TIMELINE"))
    if facts.role != begun.facts.role or {facts.timeline, first} != {begun.facts.timeline}:
        raise Unavailable(
            f"The server changed from {begun.facts.role} on timeline {begun.facts.timeline} to {facts.role} "
            f"on timeline {facts.timeline} during the backup, so the backup was aborted. Try again.",
            reason=Reason.SOURCE_CHANGED,
        )
    # The tablespace map dates from the start of the backup, so check the directory too.
    if (row["spcmapfile"] or "").strip() or await asyncio.to_thread(lambda: any((pgdata / "pg_tblspc").iterdir())):
        raise Refused(
            "A tablespace was created during the backup; tablespaces are not supported.", reason=Reason.BAD_SPEC
        )
    return BackupStop(stop_lsn, row["labelfile"], next_xid)


async def require_timeline(begun: BackupStart, pgdata: Path, end_of_wal: int) -> None:
    """Raise Unavailable (SourceChanged) if a standby has left the backup's timeline."""
    # pg_control shows a new timeline only after the first restartpoint on it. WAL files show it at once.
    follows = await asyncio.to_thread(wal.timeline_of, pgdata, end_of_wal - 1, begun.segment_size)
    if follows is not None and follows > begun.facts.timeline:
        raise Unavailable(
            f"The standby switched from timeline {begun.facts.timeline} to {follows} during the backup, so "
            "the backup was aborted. Try again.",
            reason=Reason.SOURCE_CHANGED,
        )


async def retry_on_conflict(ask: Callable[[], Awaitable[T]]) -> T:
    """Run a query, retrying for a while if a standby cancels it because replay must remove rows that it can see."""
    end = time.monotonic() + _CONFLICT_RETRY_TIMEOUT
    pause = 0.0
    while True:
        try:
            return await ask()
        except asyncpg.SerializationError:
            if time.monotonic() > end:
                raise
            await asyncio.sleep(pause)
            pause = min(pause + 0.1, 2.0)


def _field(label: str, name: str) -> str:
    return next((line.partition(": ")[2] for line in label.splitlines() if line.startswith(f"{name}:")), "0")


async def require_data_directory(session: Session, pgdata: Path) -> None:
    """Raise Refused (BadSpec) unless the session's server runs on `pgdata`."""
    # The process ID, directory and start time in postmaster.pid identify a server uniquely.
    ((system, lock_file),) = await retry_on_conflict(
        lambda: session.fetch(
            "SELECT system_identifier::text, pg_catalog.pg_read_file('postmaster.pid') "
            "FROM pg_catalog.pg_control_system()"
        )
    )
    await asyncio.to_thread(_check_data_directory, pgdata, system, lock_file)


def _check_data_directory(pgdata: Path, system: str, lock_file: str) -> None:
    try:
        pid_file = (pgdata / "postmaster.pid").read_text()
        control = read_control(pgdata)
    except OSError as error:
        raise Refused(
            f"Cannot read {pgdata} as the data directory of a running server ({error.strerror}); run the "
            "backup on the server's host, as a user that can read its files.",
            reason=Reason.BAD_SPEC,
        ) from error
    if system_identifier(control) != system or pid_file.splitlines()[:3] != lock_file.splitlines()[:3]:
        raise Refused(
            f"{pgdata} is not the data directory of the connected server; check the path and the connection.",
            reason=Reason.BAD_SPEC,
        )


def read_control(pgdata: Path) -> bytes:
    """Read a consistent copy of pg_control. Raises Unavailable (SourceChanged) if every read is torn."""
    for _ in range(50):
        data = (pgdata / CONTROL).read_bytes()
        if len(data) == SIZE and is_valid(data):
            return data
    raise Unavailable(
        "pg_control failed checksum verification on every read; check the server's disk.", reason=Reason.SOURCE_CHANGED
    )


@contextmanager
def translate_errors() -> Iterator[None]:
    """Translate PostgreSQL and connection errors into Refused or Unavailable."""
    try:
        yield
    except asyncpg.InsufficientPrivilegeError as error:
        raise Refused(
            "A physical backup needs a superuser, or a role with the privileges of matriarch_backup: "
            f"{safe_error_text(error)}",
            reason=Reason.PERMISSION_DENIED,
        ) from error
    except asyncpg.ConfigurationLimitExceededError as error:
        raise Refused(
            f"The server has no replication slot left for the backup ({safe_error_text(error)}); "
            "raise max_replication_slots.",
            reason=Reason.BAD_SPEC,
        ) from error
    except DRIVER_ERRORS as error:
        raise Unavailable(
            f"The server interrupted the backup: {safe_error_text(error)}", reason=Reason.SOURCE_CHANGED
        ) from error
