"""Read the WAL of a running primary through connections, and retain it with a temporary slot.

The slot must end when this process stops working, even if its connection stays open. The server's idle timeout does
that, but only between two requests. The slot's session therefore sends each request in one piece: as a simple query,
or as a statement that was prepared before the slot existed.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, replace

import asyncpg
from asyncpg.prepared_stmt import PreparedStatement

from matriarch.backup.postgresql.basebackup.files.base import split
from matriarch.backup.postgresql.basebackup.files.connection import ConnectionDirectory
from matriarch.backup.postgresql.basebackup.postmaster import Postmaster
from matriarch.backup.postgresql.basebackup.slot import timeouts_sql
from matriarch.backup.postgresql.continuous.requirements import require_archivable, side_effects
from matriarch.backup.postgresql.wal_archive import damage, segment
from matriarch.backup.postgresql.wal_archive.names import WalName, history_name
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.continuous_wal import WalSample
from matriarch.decide.restore.recovery_window import all_timeline_starts, timeline_at
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, segment_name
from matriarch.postgres.session_settings import set_sql
from matriarch.postgres.sql import literal
from matriarch.postgres.timeline import Switch, parse_history
from matriarch.sql.server import Server, Session, read_server_facts
from matriarch.sql.sessions import DRIVER_ERRORS

SLOT_TIMEOUT = 60.0  # seconds without a request, after which the server ends a session that has a slot
ARCHIVED_ELSEWHERE = "ArchivedElsewhere"
_QUERY_SECONDS = 60.0

# In this order: the transaction starts, takes its snapshot, and then reads the positions.
_SAMPLE = """
SELECT now(), pg_catalog.pg_current_snapshot()::text,
       pg_catalog.pg_current_wal_insert_lsn(), pg_catalog.pg_current_wal_flush_lsn(),
       ARRAY(SELECT spcname::text FROM pg_catalog.pg_tablespace WHERE spcname !~ '^pg_' ORDER BY 1),
       EXISTS (SELECT FROM pg_catalog.pg_tablespace WHERE pg_catalog.pg_tablespace_location(oid) !~ '^(pg_tblspc/|$)')
"""
# The control file has the old timeline until the first checkpoint after a promotion.
_FACTS = """
SELECT pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), setting::bigint << 20
  FROM pg_catalog.pg_settings WHERE name = 'max_wal_size'
"""
_SLOT_HOLDER = """
SELECT application_name FROM pg_catalog.pg_replication_slots JOIN pg_catalog.pg_stat_activity ON pid = active_pid
 WHERE slot_name = $1
