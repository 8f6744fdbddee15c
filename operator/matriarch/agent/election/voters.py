"""The holder's voters: who they are by now, and each change of them in the order of `decide/ha/voters.py`.

Three things say by whom this holder is kept: the names that PostgreSQL's commits wait for, the Lease, and what the
heartbeat counts.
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
from matriarch.decide.ha.fork import vouches
from matriarch.decide.ha.guard import Guard, guard_during
from matriarch.decide.ha.lease import LeaseState, plain
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import DEGRADE_AFTER, STEPS, VoterChange, next_change, standby_names
from matriarch.postgres.conninfo import STREAM_ROLE
from matriarch.postgres.standby_names import NOBODY, parse_names, render_names

log = logging.getLogger(__name__)

BARRIER_WITHIN = 10.0
"""Seconds until a new rule for commits is in force everywhere, or given up."""


class Voters:
    """Of one epoch. `record`, `fork`, `leads` and `change` are those of its `Leadership`."""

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
        self.instance, self.record, self.fork = instance, record, fork
        self.names = names  # what PostgreSQL was last told
        self._leads, self._change = leads, change
        self._away: dict[Member, int] = {}
        self._quorum_again = 0
        self.consumers = LogicalConsumers(instance, instance.lease) if instance.lease else None
        self.streaming: set[Member] = set()
        self.whole: set[Member] = set()  # have `record` and all before it; nothing takes that back

    async def adopt(self) -> None:
        """Beside a PostgreSQL that an agent before this one led: it may have sent a Lease that counts fewer voters and
        lands yet. Until an own write makes that void, nobody else keeps the fence away."""
        instance, lease = self.instance, self.instance.lease
        if lease is None or lease.mode != "quorum" or instance.leases.settled:
            return
        rule = parse_names(await instance.server.standby_names())
        guard = Guard(tuple(v for v in lease.voters if str(v) in rule.names), max(rule.k, lease.k))
        if len(guard.voters) >= guard.k and guard != Guard(lease.voters, lease.k):
            instance.vouching = guard

    async def keep(self, senders: list[WalSender]) -> None:
        """Once a round: the change that is due, or what the last one left to do."""
        instance, lease, config = self.instance, self.instance.lease, self.instance.config
        assert lease is not None
        assert config is not None
        self.whole |= self._vouched(senders)
        whole = [s for s in senders if Member.parse(s.application_name) in self.whole]
        streams = streams_of(whole, instance.status.flushed_lsn if instance.status else 0)
        now = boottime()
        self.streaming = streaming = {s.member for s in streams if s.streaming}
        self._away = {v: self._away.get(v, now) for v in lease.voters if v not in streaming}
        change = next_change(lease, config.wish, streams, {v: now - since for v, since in self._away.items()})
        if change is not None and (
            instance.kube.is_away or (change.kind in ("to-quorum", "raise-k") and now < self._quorum_again)
        ):
            change = None
        guard = guard_during(lease, change) if change is not None else None
        if guard is not None and guard.by_lease and not await self._under(guard):
            return
        forgotten = lease.mode == "alone" and instance.guarded and guard is None  # nobody moves that deadline
        if forgotten or (instance.vouching is not None and instance.vouching != guard):
            await self._settle()
        if change is not None:
            if STEPS[change.kind][0] != "lease" and (guard is None or not guard.by_lease):
                # Half a change would last for as long as the API server is away: first it has to take something.
                await instance.leases.renew(no_voters=lease.no_voters)
            try:
                await self._carry_out(lease, change)
            except MatriarchError:
                # Commits wait under names that the Lease does not say: give them back, and try again later.
                self._quorum_again = now + 10 * SECOND
                raise
        elif (wanted := self.wanted_names(lease)) is not None and self.names != wanted:
            async with instance.control:
                if not instance.leases.settled:
                    # A write of unknown outcome may still land; a newer one of ours makes it void (S9).
                    await instance.leases.renew(no_voters=lease.no_voters)
                if instance.lease is not None and self._leads(lease) and self.wanted_names(instance.lease) == wanted:
                    await self._name(wanted)

    async def _under(self, guard: Guard) -> bool:
        """A change of the mode: whether `guard` keeps this holder already. It begins with a Lease just renewed; what
        was granted by the rule before is waited out, for a deadline that was given does not go back."""
        instance = self.instance
        if instance.vouching != guard:
            await instance.leases.renew(no_voters=False)
            instance.vouching = guard
        await instance.arm()
        deadline = instance.view.deadline
        return deadline is not None and (guard.k == 0 or deadline <= boottime() + T_FENCE + SECOND // 2)

    async def _settle(self) -> None:
        """After a change of the mode that was broken off. Its write may still land, and would take the fence away from
        under it: so it is made void by a newer one first (S9)."""
        instance = self.instance
        async with instance.control:
            await instance.leases.renew(no_voters=False)
            await self._vouch_by_lease()

    async def _carry_out(self, lease: LeaseState, change: VoterChange) -> None:
        """The row's steps in order. Broken off anywhere, the next look finds the rest: each side alone is safe."""
        instance = self.instance
        log.info("voters: %s (%s): %s, k %d", change.kind, change.why, [str(v) for v in change.voters], change.k)
        async with contextlib.AsyncExitStack() as after:
            await after.enter_async_context(instance.control)
            if instance.lease is None or plain(instance.lease) != plain(lease):
                return
            if not instance.is_holder:
                return
            old, new = list(map(str, lease.voters)), [str(v) for v in change.voters if v in self.whole]
            if change.mode == "quorum" and len(new) < change.k:
                raise Unavailable(f"{len(new)} of the {change.k} voters needed have all of the present timeline")
            guard = guard_during(lease, change)
            if guard is None or not guard.by_lease:
                after.push_async_callback(self._vouch_by_lease)
            if guard is not None and not guard.by_lease:
                instance.vouching = guard
                await instance.sync_beats()
            for step in STEPS[change.kind]:
                match step:
                    case "probe":
                        await self._name(NOBODY)
                        if not await instance.server.probe_sync_rep():
                            raise Unavailable("no commit was seen to wait under the new names")
                    case "postgres":
                        if "barrier" in STEPS[change.kind] and self.consumers is not None:
                            await self.consumers.before(change, self.streaming)
                        await self._name(
                            render_names(change.k, new) if change.mode == "quorum" else self._alone_names()
                        )
                    case "barrier":
                        await instance.server.barrier(new, change.k, also=old, timeout=self._barrier_within(change))
                    case "lease":
                        # Others may elect as soon as this lands, also where the answer is lost. No voter grants
                        # anything until then, and renewals may be slow: so the fence begins with the longer time.
                        if (lease.mode, change.mode) == ("alone", "quorum"):
                            await self._under(Guard((), 0, by_lease=True))
                        await self._change(lambda s: self._voters_changed(s, lease, change))
                        if change.kind == "to-alone":
                            await instance.disarm()  # before anybody may acknowledge without voters
            await self._vouch_by_lease()

    def _barrier_within(self, change: VoterChange) -> float:
        """Seconds. Commits wait for the new rule meanwhile: with `preferred` not longer than for an absent voter."""
        config = self.instance.config
        spared = change.kind == "raise-k" and config is not None and not config.required
        return DEGRADE_AFTER / SECOND if spared else BARRIER_WITHIN

    def _voters_changed(self, now: LeaseState, planned_on: LeaseState, change: VoterChange) -> LeaseState:
        """The Lease's half of a change. Void when the voters are others by now: PostgreSQL must not follow then."""
        if (now.voters, now.k, now.mode) != (planned_on.voters, planned_on.k, planned_on.mode):
            raise LeaseChanged("the voters are others by now")
        changed = lease_changes.voters_set(now, change.mode, change.voters, change.k)
        wal = self.instance.status.position if self.instance.status is not None else None
        return lease_changes.renewed_with(changed, no_voters=False, wal=wal)

    async def _vouch_by_lease(self) -> None:
        instance, lease = self.instance, self.instance.lease
        if not instance.leases.settled:
            return  # the change may have landed, or yet land: the next look settles that first
        instance.vouching = None
        if instance.armed and lease is not None and lease.mode == "alone" and self._leads(lease):
            await instance.disarm()
        else:
            await instance.sync_beats()

    def _vouched(self, senders: list[WalSender]) -> set[Member]:
        """Those who have all that counts of this epoch now (`decide/ha/fork.py`)."""
        return {
            member
            for s in senders
            if s.role == STREAM_ROLE
            and (member := Member.parse(s.application_name)) is not None
            and vouches(record=self.record, fork=self.fork, sent=s.sent_lsn, flushed=s.flush_lsn, replayed=s.replay_lsn)
        }

    def wanted_names(self, lease: LeaseState) -> str | None:
        """The rule for commits. PostgreSQL takes a voter's word for all WAL up to what it flushed, so none is named
        that may lack the beginning of this timeline. None where too few are known to have it: then the rule stays."""
        if lease.mode != "quorum":
            return self._alone_names()
        named = [str(v) for v in lease.voters if v in self.whole]
        return render_names(lease.k, named) if len(named) >= lease.k else None

    def _alone_names(self) -> str:
        lease, config = self.instance.lease, self.instance.config
        assert lease is not None
        assert config is not None
        return standby_names(lease, config.wish)

    async def _name(self, value: str) -> None:
        if self.names == value:
            return
        self.names = None
        await self.instance.server.set_standby_names(value)
        self.names = value

    def patience(self, begun: int, latest: int, ended: Member | None) -> int:
        """Who does not stream yet is away from now on. Until when that is waited for before anything else: with
        `durability: preferred` the next round goes on alone once too few are left (`decide/ha/voters.py`)."""
        lease, config = self.instance.lease, self.instance.config
        if lease is None or config is None or lease.mode != "quorum" or config.required:
            return latest
        # One that leaves is given a little longer: when the holder goes on alone its volume is deleted.
        self._away = {v: begun if v.instance in config.instances else latest for v in lease.voters}
        if ended in self._away:
            self._away[ended] -= DEGRADE_AFTER  # nobody waits for it
        given_up = sorted(since + DEGRADE_AFTER for since in self._away.values())
        return min(latest, given_up[len(given_up) - lease.k])
