"""Manage the physical replication slots of members and replica clusters, and terminate unauthorized WAL senders.

Every member, including each standby, keeps a slot for every other member. Any election winner therefore still has the
WAL that the others lack. `max_slot_wal_keep_size` caps the slots, so a member that is unavailable for too long is
re-cloned.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from contextlib import suppress

import asyncpg

from matriarch.agent.postgres.facts import Slot, WalSender
from matriarch.agent.postgres.handle import ServerHandle
from matriarch.agent.postgres.status import StatusQueries
from matriarch.common.errors import Unavailable
from matriarch.decide.replica_cluster.wal_retention import SiteSlot, SlotChanges
from matriarch.postgres.conninfo import SITE_SLOT_PREFIX, SLOT_PREFIX, STREAM_ROLE, slot_name

log = logging.getLogger(__name__)

_SLOTS = """
SELECT slot_name AS name, active, (restart_lsn - '0/0')::bigint AS restart, wal_status = 'lost' AS lost,
       (xmin IS NOT NULL OR catalog_xmin IS NOT NULL) AS rows, pg_is_in_recovery() AS standby
  FROM pg_replication_slots
 WHERE slot_type = 'physical' AND NOT temporary AND starts_with(slot_name, $1)
"""

_SITE_SLOTS = """
SELECT slot_name AS name, wal_status IS NOT DISTINCT FROM 'lost' AS lost,
       greatest(0, extract(epoch FROM now() - coalesce(inactive_since, pg_postmaster_start_time())))::float AS idle
  FROM pg_replication_slots
 WHERE slot_type = 'physical' AND NOT active AND starts_with(slot_name, $1)
"""

# Never advance past what this server has replayed or flushed, because it could not serve later WAL.
# This runs even if the slot stays where it is, because it also resets `inactive_since`.
_ADVANCE = """
SELECT pg_replication_slot_advance(slot_name, greatest(restart_lsn, least('0/0'::pg_lsn + $2::bigint::numeric, served)))
  FROM pg_replication_slots, (SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
                                          ELSE pg_current_wal_flush_lsn() END AS served) AS here
 WHERE slot_name = $1 AND NOT active AND restart_lsn <= served
"""

# A recreated slot retains WAL only from the last checkpoint, so drop the slot only if its member has got that far.
_DROP_BEFORE = """
SELECT pg_drop_replication_slot($1) FROM pg_control_checkpoint()
 WHERE redo_lsn <= '0/0'::pg_lsn + $2::bigint::numeric
"""

# To invalidate a slot, the checkpointer signals its WAL sender once and waits. If the client is not reading, the sender
# blocks while it writes the error, where `wal_sender_timeout` does not apply. A second signal ends it. A sender that is
# merely waiting to send WAL has another wait event.
_TERMINATE_BLOCKED = """
SELECT pg_terminate_backend(pid)
  FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid)
 WHERE r.state IN ('catchup', 'streaming') AND a.wait_event = 'ClientWrite'
   AND EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'ReplicationSlotDrop')
