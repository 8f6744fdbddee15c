"""Make a standby follow the primary, by attaching, rewinding or re-cloning it."""

from __future__ import annotations

import asyncio
import contextlib
import logging

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.collations import guard_standby
from matriarch.agent.election.transitions import log_transition
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.clone import CloneOutOfSpace
from matriarch.agent.postgres.facts import CloneProgress, RewindResult, ServerStatus
from matriarch.agent.primary import upstream
from matriarch.agent.primary.switchover_routing import standby_gate_state
from matriarch.agent.replica_cluster.wal_retention import maintain_site_slots
from matriarch.agent.settings import apply_config
from matriarch.agent.standby.offline_wal_position import OfflineWalPosition
from matriarch.agent.standby.relay import Relay
from matriarch.agent.standby.replica_repair import ReplicaRepair
from matriarch.agent.standby.rewinds import Rewinds
from matriarch.agent.volume.disk_space import suspend_streaming
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.ha import attach
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.logical_slots import synchronized_if_elected
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import names_if_elected
from matriarch.decide.instance.disk_space import should_receive_wal, should_remove_wal_early
from matriarch.decide.instance.replica_repair import PrimaryReport
from matriarch.postgres.conninfo import Upstream, slot_name
from matriarch.postgres.lsn import parse_lsn
from matriarch.postgres.standby_names import UNSATISFIABLE
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)

STREAM_TIMEOUT = 10 * SECOND
"""A standby that should be streaming and has not for this long decides again how to follow the primary."""

SLOTS_INTERVAL = 10 * SECOND
VOTER_TIMEOUT = 10 * SECOND
"""Other voters that are unavailable for this long are no longer expected to confirm the new timeline."""


