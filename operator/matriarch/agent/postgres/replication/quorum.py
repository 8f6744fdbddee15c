"""Change the primary's synchronous replication quorum, and verify that the change has taken effect.

Tests show that `SHOW synchronous_standby_names` does not reflect what backends do (S5, S6). Backends check a flag that
the checkpointer sets, and each WAL sender applies the value that it read last. A change is therefore verified by
observing the server's behaviour.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace

import asyncpg

from matriarch.agent.postgres import files, processes
from matriarch.agent.postgres.handle import ServerHandle
from matriarch.agent.postgres.stalls import unless_stalled
from matriarch.agent.postgres.status import StatusQueries
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.fork import confirms_fork
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn

_POLL = 0.005
_SWITCH_INTERVAL = 0.3  # seconds between two consecutive segment switches
_FLUSH_TIMEOUT = 0.5  # seconds within which a healthy standby flushes a record

_RECORD = "SELECT (pg_logical_emit_message(false, 'matriarch', '', true) - '0/0')::bigint AS lsn"

_NEXT_SEGMENT = "SELECT pg_logical_emit_message(false, 'matriarch', '', true), pg_switch_wal()"

_END_SEGMENT = "SELECT (pg_switch_wal() - '0/0')::bigint AS lsn"

# Skipped if there are logical slots, because their consumers may receive such messages (wal2json forwards them).
_FILLER = """SELECT (pg_logical_emit_message(false, 'matriarch', repeat(' ', $1), true) - '0/0')::bigint AS lsn
WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'logical')"""

_KEPT = "SELECT setting::int AS megabytes FROM pg_settings WHERE name = 'wal_keep_size'"

_SLOT_LIMIT = "SELECT setting::int AS megabytes FROM pg_settings WHERE name = 'max_slot_wal_keep_size'"

_FAR = "SELECT count(*) AS far FROM pg_replication_slots WHERE restart_lsn < pg_current_wal_lsn() - $1::numeric"

_WAITS = "SELECT wait_event = 'SyncRep' AS waits FROM pg_stat_activity WHERE pid = $1"


class Quorum:
    """Change and verify synchronous replication."""

    def __init__(self, handle: ServerHandle, queries: StatusQueries) -> None:
        self._handle = handle
        self._queries = queries
        # The `synchronous_standby_names` that new sessions were confirmed to show, and for which postmaster.
        self._confirmed_names: tuple[processes.Process | None, str] | None = None

    async def set_standby_names(self, value: str, *, slots: Sequence[str] | None = None, timeout: float = 5.0) -> None:
        """Set `synchronous_standby_names`, and wait until a new session shows it, as every later backend then will.

        `slots` sets `synchronized_standby_slots` in the same write. Existing processes may still use the old value
        until `barrier()` or `probe_sync_rep()` succeeds. If the server is not running, the value applies to the next
        start.
        """
        changed = await self._handle.change_stream(
            lambda s: replace(s, standby_names=value, standby_slots=s.standby_slots if slots is None else tuple(slots))
        )
        if self._handle.settings is not None:
            self._handle.settings = replace(self._handle.settings, standby_names=value)
        if self._handle.postmaster() is None:
            return
        known = self._confirmed_names == (self._handle.process, value)
        if changed or not known:
            await self._handle.reload()
        if not known:
            self._confirmed_names = None
            await self._await_names_in_new_session(value, timeout)
            self._confirmed_names = (self._handle.process, value)

    async def standby_names(self) -> str:
        """Return the `synchronous_standby_names` last written, by this agent or an earlier one."""
        return (await self._handle.stream_settings()).standby_names

    async def narrow_standby_names(self, value: str) -> None:
        """Set a `synchronous_standby_names` that excludes some current standbys, without waiting for it to apply.

        To confirm the change, call `set_standby_names()` with the same value.
        """
        await self._handle.change_stream(lambda s: replace(s, standby_names=value))
        self._confirmed_names = None
        await self._handle.reload()

    async def barrier(self, voters: Sequence[str], k: int, *, also: Sequence[str] = (), timeout: float = 10.0) -> None:
        """Wait until no commit can be acknowledged under an earlier `synchronous_standby_names` (S6).

        `voters` are the application names in the new value, of which `k` must take part. `also` are the names in the
        old value.

        1. Write a record and wait for `k` voters to flush it. Their WAL senders have then run their loop and read the
           new value.
        2. Terminate every other sender with one of those names, and wait for it to exit.
        3. Write a second record and wait for `k` voters to flush it. Any commit that a slow sender released under the
           old value precedes this record.

        Raise Unavailable if this does not finish in time. The caller must then not rely on the change.
        """
        if k > len(set(voters)):
            msg = f"a barrier cannot require {k} voters out of {len(set(voters))}"
            raise Refused(msg, reason="InvalidQuorum")
        value = (await self._handle.stream_settings()).standby_names
        async with files.ends_within(timeout, "the new synchronous_standby_names did not take effect in all processes"):
            await self._await_names_in_new_session(value, timeout)
            named = set(voters) | set(also)
            before = {s.pid for s in await self._queries.replication(timeout=timeout) if s.application_name in named}
            lsn = await self.write_record(timeout=timeout)
            await self.confirm_flushed(lsn, voters, k, timeout=timeout)
            passed = await self._senders_past(lsn, before, timeout)
            senders = await self._queries.replication(timeout=timeout)
            await processes.terminate(s.pid for s in senders if s.application_name in named and s.pid not in passed)
            await self.confirm_flushed(await self.write_record(timeout=timeout), voters, k, timeout=timeout)

    async def _senders_past(self, lsn: int, senders: set[int], timeout: float) -> set[int]:
        """Return the PIDs among `senders` whose standbys have flushed `lsn`.

        Slower standbys get a short grace period, because terminating a healthy stream costs more than the wait.
        """
        end = asyncio.get_running_loop().time() + min(_FLUSH_TIMEOUT, timeout)
        while True:
            now = await self._queries.replication(timeout=timeout)
            passed = {s.pid for s in now if s.pid in senders and s.flush_lsn >= lsn}
            if passed == senders or asyncio.get_running_loop().time() >= end:
                return passed
            await asyncio.sleep(_POLL)

    async def probe_sync_rep(self, *, timeout: float = 5.0) -> bool:
        """Return whether a commit is seen waiting for standbys, retrying for up to `timeout` seconds.

        Use this with a quorum that no standby can satisfy. False means that the setting is not in effect, and commits
        succeed without any standby.
        """
        end = asyncio.get_running_loop().time() + timeout
        while (left := end - asyncio.get_running_loop().time()) > 0:
            with suppress(Unavailable):
                if await self._one_probe(left):
                    return True
            await asyncio.sleep(0.02)
        return False

    async def write_record(self, *, timeout: float = 2.0) -> int:
        """Write and flush a WAL record, and return its end LSN. It needs no transaction and waits for no standby."""
        row = await self._handle.sessions.fetchrow("write a WAL record", _RECORD, timeout=timeout)
        return int(row["lsn"])

    async def switch_segment(self, *, timeout: float = 2.0) -> None:
        """Switch to the next WAL segment.

        A standby that has the first part of a record spanning two segments requests the second segment, and is rejected
        until the primary reaches it. After a promotion that cut off such a record, nothing else would write WAL.
        """
        await self._handle.sessions.fetch("switch the WAL segment", _NEXT_SEGMENT, timeout=timeout)

    async def end_segment(self, *, timeout: float = 2.0) -> int:
        """Close the current WAL segment so that it is archived, unless it is empty.

        Return an LSN that follows all earlier WAL.
        """
        row = await self._handle.sessions.fetchrow("close the WAL segment", _END_SEGMENT, timeout=timeout)
        return int(row["lsn"])

    async def write_filler(self, size: int, *, timeout: float = 2.0) -> int | None:
        """Write and flush a padding record of about `size` bytes, and return its end LSN.

        Return None without writing if there are logical slots, whose consumers would receive the record.
        """
        rows = await self._handle.sessions.fetch("pad the WAL segment", _FILLER, size, timeout=timeout)
        return int(rows[0]["lsn"]) if rows else None

    async def switch_past_retained_segments(self) -> None:
        """Switch WAL segments until a checkpoint can remove the current one despite `wal_keep_size`.

        The switches are spaced out because commits wait while a segment is zero-filled, about a second for twenty.
        """
        for _ in range(await self.retained_bytes() // SEGMENT_SIZE):
            await self.switch_segment()
            await asyncio.sleep(_SWITCH_INTERVAL)

    async def retained_bytes(self) -> int:
        """Return how many bytes the WAL must advance before the current segment can be removed."""
        row = await self._handle.sessions.fetchrow("WAL retention", _KEPT, timeout=2.0)
        return (int(row["megabytes"]) << 20) + 2 * SEGMENT_SIZE

    async def slot_limit_segments(self) -> int | None:
        """Return how many segments a replication slot may retain, or None if there is no limit."""
        row = await self._handle.sessions.fetchrow("slot limit", _SLOT_LIMIT, timeout=2.0)
        megabytes = int(row["megabytes"])
        return (megabytes << 20) // SEGMENT_SIZE if megabytes >= 0 else None

    async def slots_are_caught_up(self) -> bool:
        """Return whether every replication slot is within two segments of the current WAL position."""
        row = await self._handle.sessions.fetchrow("slots", _FAR, 2 * SEGMENT_SIZE, timeout=2.0)
        return int(row["far"]) == 0

    async def confirm_flushed(self, lsn: int, voters: Sequence[str], k: int, *, timeout: float = 10.0) -> list[str]:
        """Wait until at least `k` voters have flushed `lsn`, and return them. Raise Unavailable on a timeout."""
        end = asyncio.get_running_loop().time() + timeout
        while True:
            names = await self.flushed_by(lsn, voters, timeout=timeout)
            if len(names) >= k:
                return names
            if asyncio.get_running_loop().time() >= end:
                msg = f"only {len(names)} of the {k} required voters flushed {format_lsn(lsn)} within {timeout:g} s"
                raise Unavailable(msg)
            await asyncio.sleep(_POLL)

    async def flushed_by(self, lsn: int, voters: Collection[str], *, fork: int = 0, timeout: float = 1.0) -> list[str]:
        """Return the voters that have flushed all WAL up to `lsn`.

        `fork` is the switch LSN of a promotion that has just happened (see decide/ha/fork.py), or 0 if there was none.
        """
        senders = await self._queries.replication(timeout=timeout)
        return sorted(
            {
                s.application_name
                for s in senders
                if s.application_name in voters
                and confirms_fork(record=lsn, fork=fork, sent=s.sent_lsn, flushed=s.flush_lsn, replayed=s.replay_lsn)
            }
        )

    async def checkpoint(self, *, timeout: float = 300.0, stall: float = 300.0) -> None:
        """Run a checkpoint, for example before a planned shutdown.

        Raise Unavailable after `timeout` seconds, or `stall` seconds without progress. It continues on the server.
        """
        async with (
            unless_stalled(self._handle, processes.is_checkpointer, stall, "the checkpoint"),
            self._handle.sessions.new("checkpoint", timeout) as session,
        ):
            await session.execute("CHECKPOINT")

    async def _await_names_in_new_session(self, value: str, timeout: float) -> None:
        end = asyncio.get_running_loop().time() + timeout
        while True:
            async with self._handle.sessions.new("check synchronous_standby_names", timeout) as session:
                if await session.fetchval("SELECT current_setting('synchronous_standby_names')") == value:
                    return
            if asyncio.get_running_loop().time() >= end:
                msg = f"synchronous_standby_names is not {value!r} in new sessions after {timeout:g} s"
                raise Unavailable(msg)
            await asyncio.sleep(_POLL)

    async def _one_probe(self, timeout: float) -> bool:
        async with self._handle.sessions.new("probe", timeout, synchronous_commit="on") as session:
            pid = session.get_server_pid()
            commit = asyncio.create_task(_commit(session))
            try:
                while not commit.done():
                    rows = await self._handle.sessions.fetch("probe", _WAITS, pid, timeout=timeout)
                    if rows and rows[0]["waits"]:
                        return True
                    await asyncio.sleep(_POLL)
                return False
            finally:
                # The transaction has already committed locally, so terminating its backend only ends the wait.
                with suppress(Unavailable):
                    await self._handle.sessions.fetch("probe", "SELECT pg_terminate_backend($1)", pid, timeout=1.0)
                session.terminate()
                commit.cancel()
                await asyncio.gather(commit, return_exceptions=True)


async def _commit(session: asyncpg.Connection[asyncpg.Record]) -> None:
    await session.fetch("SELECT pg_logical_emit_message(true, 'matriarch', 'probe')")