"""


class PhysicalSlots:
    """Manage physical slots and WAL senders."""

    def __init__(self, handle: ServerHandle, queries: StatusQueries) -> None:
        self._handle = handle
        self._queries = queries

    async def member_slots(self, *, timeout: float = 2.0) -> list[Slot]:
        """Return the physical slots that Matriarch manages, including those of replica clusters."""
        rows = await self._handle.sessions.fetch("slots", _SLOTS, SLOT_PREFIX, timeout=timeout)
        return [
            Slot(r["name"], r["active"], r["restart"], bool(r["lost"]), r["standby"] and r["rows"], r["rows"])
            for r in rows
        ]

    async def ensure_slots(self, wanted: Mapping[str, int | None], *, timeout: float = 5.0) -> None:
        """Create the slots in `wanted`, advance the inactive ones, and drop those of former members.

        `wanted` maps each slot name to the LSN that its member has flushed, or to None if that is unknown. Active slots
        advance by themselves and are left alone. A slot that has lost its WAL is recreated for the member's new clone.

        An inactive slot is also recreated if it still has an `xmin` from `hot_standby_feedback` although its member
        streams from another server. It would otherwise block vacuum indefinitely, either directly on the primary or
        through a standby's own feedback.

        A WAL sender that blocks the invalidation of any slot is terminated, because no WAL is removed until it exits.
        """
        await self._handle.sessions.fetch("terminate blocked WAL senders", _TERMINATE_BLOCKED, timeout=timeout)
        slots = await self.member_slots(timeout=timeout)
        present = {slot.name: slot for slot in slots if not slot.name.startswith(SITE_SLOT_PREFIX)}
        for name, slot in present.items():
            lsn = wanted.get(name)
            if lsn is not None and not (slot.active or slot.lost or slot.stale) and (slot.restart_lsn or lsn) < lsn:
                with suppress(Unavailable):  # the member may have acquired or advanced the slot in the meantime
                    await self._handle.sessions.fetch("advance a slot", _ADVANCE, name, lsn, timeout=timeout)
        if present.keys() >= wanted.keys() and all(_is_settled(slot, wanted) for slot in present.values()):
            return  # the common case, which avoids the cost of a new session
        recreated: set[str] = set()
        async with self._handle.sessions.new("slots", timeout) as session:
            for name, slot in present.items():
                if not slot.active and (name not in wanted or slot.lost or slot.stale):
                    with suppress(asyncpg.ObjectInUseError, asyncpg.UndefinedObjectError):
                        await session.fetch("SELECT pg_drop_replication_slot($1)", name)
                elif not slot.active and slot.retains_rows and (lsn := wanted[name]) is not None:
                    with suppress(asyncpg.ObjectInUseError, asyncpg.UndefinedObjectError):
                        recreated.update(name for _ in await session.fetch(_DROP_BEFORE, name, lsn))
            for name in wanted:
                known = present.get(name)
                if known is None or name in recreated or ((known.lost or known.stale) and not known.active):
                    with suppress(asyncpg.DuplicateObjectError):
                        await session.fetch("SELECT pg_create_physical_replication_slot($1, true)", name)

    async def site_slots(self, *, timeout: float = 2.0) -> list[SiteSlot]:
        """Return the slots that keep WAL for replica clusters."""
        rows = await self._handle.sessions.fetch("slots", _SITE_SLOTS, SITE_SLOT_PREFIX, timeout=timeout)
        return [SiteSlot(r["name"], r["lost"], r["idle"]) for r in rows]

    async def change_site_slots(self, changes: SlotChanges, *, timeout: float = 5.0) -> None:
        """Carry out `changes`. Raise Unavailable on a failure."""
        if changes.drop or changes.create:
            async with self._handle.sessions.new("slots of replica clusters", timeout) as session:
                for name in changes.drop:
                    await session.fetch("SELECT pg_drop_replication_slot($1)", name)
                for name in changes.create:
                    await session.fetch("SELECT pg_create_physical_replication_slot($1, true)", name)
        for name, lsn in changes.advance.items():  # this writes nothing to disk, so the shared session can do it
            await self._handle.sessions.fetch("advance a slot", _ADVANCE, name, lsn, timeout=2.0)

    async def terminate_foreign_walsenders(
        self, allowed: Mapping[str, str], *, timeout: float = 2.0
    ) -> list[WalSender]:
        """Terminate and return the WAL senders that could count as a voter without being that voter (S7).

        `allowed` maps each application name to the IP address of its Pod.
        """
        senders = foreign_senders(await self._queries.replication(timeout=timeout), allowed)
        for sender in senders:
            log.warning("terminating the WAL sender of %s from %s", sender.application_name, sender.address)
            await self._handle.sessions.fetch(
                "terminate a WAL sender", "SELECT pg_terminate_backend($1)", sender.pid, timeout=timeout
            )
        return senders


def foreign_senders(senders: Iterable[WalSender], allowed: Mapping[str, str]) -> list[WalSender]:
    """Return the senders that use a voter's name or the streaming role but are not that voter's single stream.

    PostgreSQL counts synchronous standbys by name only, so two connections with one name would count as two voters. If
    both are legitimate, the newer one is kept, because the member has abandoned the older one.
    """
    wrong: list[WalSender] = []
    newest: dict[str, WalSender] = {}
    for sender in senders:
        name = sender.application_name
        if name not in allowed and sender.role != STREAM_ROLE:
            continue  # clones and backups never count towards the quorum
        if allowed.get(name) != sender.address or sender.role != STREAM_ROLE or not _own_slot(sender):
            wrong.append(sender)
        elif name not in newest:
            newest[name] = sender
        elif newest[name].started < sender.started:
            wrong.append(newest[name])
            newest[name] = sender
        else:
            wrong.append(sender)
    return wrong


def _own_slot(sender: WalSender) -> bool:
    if sender.slot is None:
        return True
    try:
        return sender.slot == slot_name(sender.application_name.rpartition("-")[0])
    except ValueError:
        return False


def _is_settled(slot: Slot, wanted: Mapping[str, int | None]) -> bool:
    """Return whether `ensure_slots` need not drop this existing slot."""
    if slot.active:
        return True
    if slot.name not in wanted or slot.lost or slot.stale:
        return False
    return wanted[slot.name] is None or not slot.retains_rows