class Follower:
    """The main loop's steps for a standby, and their state between iterations."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self.repair = ReplicaRepair(instance, again=self._reattach, stop=self._stop_with_lock, clone=self._reclone)
        self._relay = Relay(instance)
        self._offline_position = OfflineWalPosition(instance)
        self._copies_slots = True  # the setting at the time the standby was attached
        self._streamed_at = boottime()
        self._copied_from: Member | None = (
            None  # source of the last clone or rewind, whose WAL is needed for consistency
        )
        self._slots_at = 0
        self._waiting_since = 0
        self._slots_task: asyncio.Task[None] | None = None
        self._ping_task: asyncio.Task[None] | None = None
        self._receives_wal = True
        self._clone_ran_out_of_space = False

    def first_upstream(self, lease: LeaseState) -> Upstream | None:
        """Return the upstream to start with, which is allowed only right after a clone or rewind from it."""
        instance = self._instance
        address = instance.addresses.get(self._copied_from.instance) if self._copied_from else None
        if self._copied_from is None or self._copied_from != lease.holder or address is None:
            return None
        if not self._receives_wal:
            return None
        self._copies_slots = self._should_copy_slots
        return self.upstream(self._copied_from, address) if instance.election.promised <= lease.epoch else None

    async def step(self) -> float:
        """Run one iteration, and return the seconds until the next. Raises Unavailable on a timeout."""
        instance = self._instance
        lease = instance.lease
        me = instance.me
        assert lease is not None
        assert me is not None
        assert lease.holder is not None
        status = await instance.poll_postgres(timeout=3.0)  # readers may be using all of its CPU
        if (pause := await self.repair.examine(status)) is not None:
            return pause
        self._receives_wal = should_receive_wal(self._receives_wal, instance.volume.space)
        if not self._receives_wal:
            return await suspend_streaming(instance)
        if status is None:
            return await self._not_ready(lease, me, lease.holder)
        self._offline_position.reset()
        streams = status.receiver is not None and status.receiver.status == "streaming"
        if streams:
            self._streamed_at = boottime()
            instance.standby.has_followed = True
            self.repair.rewinds = Rewinds()
            self.repair.waits = False
        address = instance.addresses.get(lease.holder.instance)
        if address is None:
            instance.report.reason = f"the address of {lease.holder.instance} is unknown"
            return 0.5
        silent_since = 0 if streams else self._streamed_at
        self._relay.poll(lease, status, silent_since=silent_since, still_since=self.repair.receiver_still_since)
        _, source = self._relay.source(lease.holder, address)
        # Do not re-attach during a promotion. A history file may have arrived before any WAL of its timeline, and
        # querying the position would treat that timeline as abandoned.
        copies = self._copies_slots == self._should_copy_slots or lease.promoting is not None
        attached = instance.standby.following == (lease.holder, source) and copies
        if attached and boottime() - self._streamed_at < STREAM_TIMEOUT:
            instance.report.state = "running"
            if instance.standby.diagnosis is None:
                instance.report.reason = self._relay.reason
            self._copied_from = None
            await self._apply_config()
            slots = [slot_name(m.instance) for m in synchronized_if_elected(lease, me)]
            await instance.server.quorum.set_standby_names(names_if_elected(lease, me), slots=slots)
            if self._slots_are_due():
                self._slots_at = boottime()
                if instance.cascades and not instance.copies_slots and await self._remove_slot_copies():
                    return 0.0
                # Run these in the background. The primary may be down, and the loop must not wait for it.
                self._slots_task = asyncio.create_task(self._keep_slots(lease.holder))
                self._ping_task = asyncio.create_task(self._ping_voters(lease))
            return 1.0
        if instance.standby.following == (lease.holder, address) and instance.server.cloning.is_catching_up:
            instance.report.reason = "replaying the WAL that was written during the clone"
            await self._apply_config()
            return 0.5
        if cause := await self._hold_reason(status):
            instance.report.state = "running"
            instance.report.reason = cause
            instance.standby.has_followed = (
                True  # a delayed replica is never elected, so all of its WAL came from a primary
            )
            await self._apply_config()
            return 2.0
        return await self._decide(lease, me, lease.holder, address)

    async def _apply_config(self) -> None:
        gate = await guard_standby(self._instance, standby_gate_state(self._instance))
        await apply_config(self._instance, UNSATISFIABLE, gate=gate)

    async def _hold_reason(self, status: ServerStatus) -> str:
        """Return why a delayed replica that is not streaming must be left alone, or an empty string."""
        if self.repair.held:  # PostgreSQL starts no stream while paused, and a rewind would bring in current data
            return "replay was paused manually, so the replica is left unchanged"
        if self._instance.delay and status.received_lsn is None and not await self._replayed_all():
            return "replaying local WAL with the configured delay before streaming"
        return ""

    async def _replayed_all(self) -> bool:
        try:
            with self._instance.intentional_stop():  # for the same reason as in Instance.position()
                await self._instance.server.following.vote_position(timeout=0.5)
        except Unavailable:
            return False
        return True

    async def _not_ready(self, lease: LeaseState, me: Member, holder: Member) -> float:
        """Handle a standby that does not accept connections yet.

        Some need the primary's WAL before they ever do, so the end of WAL is found offline (`postgres/waldump.py`).
        """
        instance = self._instance
        instance.report.state = "starting"
        instance.report.reason = "not consistent yet"
        address = instance.addresses.get(holder.instance)
        if address is None:
            return 0.5
        _, source = self._relay.source(holder, address)
        # A cascading replica starts at the primary.
        if instance.standby.following in (
            (holder, source),
            (holder, address),
        ):
            self._offline_position.reset()
        elif (end := await self._offline_position.poll()) is not None:
            return await self._decide(lease, me, holder, address, end=end)
        return 0.5

    async def _decide(
        self, lease: LeaseState, me: Member, holder: Member, address: str, *, end: WalPosition | None = None
    ) -> float:
        """Attach, rewind, re-clone or wait. `end` is the end of WAL if PostgreSQL cannot be queried."""
        instance = self._instance
        if instance.epoch_heard > lease.epoch:
            instance.report.reason = (
                f"a peer reports epoch {instance.epoch_heard}, but the Lease is at epoch {lease.epoch}"
            )
            return 0.1
        facts = attach.AttachFacts(
            me=me,
            position=end or await instance.position(),
            lease=lease,
            promised=instance.election.promised,
            rewind_failed=self.repair.rewinds.failed,
            waited=self._waiting_since > 0 and boottime() - self._waiting_since > VOTER_TIMEOUT,
        )
        verdict = attach.verdict(facts)
        if verdict.kind == "wait" and instance.election.promised <= lease.epoch:
            confirmed, streaming = await self._confirmed(holder)
            verdict = attach.verdict(attach.with_primary_response(facts, confirmed=confirmed, streaming=streaming))
        instance.report.reason = verdict.why
        self.repair.waits = verdict.kind in ("wait", "rewind")
        self._waiting_since = (self._waiting_since or boottime()) if verdict.kind == "wait" else 0
        match verdict.kind:
            case "attach":
                await self._attach(lease, holder, address, ready=end is None)
                return 0.5
            case "rewind" if cause := instance.data_discard_blocker(lease):
                instance.report.state = "waiting"
                instance.report.reason = cause
                return 0.5
            case "rewind" if (pause := self.repair.rewinds.pause(boottime())) > 0:
                instance.report.state = "waiting"
                instance.report.reason = f"{verdict.why}; {self.repair.rewinds.why}"
                return min(pause, 1.0)
            case "rewind":
                return 0.0 if await self._rewind(holder, address) else 5.0
            case "clone":
                instance.report.state = "waiting"  # replica repair starts the clone, one at a time and rate-limited
                return 1.0
            case "wait":
                instance.report.state = "waiting"
                return 0.1

    @property
    def _should_copy_slots(self) -> bool:
        """Whether to copy logical slots. A replica cluster has none, and its promotion does not change the holder."""
        lease = self._instance.lease
        return (lease is None or lease.mode != "follow") and self._instance.copies_slots

    def upstream(self, source: Member, address: str) -> Upstream:
        env = self._instance.env
        return Upstream(
            instance=source.instance,
            address=address,
            hostname=env.hostname(source.instance),
            slot=slot_name(env.instance),
            application_name=str(self._instance.me),
            copies_slots=self._should_copy_slots,
        )

    async def _attach(self, lease: LeaseState, holder: Member, address: str, *, ready: bool) -> None:
        instance = self._instance
        async with instance.control:
            newest = instance.lease
            bound = newest is not None and newest.mode != "follow" and instance.election.promised > newest.epoch
            if newest is None or newest.holder != holder or bound:
                return  # the Lease or the promise changed while waiting for the lock
            # A standby that accepts no connections already had its abandoned timelines removed when it started.
            line = lease.lineage if lease.promoting is None and ready else ()
            source, at = self._relay.source(holder, address)
            self._copies_slots = self._should_copy_slots
            with instance.intentional_stop():  # removing an abandoned timeline's history restarts the standby
                await instance.server.following.attach(self.upstream(source, at), line=line)
            instance.standby.following = (holder, at)
            log_transition(instance, "attach")
            self._offline_position.reset()
            self._streamed_at = boottime()
        log.info("following %s at epoch %d", source.instance, newest.epoch)

    def _slots_are_due(self) -> bool:
        """Return whether to advance the slots. They retain all WAL since the last time, which the primary does not."""
        is_idle = self._slots_task is None or self._slots_task.done()
        is_urgent = is_idle and should_remove_wal_early(self._instance.volume.space)
        return boottime() - self._slots_at > (SECOND if is_urgent else SLOTS_INTERVAL)

    async def _keep_slots(self, holder: Member) -> None:
        """Keep slots for all other members on a standby too, so that an election winner has the WAL they lack."""
        instance = self._instance
        if instance.config is None or instance.volume.space.state == "full":
            return
        try:
            doc = await instance.peers.get(holder.instance, "/v1/status", timeout=2.0)
            flushed = {i: parse_lsn(lsn) for i, lsn in (doc.get("relayed") or {}).items()}
            flushed |= {s["instance"]: parse_lsn(s["flush_lsn"]) for s in doc.get("streams") or []}
            if doc.get("role") == "primary" or (instance.lease is not None and instance.lease.mode == "follow"):
                flushed[holder.instance] = parse_lsn(doc["lsn"])
        except (Unavailable, Refused, KeyError, ValueError):
            doc = {}
            flushed = {}
        try:
            await instance.server.slots.ensure_slots({slot_name(i): flushed.get(i) for i in instance.other_instances})
            await instance.server.logical.wake_slot_worker()
            for name in await instance.server.logical.drop_leftovers():
                log.info(
                    "dropped logical slot %s, left from when this instance was primary; it will be synchronized "
                    "from %s",
                    name,
                    holder,
                )
            await maintain_site_slots(instance, doc.get("site_positions") or {}, doc.get("site"))
        except MatriarchError as e:
            log.info("cannot maintain the replication slots: %s", e)

    async def _remove_slot_copies(self) -> bool:
        """Remove logical slot copies from before this replica cascaded. Return True if PostgreSQL was stopped.

        Nothing advances those copies any more. They would retain WAL here forever and, through hot standby feedback,
        dead rows on the primary.

        A delayed replica is exempt. It sends no feedback, and a restart would interrupt its stream for its whole delay.
        PostgreSQL invalidates its copies when their rows or WAL are removed.
        """
        instance = self._instance
        copies = [s.name for s in await instance.server.logical.failover_slots() if s.synced and s.usable]
        if not copies:
            return False
        log.info("restarting to remove the copies of the logical slots %s", ", ".join(copies))
        async with instance.control:
            await self._stop()
            await instance.server.logical.remove_copies(copies)
        return True

    async def _ping_voters(self, lease: LeaseState) -> None:
        """Keep connections to the other voters open, because a TLS handshake would add 20 ms to an election."""
        instance = self._instance
        others = [v.instance for v in lease.voters if v != instance.me]
        with contextlib.suppress(Unavailable, Refused):
            await asyncio.gather(*(instance.peers.get(other, "/v1/ping") for other in others))

    async def _confirmed(self, holder: Member) -> tuple[tuple[Member, ...] | None, tuple[Member, ...]]:
        """Return the voters that flushed past the promotion record (None if unknown), and the streaming members."""
        try:
            doc = await self._instance.peers.get(holder.instance, "/v1/status")
        except (Unavailable, Refused):
            return None, ()
        if doc.get("role") != "primary":
            return None, ()
        streams = doc.get("streams") or []
        streaming = tuple(Member(s["instance"], s["incarnation"]) for s in streams if s["state"] == "streaming")
        return tuple(Member(*m) for m in doc.get("confirmed") or []), streaming

    async def _rewind(self, holder: Member, address: str) -> bool:
        instance = self._instance
        if not await self.repair.rewinds.may_begin(instance.server, self.upstream(holder, address)):
            return True
        instance.busy = "rewinding"
        instance.report.state = "rewinding"
        instance.report.reason = f"rewinding from {holder.instance}"
        try:
            async with instance.control:
                newest = instance.lease
                bound = newest is not None and newest.mode != "follow" and instance.election.promised > newest.epoch
                if bound or (newest is not None and newest.holder != holder):
                    return True  # an election happened while the source was being queried
                instance.standby.following = None
                await self._stop()
            try:
                result = await instance.server.cloning.rewind(self.upstream(holder, address))
            except Unavailable as e:  # for example, the crash recovery before the rewind times out on every attempt
                result = RewindResult(done=False, reason=str(e))
            log.info("rewind: %s", result)
            self.repair.rewinds.record(result, boottime())
            # If no rewind was needed, replay without an upstream first. There may be unreplayed WAL here that belongs
            # to an abandoned timeline.
            self._copied_from = holder if result.done and not result.needless else None
            return result.done or result.refused
        finally:
            instance.busy = ""

    async def clone(self, lease: LeaseState, holder: Member) -> None:
        """Clone the primary as a new incarnation. Raises Unavailable, and an interrupted clone starts over."""
        instance = self._instance
        address = instance.addresses.get(holder.instance)
        if address is None:
            raise Unavailable(f"the address of {holder.instance} is unknown")
        rest = [v for v in lease.voters if v != instance.me]
        # A data directory left by an unfinished rewind cannot vote, so there is no reason to keep it.
        if (
            instance.me in lease.voters
            and len(rest) >= max(lease.k, 1)
            and await instance.server.datadir.kind() != "broken"
        ):
            # This volume's data may be needed until the other voters are known to have it (I8, S1).
            raise Unavailable(f"{holder.instance} must remove this instance from the voters first")
        # Replacing the data of a system that a Restore superseded does not count as a repair.
        again = (
            await instance.server.datadir.kind() != "none" and instance.postgres.system_identifier not in lease.replaced
        )
        await self._assert_no_tablespaces(holder)
        await _reachable(address)  # check before giving up this member's vote
        if again:
            await self.repair.may_clone()
        if instance.server_role != "stopped":
            async with instance.control:
                await self._stop()
        instance.busy = "cloning"
        instance.report.state = "cloning"
        instance.report.reason = f"cloning {holder.instance}"
        permit = asyncio.create_task(self.repair.keep_permit()) if again else None
        try:
            incarnation = instance.files.renew_incarnation(instance.env.claim_uid)
            instance.me = Member(instance.env.instance, incarnation.id)
            instance.standby.following = None
            await instance.sync_heartbeat()
            joining = {"member": [instance.me.instance, instance.me.incarnation], "clones": True}
            await instance.peers.post(holder.instance, "/v1/join", joining, timeout=5.0)
            # Before the first start, replica repair has not requested the primary's report yet.
            source = self.repair.source or await upstream.request_upstream_report(instance, holder)
            await instance.server.cloning.clone(
                self.upstream(holder, address),
                progress=self._progress,
                keep_old=self._clone_fits_beside_data(source),
                volume=instance.volume.space.size_bytes,
                delayed=instance.delay > 0,
            )
            self._clone_ran_out_of_space = False
            self._copied_from = holder
            self.repair.rewinds = Rewinds()  # the failures referred to the old data
            log.info("cloned from %s as %s", holder.instance, instance.me)
            if again:
                await self.repair.cloned()
        except CloneOutOfSpace:
            self._clone_ran_out_of_space = True
            raise
        except Refused as e:
            raise Unavailable(str(e)) from e
        finally:
            instance.busy = ""
            if permit is not None:
                permit.cancel()

    async def _assert_no_tablespaces(self, holder: Member) -> None:
        """Refuse before any data is removed: a re-clone fails with tablespaces, though a first clone may work."""
        server = self._instance.server
        source = self.repair.source
        if source is not None and source.tablespaces and await server.datadir.kind() != "none":
            raise Unavailable(
                f"{holder.instance} has a tablespace, which prevents a re-clone, so the local data is kept: "
                "move its tables into the default tablespace and drop it"
            )
        await server.cloning.assert_no_tablespaces()

    def _clone_fits_beside_data(self, source: PrimaryReport | None) -> bool:
        """Return whether the clone fits beside the existing data, in which case a failed clone loses nothing."""
        if self._clone_ran_out_of_space:  # the WAL that arrives during the copy cannot be predicted
            return False
        return source is None or not source.used_bytes or self._instance.volume.space.free_bytes > source.used_bytes

    async def _reattach(self) -> None:
        """Attach again, but only if the timelines allow it. A diverged standby would acknowledge WAL that it lacks."""
        lease = self._instance.lease
        me = self._instance.me
        address = self._instance.addresses.get(lease.holder.instance) if lease and lease.holder else None
        if lease is None or lease.holder is None or me is None or address is None:
            return
        if await self._instance.poll_postgres() is None:
            await self._not_ready(lease, me, lease.holder)
        else:
            await self._decide(lease, me, lease.holder, address)

    async def _reclone(self) -> None:
        lease = self._instance.lease
        if lease is None or lease.holder is None or lease.holder == self._instance.me:
            raise Unavailable("no primary is known to clone from")
        # `decide/ha/role.py` checks this for the loop's own clone step.
        if reason := self._instance.data_discard_blocker(lease):
            raise Unavailable(reason)
        await self.clone(lease, lease.holder)

    def _progress(self, progress: CloneProgress) -> None:
        total = max(progress.total_bytes, 1)
        share = min(100, 100 * progress.done_bytes // total)
        self._instance.report.reason = f"{progress.step}: {progress.done_bytes >> 20} MiB, {share} %"

    async def _stop_with_lock(self) -> None:
        async with self._instance.control:
            await self._stop()

    async def _stop(self) -> None:
        instance = self._instance
        with instance.intentional_stop():
            if not await instance.server.lifecycle.stop(
                "fast", timeout=30.0
            ) and not await instance.supervisor.kill_others(5.0):
                raise MatriarchError("PostgreSQL processes cannot be killed; they are blocked on disk I/O")
            instance.server_role = "stopped"
            instance.postgres.status = None
            instance.standby.following = None


async def _reachable(address: str) -> None:
    """Raise Unavailable if PostgreSQL's port is unreachable, because a clone could not start either."""
    try:
        async with asyncio.timeout(3.0):
            _, writer = await asyncio.open_connection(address, 5432)
    except (OSError, TimeoutError) as e:
        raise Unavailable(f"cannot connect to {address} to clone from it: {e or 'no answer'}") from e
    writer.close()