"""


@dataclass(frozen=True, slots=True)
class WalFacts:
    system: int
    timeline: int
    history: tuple[Switch, ...]  # of a server that was promoted or recovered
    max_wal_size: int  # bytes
    warnings: tuple[str, ...]


class LiveWal:
    """Several tasks may use this. `open_live_wal` translates the driver's errors."""

    def __init__(
        self, session: Session, sample: PreparedStatement[asyncpg.Record], files: ConnectionDirectory, facts: WalFacts
    ) -> None:
        self._session = session
        self._sample = sample
        self._files = files
        self._turn = asyncio.Lock()
        self.facts = facts

    def name_at(self, lsn: int) -> WalName:
        """Return the segment that a recovery reads for this LSN, which may be of an earlier timeline."""
        begins = all_timeline_starts(self.facts.timeline, self.facts.history)
        return WalName(segment_name(timeline_at(begins, lsn // SEGMENT_SIZE), lsn), "segment")

    async def read_history(self, timeline: int) -> bytes | None:
        return await self.read_beginning(history_name(timeline), segment.TEXT_LIMIT)

    async def sample(self) -> WalSample:
        async with self._turn:
            (row,) = await self._sample.fetch(timeout=_QUERY_SECONDS)
        time, snapshot, inserted, flushed, tablespaces, is_outside = row
        return WalSample(time, snapshot, inserted, flushed, tuple(tablespaces), is_outside)

    async def switch(self, sample: WalSample) -> None:
        """Close the segment that was open at `sample`, unless that has happened since."""
        await self._execute(
            "SELECT pg_catalog.pg_switch_wal() "
            f"WHERE pg_catalog.pg_current_wal_insert_lsn() <= '{format_lsn(sample.needs)}'"
        )

    async def force_switch(self) -> None:
        """Close the open segment even if it is empty, which takes a commit record."""
        await self._execute("SELECT pg_catalog.pg_current_xact_id()")
        await self._execute("SELECT pg_catalog.pg_switch_wal()")

    async def create_slot(self, name: str) -> None:
        """The slot is also a lock. Raises Refused (ArchivedElsewhere) if another process has it."""
        # Asking first keeps an error out of the server's log.
        if (holder := await self._session.fetchval(_SLOT_HOLDER, name, timeout=_QUERY_SECONDS)) is not None:
            raise Refused(
                f"Another process archives this server's WAL to the same folder: {holder}. This one takes over when "
                "that one stops. Scheduled backups continue.",
                reason=ARCHIVED_ELSEWHERE,
            )
        try:
            await self._execute(
                f"{timeouts_sql(SLOT_TIMEOUT)}; "
                f"SELECT pg_catalog.pg_create_physical_replication_slot({literal(name)}, true, true)"
            )
        except asyncpg.ConfigurationLimitExceededError:
            raise Refused(
                "The server has no replication slot left. Continuous backups need two for each store; raise "
                "max_replication_slots.",
                reason=Reason.BAD_SPEC,
            ) from None

    async def advance_slot(self, lsn: int) -> None:
        """Allow the server to remove the WAL before `lsn`."""
        position = literal(format_lsn(lsn))
        await self._execute(
            f"SELECT pg_catalog.pg_replication_slot_advance(slot_name, {position}) "  # noqa: S608 - quoted
            "FROM pg_catalog.pg_replication_slots "
            f"WHERE active_pid = pg_catalog.pg_backend_pid() AND restart_lsn < {position}"
        )

    async def _execute(self, statement: str) -> None:
        async with self._turn:
            await self._session.execute(statement, timeout=_QUERY_SECONDS)

    async def read_segment(self, name: WalName) -> bytes | None:
        """Return a complete segment, or None if the server has removed it. Raises Refused (BadSegment)."""
        return await in_thread(lambda: self._read_segment(name))

    async def read_beginning(self, name: WalName, size: int) -> bytes | None:
        """Return the first bytes of a file in pg_wal, or None if it does not exist."""
        return await in_thread(lambda: self._read(name, size))

    async def read_part(self, name: WalName, start: int, end: int) -> bytes | None:
        """Return the WAL between two LSNs of a segment, or None if the server has removed it."""
        return await in_thread(lambda: self._read(name, end - start, offset=start - name.start))

    def _read_segment(self, name: WalName) -> bytes | None:
        data = self._read(name, SEGMENT_SIZE)
        # PostgreSQL renames a segment before it overwrites it, so one that still has its name was read intact.
        if data is None or self._read(name, 1) is None:
            return None
        segment.check(name, data, self.facts.system)
        damage.check_records(name, data)
        # After a crash during a switch, the rest of the file has recycled bytes.
        used = segment.finished_length(name, data) or SEGMENT_SIZE
        return data[:used].ljust(SEGMENT_SIZE, b"\0")

    def _read(self, name: WalName, size: int, offset: int = 0) -> bytes | None:
        pieces = []
        for piece in self._files.read(split(f"pg_wal/{name}", offset, size)):
            if piece is None:
                return None
            pieces.append(piece)
        return b"".join(pieces)


@asynccontextmanager
async def open_live_wal(server: Server, stop: StopFlag) -> AsyncIterator[LiveWal]:
    """Raises Refused if the server cannot be archived, and Unavailable if it is lost during the block."""
    postmaster = Postmaster(server)
    try:
        async with postmaster.session() as session, aclosing(ConnectionDirectory(postmaster, 1, stop.check)) as files:
            async with asyncio.timeout(_QUERY_SECONDS):
                facts = await _read_facts(session)
                await session.execute(set_sql({"application_name": _process_name()}))
                sample = await session.prepare(_SAMPLE)
            live = LiveWal(session, sample, files, facts)
            if facts.timeline > 1 and (text := await live.read_history(facts.timeline)):
                live.facts = replace(facts, history=parse_history(facts.timeline, text.decode(errors="replace")))
            yield live
    except DRIVER_ERRORS as error:
        # asyncpg describes a closed connection in terms of its own methods.
        cause = "the connection was closed" if isinstance(error, asyncpg.InterfaceError) else safe_error_text(error)
        message = f"Cannot read the WAL of PostgreSQL at {server.address}: {cause}"
        raise Unavailable(message, reason=Reason.SOURCE_UNAVAILABLE) from error


async def _read_facts(session: Session) -> WalFacts:
    server = await read_server_facts(session)
    await require_archivable(session, server)
    ((current, max_wal_size),) = await session.fetch(_FACTS)
    return WalFacts(
        system=int(server.system_identifier),
        timeline=int(current[:8], 16),
        history=(),
        max_wal_size=max_wal_size,
        warnings=tuple(await side_effects(session)),
    )


def _process_name() -> str:
    """Another archiver of the same folder shows this name."""
    return f"matriarch, process {os.getpid()} on {socket.gethostname()}"
