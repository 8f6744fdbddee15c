"""Status queries against the running server. Each is short, avoids the disk where possible, and has a timeout."""

from __future__ import annotations

import asyncio

import asyncpg

from matriarch.agent.postgres import processes
from matriarch.agent.postgres.background_query import BackgroundQuery
from matriarch.agent.postgres.bootstrap import BACKUP_ROLE
from matriarch.agent.postgres.facts import PendingRestart, ReceiverStatus, ServerStatus, WalSender
from matriarch.agent.postgres.handle import ServerHandle
from matriarch.agent.postgres.replication.following import Following
from matriarch.common.errors import Unavailable
from matriarch.decide.instance.sync_commit_overrides import SyncCommitOverride
from matriarch.decide.instance.xid_age import XidAge
from matriarch.postgres.backup_privileges import CONNECTION_FUNCTIONS
from matriarch.postgres.config.locale import ICU_CHANGED
from matriarch.postgres.config.settings import setting_line
from matriarch.postgres.version import from_number

_STATIC = """
SELECT system_identifier::text AS system_identifier, current_setting('server_version_num')::int AS version,
       pg_postmaster_start_time() AS started
  FROM pg_control_system()
"""

# A standby cannot grant these privileges itself, and lacks them while its primary runs an image before 0.7.
_CONNECTION_BACKUPS = " AND ".join(
    f"has_function_privilege(to_regrole('{BACKUP_ROLE}')::oid, 'pg_catalog.{function}', 'EXECUTE')"
    for function in CONNECTION_FUNCTIONS
)

# `pg_file_settings` reads the disk, so it is queried only for settings with a pending restart, which are rare.
_STATUS = f"""
SELECT pg_is_in_recovery() AS in_recovery,
       CASE WHEN NOT pg_is_in_recovery() THEN (pg_current_wal_flush_lsn() - '0/0')::bigint END AS flushed,
       CASE WHEN NOT pg_is_in_recovery() THEN pg_walfile_name(pg_current_wal_lsn()) END AS file,
       (pg_last_wal_receive_lsn() - '0/0')::bigint AS received,
       (pg_last_wal_replay_lsn() - '0/0')::bigint AS replayed,
       extract(epoch FROM clock_timestamp() - pg_last_xact_replay_timestamp())::float AS replay_age,
       pg_last_xact_replay_timestamp() AS last_commit,
       current_setting('synchronous_standby_names') AS standby_names,
       {_CONNECTION_BACKUPS} AS connection_backups,
       r.status, r.sender_host, r.received_tli, (r.flushed_lsn - '0/0')::bigint AS receiver_flushed,
       r.last_msg_receipt_time,
       (SELECT array_agg(ARRAY[s.name, current_setting(s.name),
                coalesce((SELECT f.setting FROM pg_file_settings f WHERE f.name = s.name ORDER BY seqno DESC LIMIT 1),
                         s.boot_val, '')])
          FROM pg_settings s WHERE s.pending_restart) AS pending
  FROM (SELECT 1) AS one LEFT JOIN pg_stat_wal_receiver r ON true
"""  # noqa: S608 - only constants are interpolated

_SENDERS = """
SELECT a.pid, a.usename AS role, a.application_name, host(a.client_addr) AS address, a.state,
       (a.sent_lsn - '0/0')::bigint AS sent, (a.flush_lsn - '0/0')::bigint AS flushed,
       (a.replay_lsn - '0/0')::bigint AS replayed, s.slot_name AS slot, a.backend_start AS started
  FROM pg_stat_replication a LEFT JOIN pg_replication_slots s ON s.active_pid = a.pid
 ORDER BY a.application_name, a.backend_start
"""

# The lag is measured from what the summarizer has read, because it writes a summary only at each checkpoint. It can
# read up to the flush LSN on a primary, and up to the received or replayed LSN on a standby. Its timeline is 0 until it
# has first scanned pg_wal.
_UNSUMMARIZED = """
SELECT greatest(0, CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
                   ELSE pg_current_wal_flush_lsn() END - pending_lsn)::bigint AS behind
  FROM pg_get_wal_summarizer_state() WHERE current_setting('summarize_wal')::bool AND summarized_tli > 0
"""

