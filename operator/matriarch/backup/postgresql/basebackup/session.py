"""Control the server during a physical backup, from pg_backup_start to pg_backup_stop, in one session.

When the session ends for any reason, the server leaves backup mode, so a failed backup leaves nothing behind there.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from matriarch.backup.postgresql.basebackup import wal
from matriarch.backup.postgresql.basebackup.control_file import SIZE, is_valid
from matriarch.backup.postgresql.basebackup.exclude import CONTROL
from matriarch.backup.postgresql.basebackup.files.base import DataDirectory
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE
from matriarch.backup.postgresql.basebackup.postmaster import (
    CONFLICT_RETRY_TIMEOUT,
    retry_on_conflict,
    translate_errors,
)
from matriarch.common.architecture import server_architecture
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import parse_lsn
from matriarch.sql.server import ServerFacts, Session, read_server_facts

_TABLESPACES = "pg_tblspc"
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
    architecture: str | None
    tablespaces_changed: int  # The modification time of pg_tblspc.


@dataclass(frozen=True, slots=True)
class BackupStop:
    stop_lsn: int
    label: str
    next_xid: int  # A 64-bit XID. No transaction from this one onward committed before stop_lsn.


async def begin(
    session: Session,
    pgdata: DataDirectory,
    label: str,
    reserve: Callable[[str], Awaitable[None]],
    waits: Callable[[], None],
) -> BackupStart:
    """Check the server, reserve WAL, and then start backup mode, so that no needed segment is removed.

    `reserve` is called with the server's role.
    `waits` is called while a standby that follows a new timeline has no checkpoint on it yet.

    Raises Refused (BadSpec, PermissionDenied) or Unavailable (SourceChanged).
    """
    with translate_errors():
        facts = await retry_on_conflict(lambda: read_server_facts(session))
        (init,) = await retry_on_conflict(
            lambda: session.fetch(
                "SELECT database_block_size AS page, blocks_per_segment AS blocks, bytes_per_wal_segment AS wal, "
                "data_page_checksum_version AS checksums, pg_catalog.version() FROM pg_catalog.pg_control_init()"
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
        tablespaces = await asyncio.to_thread(pgdata.stat, _TABLESPACES)
        start = await retry_on_conflict(
            lambda: session.fetchval("SELECT pg_catalog.pg_backup_start($1, true)::text", label)
        )
        # Query again, because the checkpoint may have moved a standby to another timeline.
        facts = await retry_on_conflict(lambda: read_server_facts(session))
    return BackupStart(
        facts=facts,
        start_lsn=parse_lsn(start),
        checksums=init["checksums"] != 0,
        segment_size=init["wal"],
        segment_blocks=init["blocks"],
        architecture=server_architecture(init["version"]),
        tablespaces_changed=tablespaces.mtime,
    )


async def _await_restartpoint(
    session: Session, pgdata: DataDirectory, segment_size: int, waits: Callable[[], None]
) -> None:
    """Force restartpoints until the standby has one on the timeline that it is replaying.

    Just after another server is promoted, a standby has only a checkpoint of the old timeline. A backup from there
    would end at the timeline switch and miss later commits. The new primary finishes its restartpoint before its first
    checkpoint, and each can take up to checkpoint_timeout.
    """
    limit = await retry_on_conflict(
        lambda: session.fetchval("SELECT setting::int FROM pg_catalog.pg_settings WHERE name = 'checkpoint_timeout'")
    )
    until = time.monotonic() + 2 * limit + CONFLICT_RETRY_TIMEOUT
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


async def end(session: Session, begun: BackupStart, pgdata: DataDirectory) -> BackupStop:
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
    if (row["spcmapfile"] or "").strip() or await asyncio.to_thread(pgdata.names, _TABLESPACES):
        raise Refused(
            "A tablespace was created during the backup; tablespaces are not supported.", reason=Reason.BAD_SPEC
        )
    # The backup would need the WAL record that created it, which no recovery replays.
    if (await asyncio.to_thread(pgdata.stat, _TABLESPACES)).mtime != begun.tablespaces_changed:
        raise Unavailable(
            "A tablespace existed during the backup, so the backup was aborted. Try again.",
            reason=Reason.SOURCE_CHANGED,
        )
    return BackupStop(stop_lsn, row["labelfile"], next_xid)


async def require_timeline(begun: BackupStart, pgdata: DataDirectory, end_of_wal: int) -> None:
    """Raise Unavailable (SourceChanged) if a standby has left the backup's timeline."""
    # pg_control shows a new timeline only after the first restartpoint on it. WAL files show it at once.
    follows = await asyncio.to_thread(wal.timeline_of, pgdata, end_of_wal - 1, begun.segment_size)
    if follows is not None and follows > begun.facts.timeline:
        raise Unavailable(
            f"The standby switched from timeline {begun.facts.timeline} to {follows} during the backup, so "
            "the backup was aborted. Try again.",
            reason=Reason.SOURCE_CHANGED,
        )


def _field(label: str, name: str) -> str:
    return next((line.partition(": ")[2] for line in label.splitlines() if line.startswith(f"{name}:")), "0")


def read_control(pgdata: DataDirectory) -> bytes:
    """Read a consistent copy of pg_control. Raises Unavailable (SourceChanged) if every read is torn."""
    for _ in range(50):
        data = pgdata.read_file(CONTROL)
        if len(data) == SIZE and is_valid(data):
            return data
    raise Unavailable(
        "pg_control failed checksum verification on every read; check the server's disk.", reason=Reason.SOURCE_CHANGED
    )
