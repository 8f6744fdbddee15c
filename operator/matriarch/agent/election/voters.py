"""Maintain the primary's voter set, and apply each change in the order that `decide/ha/voters.py` defines.

The voter set exists in three places: `synchronous_standby_names`, the Lease, and the state of the heartbeat process.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable, Callable

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.election.leases import LeaseChanged
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import WalSender
from matriarch.agent.primary.logical_slots import LogicalConsumers
from matriarch.agent.primary.streams import streams_of
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.election import T_FENCE
from matriarch.decide.ha.fork import confirms_fork
from matriarch.decide.ha.guard import Guard, guard_during
from matriarch.decide.ha.lease import LeaseState, without_renewal_fields
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import DEGRADE_AFTER, STEPS, VoterChange, next_change, standby_names
from matriarch.postgres.conninfo import STREAM_ROLE
from matriarch.postgres.standby_names import UNSATISFIABLE, parse_names, render_names
from matriarch.postgres.timeline import WalPosition, canonical

log = logging.getLogger(__name__)

BARRIER_TIMEOUT = 10.0
"""Seconds allowed for a new commit rule to take effect in all WAL senders before the change is abandoned."""


class Voters:
    """The voter set during one epoch. `record`, `fork`, `leads` and `change` come from its `Leadership`."""

    def __init__(
        self,
        instance: Instance,
        record: int,
        fork: int,
        names: str | None,
        *,
        leads: Callable[[LeaseState], bool],
        change: Callable[[Callable[[LeaseState], LeaseState]], Awaitable[None]],
    ) -> None:
        self.instance = instance
        self.record = record
        self.fork = fork
        self.names = names  # the synchronous_standby_names last set
        self._is_leading = leads
        self._change = change
        self._absent_since: dict[Member, int] = {}
        self._quorum_retry_at = 0
        self.consumers = LogicalConsumers(instance, instance.lease) if instance.lease else None
        self.streaming: set[Member] = set()
        self.gapless: set[Member] = set()  # voters known to have all WAL up to `record`; the set only grows

    async def adopt(self) -> None:
        """Take over a primary that a previous agent process managed.

        That process may have sent a Lease update with fewer voters, which can still be applied. Until a write of this
        process invalidates it, only voters in both the Lease and `synchronous_standby_names` extend the fencing
        deadline.
        """
        instance = self.instance
        lease = self.instance.lease
        if lease is None or lease.mode != "quorum" or instance.leases.settled:
            return
        rule = parse_names(await instance.server.quorum.standby_names())
        guard = Guard(tuple(v for v in lease.voters if str(v) in rule.names), max(rule.k, lease.k))
        if len(guard.voters) >= guard.k and guard != Guard(lease.voters, lease.k):
            instance.fencing.guard_override = guard

    async def reconcile(self, senders: list[WalSender]) -> None:
        """Apply the next voter change, or finish an interrupted one. Called once per round."""
        instance = self.instance
        lease = self.instance.lease
        config = self.instance.config
        assert lease is not None
        assert config is not None
        self.gapless |= self._gapless_standbys(senders)
        gapless = [s for s in senders if Member.parse(s.application_name) in self.gapless]
        self._record_standby_wal(lease, gapless)
        streams = streams_of(gapless, instance.postgres.status.flushed_lsn if instance.postgres.status else 0)
        now = boottime()
        self.streaming = streaming = {s.member for s in streams if s.streaming}
        self._absent_since = {v: self._absent_since.get(v, now) for v in lease.voters if v not in streaming}
        change = next_change(
            lease, config.desired_quorum, streams, {v: now - since for v, since in self._absent_since.items()}
        )
        if change is not None and (
            instance.kube.is_unavailable or (change.kind in ("to-quorum", "raise-k") and now < self._quorum_retry_at)
        ):
            change = None
        guard = guard_during(lease, change) if change is not None else None
        if guard is not None and guard.by_lease and not await self._enforce_guard(guard):
            return
        # Nothing extends that deadline.
        stale_deadline = lease.mode == "alone" and instance.fencing.enforced and guard is None
        if stale_deadline or (instance.fencing.guard_override is not None and instance.fencing.guard_override != guard):
            await self._clean_up_interrupted_change()
        if change is not None:
            if STEPS[change.kind][0] != "lease" and (guard is None or not guard.by_lease):
                # Check that the API server accepts writes. A half-applied change would last as long as its outage.
                await instance.leases.renew(no_voters=lease.no_voters)
            try:
                await self._apply_change(lease, change)
            except MatriarchError:
                # Commits now wait for standbys that the Lease does not name. Restore the names and retry later.
                self._quorum_retry_at = now + 10 * SECOND
                raise
        elif (wanted := self.wanted_names(lease)) is not None and self.names != wanted:
            async with instance.control:
                if not instance.leases.settled:
                    # A write with an unknown outcome may still be applied. A newer write invalidates it (S9).
                    await instance.leases.renew(no_voters=lease.no_voters)
                if (
                    instance.lease is not None
                    and self._is_leading(lease)
                    and self.wanted_names(instance.lease) == wanted
                ):
                    await self._set_names(wanted)

    def _record_standby_wal(self, lease: LeaseState, senders: list[WalSender]) -> None:
        """Note each standby's position for the next renewal (`decide/ha/stale_volume.py`).

        A flush position can lie inside a record, and a restarted standby would then report less. It always reaches its
        replay position again.
        """
        if lease.promoting is not None:
            return  # the lineage lacks the current timeline
        known = self.instance.primary.standby_wal
        for sender in senders:
            member = Member.parse(sender.application_name)
            if member is not None and sender.role == STREAM_ROLE and 0 < sender.replay_lsn <= sender.flush_lsn:
                position = canonical(WalPosition(lease.timeline, sender.replay_lsn), lease.lineage)
                known[member] = max(position, known.get(member, position))

    async def _enforce_guard(self, guard: Guard) -> bool:
        """Put `guard` in force for a mode change, and return whether it already determines the fencing deadline.

        The Lease is renewed first. A deadline never moves back, so time granted under the previous rule has to run out.
        """
        instance = self.instance
        if instance.fencing.guard_override != guard:
            await instance.leases.renew(no_voters=False)
            instance.fencing.guard_override = guard
        await instance.arm()
        deadline = instance.view.deadline
        return deadline is not None and (guard.k == 0 or deadline <= boottime() + T_FENCE + SECOND // 2)

    async def _clean_up_interrupted_change(self) -> None:
        """Clean up after an interrupted change of the mode or the voters.

        Its write may still be applied, and the fencing rule would then no longer match the Lease. A newer write
        therefore invalidates it first (S9).
        """
        instance = self.instance
        async with instance.control:
            await instance.leases.renew(no_voters=False)
            await self._restore_lease_guard()

    async def _apply_change(self, lease: LeaseState, change: VoterChange) -> None:
        """Run the steps of `change` in order. Every intermediate state is safe, and the next round completes it."""
        instance = self.instance
        voters = ", ".join(map(str, change.voters)) or "none"
        log.info("voters: %s (%s): %s, k %d", change.kind, change.why, voters, change.k)
        async with contextlib.AsyncExitStack() as after:
            await after.enter_async_context(instance.control)
            if instance.lease is None or without_renewal_fields(instance.lease) != without_renewal_fields(lease):
                return
            if not instance.is_holder:
                return
            old = list(map(str, lease.voters))
            new = [str(v) for v in change.voters if v in self.gapless]
            if change.mode == "quorum" and len(new) < change.k:
                raise Unavailable(
                    f"only {len(new)} of the {change.k} required voters have caught up with the current timeline"
                )
            guard = guard_during(lease, change)
            if guard is None or not guard.by_lease:
                after.push_async_callback(self._restore_lease_guard)
            if guard is not None and not guard.by_lease:
                instance.fencing.guard_override = guard
                await instance.sync_heartbeat()
            for step in STEPS[change.kind]:
                match step:
                    case "probe":
                        await self._set_names(UNSATISFIABLE)
                        if not await instance.server.quorum.probe_sync_rep():
                            raise Unavailable(
                                "cannot confirm that commits wait under the new synchronous_standby_names"
                            )
                    case "postgres":
                        if "barrier" in STEPS[change.kind] and self.consumers is not None:
                            await self.consumers.before_voter_change(change, self.streaming)
                        await self._set_names(
                            render_names(change.k, new) if change.mode == "quorum" else self._alone_names()
                        )
                    case "barrier":
                        await instance.server.quorum.barrier(
                            new, change.k, also=old, timeout=self._barrier_timeout(change)
                        )
                    case "lease":
                        # Voters may elect as soon as this write is applied, even if its response is lost. No voter
                        # grants a peer lease before then, and renewals may be slow, so fencing starts with the longer
                        # timeout of mode `async`.
                        if (lease.mode, change.mode) == ("alone", "quorum"):
                            await self._enforce_guard(Guard((), 0, by_lease=True))
                        await self._change(lambda s: self._voters_changed(s, lease, change))
                        if change.kind == "to-alone":
                            await instance.disarm()  # before any commit can be acknowledged without voters
            await self._restore_lease_guard()

    def _barrier_timeout(self, change: VoterChange) -> float:
        """Return the barrier's timeout in seconds.

        Commits wait for the new rule during the barrier. With `durability: preferred` they must not wait longer than
        they would for an absent voter.
        """
        config = self.instance.config
        use_short_timeout = change.kind == "raise-k" and config is not None and not config.required
        return DEGRADE_AFTER / SECOND if use_short_timeout else BARRIER_TIMEOUT

    def _voters_changed(self, now: LeaseState, planned_on: LeaseState, change: VoterChange) -> LeaseState:
        """Derive the Lease's half of a change. If the voters have changed, fail so that PostgreSQL is not updated."""
        if (now.voters, now.k, now.mode) != (planned_on.voters, planned_on.k, planned_on.mode):
            raise LeaseChanged("the voters in the Lease have changed")
        changed = lease_changes.set_voters(now, change.mode, change.voters, change.k)
        wal = self.instance.postgres.status.position if self.instance.postgres.status is not None else None
        return lease_changes.renewed_with(
            changed, no_voters=False, wal=wal, voter_wal=self.instance.primary.standby_wal.items()
        )

    async def _restore_lease_guard(self) -> None:
        """Return to the fencing rule that the Lease defines, once no write of unknown outcome is pending."""
        instance = self.instance
        lease = self.instance.lease
        if not instance.leases.settled:
            return  # the change may have been applied, or still be; the next round resolves that first
        instance.fencing.guard_override = None
        if instance.fencing.armed and lease is not None and lease.mode == "alone" and self._is_leading(lease):
            await instance.disarm()
        else:
            await instance.sync_heartbeat()

    def _gapless_standbys(self, senders: list[WalSender]) -> set[Member]:
        """Return the standbys that have this epoch's WAL up to `record`, without a gap (`decide/ha/fork.py`)."""
        return {
            member
            for s in senders
            if s.role == STREAM_ROLE
            and (member := Member.parse(s.application_name)) is not None
            and confirms_fork(
                record=self.record, fork=self.fork, sent=s.sent_lsn, flushed=s.flush_lsn, replayed=s.replay_lsn
            )
        }

    def wanted_names(self, lease: LeaseState) -> str | None:
        """Return the desired `synchronous_standby_names`, or None to keep the current value.

        PostgreSQL assumes that a standby has all WAL up to its flush position, so a voter that may lack the start of
        this timeline is not named. The result is None while fewer than k voters are known to have it.
        """
        if lease.mode != "quorum":
            return self._alone_names()
        named = [str(v) for v in lease.voters if v in self.gapless]
        return render_names(lease.k, named) if len(named) >= lease.k else None

    def _alone_names(self) -> str:
        lease = self.instance.lease
        config = self.instance.config
        assert lease is not None
        assert config is not None
        return standby_names(lease, config.desired_quorum)

    async def _set_names(self, value: str) -> None:
        """Set `synchronous_standby_names`, unless it is known to have this value."""
        if self.names == value:
            return
        self.names = None
        await self.instance.server.quorum.set_standby_names(value)
        self.names = value

    def start_absence_timers(self, begun: int, latest: int, ended: Member | None) -> int:
        """Start the absence timers of the voters, and return until when to wait for them after a promotion.

        With `durability: preferred`, the next round continues without voters once too few are left
        (`decide/ha/voters.py`).
        """
        lease = self.instance.lease
        config = self.instance.config
        if lease is None or config is None or lease.mode != "quorum" or config.required:
            return latest
        # A voter that is being removed gets longer, because its volume is deleted once the primary continues alone.
        self._absent_since = {v: begun if v.instance in config.instances else latest for v in lease.voters}
        if ended in self._absent_since:
            self._absent_since[ended] -= DEGRADE_AFTER  # do not wait for the previous primary
        given_up = sorted(since + DEGRADE_AFTER for since in self._absent_since.values())
        return min(latest, given_up[len(given_up) - lease.k])