# Roles that cannot log in are skipped, because their settings never apply. Subscriptions default to `synchronous_commit
# = off`, and so let the publisher discard changes that only this server has.
_LOWERED = """
SELECT coalesce(quote_ident(r.rolname), '') AS role, coalesce(quote_ident(d.datname), '') AS database,
       split_part(c, '=', 2) AS value, '' AS subscription
  FROM pg_db_role_setting s CROSS JOIN unnest(s.setconfig) c
  LEFT JOIN pg_roles r ON r.oid = s.setrole LEFT JOIN pg_database d ON d.oid = s.setdatabase
 WHERE c LIKE 'synchronous_commit=%' AND r.rolcanlogin IS NOT FALSE
   AND lower(split_part(c, '=', 2)) NOT IN ('on', 'true', 'yes', '1', 'remote_apply')
 UNION ALL
SELECT '', quote_ident(d.datname), s.subsynccommit, quote_ident(s.subname)
  FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
 WHERE s.subenabled AND lower(s.subsynccommit) NOT IN ('on', 'true', 'yes', '1', 'remote_apply')
 ORDER BY 4, 1, 2
"""

_AGEING = """
SELECT quote_ident(datname) AS name, greatest(age(datfrozenxid), mxid_age(datminmxid)) AS age,
       coalesce(datcollversion <> pg_database_collation_actual_version(oid), false) AS resorted
  FROM pg_database ORDER BY 2 DESC, 1
"""

_LONG_TRANSACTION = """
SELECT EXISTS (SELECT FROM pg_stat_activity
                WHERE host(client_addr) = ANY ($1::text[]) AND xact_start < now() - make_interval(secs => $2))
"""

_CHECKSUM_FAILED = "SELECT EXISTS (SELECT FROM pg_stat_database WHERE checksum_failures > 0)"

# A standby cannot commit, so there the canary tests only the connection.
_CANARY = """
SELECT CASE WHEN NOT pg_is_in_recovery() THEN pg_logical_emit_message(true, 'matriarch', 'canary') END
"""


