"""The temporary replication slot that retains WAL until a physical backup has stored it.

PostgreSQL ends the session of a slot that passes `max_slot_wal_keep_size`, and drops a temporary slot after any error,
such as a recovery conflict. Neither means that WAL was removed. The slot therefore has its own session, and is replaced
when it is lost. The backup checks the WAL files themselves.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from typing import Any

import asyncpg
from asyncpg.prepared_stmt import PreparedStatement

from matriarch.backup.postgresql.basebackup.postmaster import Postmaster, retry_on_conflict, translate_errors
from matriarch.postgres.lsn import format_lsn, parse_lsn
from matriarch.postgres.session_settings import set_sql
from matriarch.sql.server import Session
from matriarch.sql.sessions import DRIVER_ERRORS

_QUERY_SECONDS = 300.0

_CREATE = "SELECT pg_catalog.pg_create_physical_replication_slot($1, true, true)"
_ADVANCE = """
SELECT pg_catalog.pg_replication_slot_advance(slot_name, $1::text::pg_lsn)::text
  FROM pg_catalog.pg_replication_slots
 WHERE active_pid = pg_catalog.pg_backend_pid() AND restart_lsn < $1::text::pg_lsn
"""
_END_OF_WAL = """
SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn()
            ELSE pg_catalog.pg_current_wal_flush_lsn() END::text
"""
_LIMIT = """
SELECT nullif(setting::bigint, -1) << 20 FROM pg_catalog.pg_settings WHERE name = 'max_slot_wal_keep_size'
"""


def timeouts_sql(seconds: float) -> str:
    """Return the SQL with which the server ends a session, and so its slot, whose client is paused or unreachable."""
    milliseconds = str(round(seconds * 1000))
    return set_sql({"idle_session_timeout": milliseconds, "tcp_user_timeout": milliseconds})


class BackupSlot:
    """The slot and its session, which the first call creates. Methods raise Refused or Unavailable."""

    def __init__(self, postmaster: Postmaster, timeout: float | None = None) -> None:
        """After `timeout` seconds without a request, the server drops the slot."""
        self._postmaster = postmaster
        self._timeout = timeout
        self._statements: dict[str, PreparedStatement[asyncpg.Record]] = {}
        self._session: Session | None = None

    async def reserve(self, role: str) -> None:
        """Retain the WAL of a backup that is about to start.

        A new slot begins at the last checkpoint. A standby's backup may start there, but a primary's starts later.
        """
        await self.advance(await self.end_of_wal() if role == "primary" else 0)

    async def advance(self, lsn: int) -> None:
        """Allow the server to remove the WAL before `lsn`."""
        await self._fetch(_ADVANCE, format_lsn(lsn))

    async def end_of_wal(self) -> int:
        """Return the LSN up to which the WAL files are final."""
        return parse_lsn(await self._fetch(_END_OF_WAL))

    async def limit(self) -> int | None:
        """Return the bytes that a slot may retain, or None if there is no limit."""
        limit: int | None = await self._fetch(_LIMIT)
        return limit

    async def aclose(self) -> None:
        """End the session, which drops the slot."""
        session = self._session
        self._session = None
        self._statements = {}
        if session is not None:
            with contextlib.suppress(*DRIVER_ERRORS):
                await session.close(timeout=5)

    async def _fetch(self, query: str, *arguments: str) -> Any:
        async def with_new_slot() -> Any:
            await self.aclose()
            self._session = await self._postmaster.connect()
            # An unprepared statement takes two round trips, and the idle timeout does not apply between them.
            self._statements = {text: await self._session.prepare(text) for text in (_ADVANCE, _END_OF_WAL, _LIMIT)}
            if self._timeout is not None:
                await self._session.execute(timeouts_sql(self._timeout))
            await self._session.execute(_CREATE, f"matriarch_backup_{secrets.token_hex(4)}")
            return await self._statements[query].fetchval(*arguments)

        with translate_errors():
            async with asyncio.timeout(_QUERY_SECONDS):
                if self._statements:
                    with contextlib.suppress(*DRIVER_ERRORS):
                        return await self._statements[query].fetchval(*arguments)
                return await retry_on_conflict(with_new_slot)