class StatusQueries:
    """Query the running server."""

    def __init__(self, handle: ServerHandle, following: Following) -> None:
        self._handle = handle
        self._following = following
        self._static: tuple[processes.Process | None, asyncpg.Record] | None = None
        self.last_senders: list[WalSender] = []  # the latest result of `replication`

    async def status(self, *, timeout: float = 1.0) -> ServerStatus | None:
        """Return the server's status, or None if it is not running or does not respond in time."""
        if self._handle.postmaster() is None:
            return None
        try:
            async with asyncio.timeout(timeout):
                static = await self._static_facts(timeout)
                row = await self._handle.sessions.fetchrow("status", _STATUS, timeout=timeout)
                return await self._status_of(row, static)
        except (Unavailable, TimeoutError):
            return None

    async def replication(self, *, timeout: float = 1.0) -> list[WalSender]:
        """Return all WAL senders, including those of base backups."""
        rows = await self._handle.sessions.fetch("replication", _SENDERS, timeout=timeout)
        self.last_senders = [
            WalSender(
                pid=row["pid"],
                role=row["role"] or "",
                application_name=row["application_name"] or "",
                address=row["address"],
                state=row["state"] or "",
                sent_lsn=row["sent"] or 0,
                flush_lsn=row["flushed"] or 0,
                replay_lsn=row["replayed"] or 0,
                slot=row["slot"],
                started=row["started"],
            )
            for row in rows
        ]
        return self.last_senders

    async def sync_commit_overrides(self, *, timeout: float = 1.0) -> list[SyncCommitOverride]:
        """Return the roles, databases and subscriptions whose `synchronous_commit` does not wait for replicas."""
        rows = await self._handle.sessions.fetch("synchronous_commit overrides", _LOWERED, timeout=timeout)
        return [SyncCommitOverride(r["role"], r["database"], r["value"], r["subscription"]) for r in rows]

    async def xid_ages(self, *, timeout: float = 1.0) -> list[XidAge]:
        """Return the transaction ID or multixact age of every database, oldest first."""
        rows = await self._handle.sessions.fetch("transaction ID age", _AGEING, timeout=timeout)
        return [XidAge(r["name"], r["age"], r["resorted"]) for r in rows]

    async def has_checksum_failures(self, *, timeout: float = 1.0) -> bool:
        """Return whether this server has read a page with a wrong checksum since its statistics were reset."""
        return bool((await self._handle.sessions.fetchrow("checksum failures", _CHECKSUM_FAILED, timeout=timeout))[0])

    async def has_long_transaction(self, clients: list[str], seconds: float, *, timeout: float = 1.0) -> bool:
        """Return whether a session from one of the addresses `clients` has been in its transaction for `seconds`."""
        sessions = self._handle.sessions
        row = await sessions.fetchrow("long transactions", _LONG_TRANSACTION, clients, seconds, timeout=timeout)
        return bool(row[0])

    async def icu_changed(self, *, timeout: float = 2.0) -> bool:
        """Return whether the data was written with another version of ICU than the server's."""
        return bool((await self._handle.sessions.fetchrow("collation versions", ICU_CHANGED, timeout=timeout))[0])

    async def summarizer_lag(self, *, timeout: float = 5.0) -> int | None:
        """Return the bytes of WAL that the summarizer has not read yet, or None if it is off."""
        async with self._handle.sessions.new("WAL summaries", timeout) as session:
            behind = await session.fetchval(_UNSUMMARIZED)
        return None if behind is None else int(behind)

    def canary(self) -> BackgroundQuery:
        """Start a canary query: a new connection and, on a primary, a commit that does not wait for standbys.

        Raise OSError if the server is not listening.
        """
        return self._handle.sessions.start_query(_CANARY)

    async def _static_facts(self, timeout: float) -> asyncpg.Record:
        process = self._handle.process
        if self._static is None or self._static[0] != process:
            self._static = (process, await self._handle.sessions.fetchrow("status", _STATIC, timeout=timeout))
        return self._static[1]

    async def _status_of(self, row: asyncpg.Record, static: asyncpg.Record) -> ServerStatus:
        received = row["received"]
        replayed = row["replayed"] or 0
        return ServerStatus(
            in_recovery=row["in_recovery"],
            timeline=await self._timeline_of(row),
            flushed_lsn=row["flushed"] or 0,
            received_lsn=received if row["in_recovery"] else None,
            replayed_lsn=replayed if row["in_recovery"] else 0,
            lag_seconds=_lag(row) if row["in_recovery"] else None,
            system_identifier=static["system_identifier"],
            version=str(from_number(static["version"])),
            started=static["started"],
            receiver=_receiver(row),
            pending_restart={
                name: PendingRestart(old, new) for name, old, new in row["pending"] or () if self._would_change(name)
            },
            standby_names=row["standby_names"],
            connection_backups=bool(row["connection_backups"]),
            last_commit=row["last_commit"] if row["in_recovery"] else None,
        )

    def _would_change(self, name: str) -> bool:
        """Return whether a restart would apply a new value of this setting.

        It would not if the server started with the same line in its configuration and derived another value from it.
        Every later start would do the same, which would cause a restart loop.
        """
        return self._handle.started_with is None or setting_line(self._handle.started_with, name) != setting_line(
            self._handle.main_config, name
        )

    async def _timeline_of(self, row: asyncpg.Record) -> int:
        """Return the timeline of the newest WAL.

        On a standby, pg_wal is read only when the cached timeline differs from the receiver's, or there is no receiver.
        """
        if not row["in_recovery"]:
            return int(row["file"][:8], 16)
        if self._handle.timeline is None or row["received_tli"] != self._handle.timeline:
            try:
                self._handle.timeline = (
                    await self._following.locate_lsn(max(row["received"] or 0, row["replayed"] or 0))
                ).timeline
            except (Unavailable, OSError):
                return self._handle.timeline or row["received_tli"] or 0
        return self._handle.timeline


def _receiver(row: asyncpg.Record) -> ReceiverStatus | None:
    if row["status"] is None:
        return None
    return ReceiverStatus(
        status=row["status"],
        sender_host=row["sender_host"] or "",
        timeline=row["received_tli"] or 0,
        flushed_lsn=row["receiver_flushed"] or 0,
        last_message=row["last_msg_receipt_time"],
    )


def _lag(row: asyncpg.Record) -> float | None:
    if row["replay_age"] is None or (row["received"] is not None and row["received"] <= (row["replayed"] or 0)):
        return None
    return float(max(0.0, row["replay_age"]))
