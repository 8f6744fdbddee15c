"""The ways an instance becomes primary: by reclaiming the Lease and starting, by promotion, or by switchover.

Its duties afterwards are in `agent/primary/leadership.py`, and demotion is in `agent/primary/demotion.py`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable
from contextlib import ExitStack

from matriarch.agent import config_reader
from matriarch.agent.clock import MILLISECOND, boottime
from matriarch.agent.election.candidate import ElectionResult
from matriarch.agent.election.leases import LeaseChanged, new_nonce
from matriarch.agent.election.transitions import log_transition
from matriarch.agent.election.voting import persist_promise
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import Promotion
from matriarch.agent.primary import demotion
from matriarch.agent.primary.leadership import Leadership
from matriarch.agent.replica_cluster.role_changes import Demotion
from matriarch.agent.settings import apply_before_start, apply_config
from matriarch.agent.volume import last_good_config, summarizer
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.election import LEASE, next_epoch
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.logical_slots import synchronized_voters
from matriarch.decide.ha.voters import standby_names
from matriarch.decide.instance.disk_space import can_promote
from matriarch.postgres.conninfo import slot_name
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)

START_WAIT = 60.0


class Holder:
    """The main loop's steps for the Lease holder. `won` is the last election result, which the gate needs."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._demotion = Demotion(instance)
        self.leadership: Leadership | None = None
        self.won: ElectionResult | None = None

    async def reclaim(self) -> float:
        """Swap the Lease to an epoch above every known promise, with this member still as its holder (L1)."""
        instance = self._instance
        promises = [instance.election.promised, instance.promise_heard]

        def again(state: LeaseState) -> LeaseState:
            if state.holder != instance.me:
                raise LeaseChanged(f"epoch {state.epoch} is held by {state.holder}")
            return lease_changes.reclaimed(state, promises, new_nonce())

        async with instance.control:
            try:
                state = await instance.leases.change(again)
            except LeaseChanged as e:
                raise Unavailable(str(e)) from e
            # This member must not vote in an election for the epoch it holds.
            await persist_promise(instance, state.epoch)
        if instance.primary.switchover.get("state") in ("running", "done"):
            instance.primary.switchover |= {
                "state": "aborted",
                "message": "the switchover target did not take over in time",
            }
        log.info("reclaimed the Lease at epoch %d", state.epoch)
        return 0.0

    async def start_primary(self) -> float:
        instance = self._instance
        lease = instance.lease
        config = instance.config
        assert lease is not None
        assert config is not None
        async with instance.control:
            if not instance.is_holder:
                return 0.0
            names = standby_names(lease, config.desired_quorum)
            await apply_before_start(instance, names, gate="waits")
            instance.server_role = "starting"
            instance.postgres.started_as_primary = True
            instance.report.state = "starting"
            instance.report.reason = "recovers"
            try:
                await instance.server.lifecycle.start_primary(timeout=START_WAIT)
            except Unavailable as e:
                if instance.server.postmaster() is None and (
                    changed := await last_good_config.changed_parameters(instance)
                ):
                    cause = f"PostgreSQL fails to start since {', '.join(changed)} changed; see its log"
                    raise Unavailable(cause) from e
                raise
            # The server that could not be fenced is gone.
            instance.server_role, instance.fencing.heartbeats_stopped = (
                "primary",
                False,
            )
            log_transition(instance, "start-primary")
        return await self.lead()

    async def _promote_to(self, claim: int) -> Promotion | None:
        """Promote PostgreSQL to timeline `claim`.

        If this WAL cannot use that number, claim another and return None, and the next iteration promotes to it. If
        PostgreSQL ends up on a different timeline, it must not accept writes, so kill it and raise Corrupt.
        """
        instance = self._instance
        try:
            with instance.intentional_stop():
                return await instance.server.promotion.promote(claim)
        except Refused as e:
            if e.reason != "TimelineTaken":
                raise
            log.warning("%s", e)
            await self._claim_from(await instance.position())
            return None
        except Corrupt:
            await demotion.kill_postgres(instance)
            raise

    async def claim(self) -> float:
        """Claim a new timeline number in the Lease for a holder that runs as a standby."""
        instance = self._instance
        async with instance.control:
            # Poll again, as a poll that overlapped a promotion reports the old role.
            status = await instance.poll_postgres()
            if status is None or not status.in_recovery or not instance.is_holder:
                return 0.1
            await self._claim_from(await instance.position())
        return 0.0

    async def _claim_from(self, position: WalPosition) -> None:
        me = self._instance.me
        assert me is not None
        await self._instance.leases.change(lambda s: lease_changes.claimed_again(s, me, position))

    async def _route_here(self, lease: LeaseState) -> None:
        """Point the write Service here before the gate opens. A failure is retried when the gate opens.

        An immediate refusal is better for clients than a timeout on a dead address, and kube-proxy then needs no second
        change. Only -rw is written, because kube-proxy applies the first change at once and then pauses for 1 s. The
        read Services would be applied after that anyway, so no CPU time is spent on them now.
        """
        begun = boottime()
        try:
            await self._instance.routing.route_writes_here(lease.epoch, timeout=1.0)
        except MatriarchError as e:
            log.warning("cannot update the write Service: %s", e)
        else:
            log.info(
                "the write Service routes to this instance, %d ms after promotion began",
                (boottime() - begun) // MILLISECOND,
            )

    async def promote(self) -> float:
        instance = self._instance
        if not can_promote(instance.volume.space):
            # A failed attempt would also end the archiver, whose progress frees the space. As after failed attempts,
            # another instance may be elected meanwhile (`should_yield`).
            instance.report.reason = "the volume is too full for a promotion"
            await instance.poll_postgres()  # an attempt that timed out may have succeeded
            return 0.2
        begun = boottime()
        async with instance.control:
            lease = instance.lease
            config = instance.config
            assert config is not None
            if lease is None or lease.promoting is None or not instance.is_holder:
                return 0.0
            names = standby_names(lease, config.desired_quorum)
            others = {slot_name(i): None for i in instance.other_instances}
            routing = asyncio.create_task(self._route_here(lease))
            if instance.config_read.task is not None:
                instance.config_read.task.cancel()
            instance.config_read.task = asyncio.create_task(config_reader.fetch_config(instance))
            # The heartbeat process collects peer leases from now on, so that the gate need not wait for the first one.
            # The supervisor enforces the deadline only once the gate opens.
            instance.fencing.armed = lease.mode != "alone"
            promoting = ExitStack()
            try:
                before: list[Awaitable[object]] = [
                    instance.sync_heartbeat(),
                    instance.server.quorum.set_standby_names(
                        names, slots=[slot_name(m.instance) for m in synchronized_voters(lease)]
                    ),
                    instance.server.slots.ensure_slots(others),  # the voters need these to attach
                    self._close_gate(names, promoting),
                ]
                await asyncio.gather(*before)
                prepared = boottime()
                promotion = await self._promote_to(lease.promoting.timeline)
            except BaseException:
                await routing  # has a timeout
                raise
            finally:
                promoting.close()
            if promotion is None:
                await routing
                return 0.0
            instance.server_role = "primary"
            instance.postgres.started_as_primary = True
            instance.standby.following = None
            instance.fencing.heartbeats_stopped = False
            log_transition(instance, "promote")
        log.info(
            "promoted to timeline %d at %X: %d ms to prepare, %d ms to promote",
            promotion.timeline,
            promotion.switch_lsn,
            (prepared - begun) // MILLISECOND,
            (boottime() - prepared) // MILLISECOND,
        )
        # Terminate sessions that got in while the gate was closing, so that none is left when it opens.
        await instance.server.following.end_client_sessions()
        # Write and flush a record. PostgreSQL's own newest record may still be waiting for the WAL writer.
        record = await instance.server.quorum.write_record()
        fork = promotion.switch_lsn
        self.leadership = Leadership(instance, record, self._gate_not_before(lease), fork, names, routing)
        await self.leadership.open_gate_promptly(
            departed_primary=self.won.departed_primary if self.won is not None else None
        )
        return 0.0

    async def _close_gate(self, names: str, promoting: ExitStack) -> None:
        await summarizer.disable_for_promotion(self._instance, promoting)
        await apply_config(self._instance, names, gate="waits")
        await self._instance.server.following.end_client_sessions()

    def _gate_not_before(self, lease: LeaseState) -> int:
        if self.won is not None and self.won.epoch <= lease.epoch:
            return self.won.gate_not_before
        # Nothing is known about the previous primary. After a promotion it may still serve for one lease duration.
        return boottime() + LEASE if lease.promoting is not None else 0

    async def lead(self) -> float:
        """Run one round of the primary's duties, or demote the cluster if the spec requests it."""
        instance = self._instance
        if self._demotion.due:
            await self._demotion.execute()
            return 0.0
        if self.leadership is None:
            lease = instance.lease
            assert lease is not None
            instance.postgres.started_as_primary = (
                True  # a previous agent may have started it; an exit now counts as a primary's
            )
            await instance.poll_postgres()
            record = await instance.server.quorum.write_record()
            line = await instance.server.datadir.history()
            fork = line[-1].lsn if line else 0
            leadership = Leadership(instance, record, self._gate_not_before(lease), fork)
            await leadership.voters.adopt()
            self.leadership = leadership
        await instance.sync_heartbeat()
        return await self.leadership.tick()

    async def inherit(self) -> float:
        """Take the Lease as the switchover target.

        No promises from other voters are needed, because the old primary has shut down cleanly and can acknowledge
        nothing more.
        """
        instance = self._instance
        seen = instance.lease
        if seen is None or not await demotion.target_has_replayed(instance):
            return 0.01
        # Clients are waiting, so skip the read. That is safe because the swap names the version.
        base = instance.leases.known or await instance.leases.read(wait=1.0)
        if (base.state.epoch, base.state.switchover_target, base.state.clean_stop) != (
            seen.epoch,
            instance.me,
            seen.clean_stop,
        ):
            return 0.01  # a different switchover is now in progress, and its last record must be replayed too
        epoch = next_epoch(base.state, instance.election.promised, instance.promise_heard)
        async with instance.control:
            await persist_promise(instance, epoch)
            position = await instance.position()
            wanted = lease_changes.complete_switchover(base.state, epoch, position, new_nonce())
            try:
                await instance.leases.swap(base, wanted)
            except LeaseChanged as e:
                raise Unavailable(str(e)) from e
            await instance.server.following.cut_stream()
        self.won = ElectionResult(
            epoch, 0, base.state.holder if instance.standby.terminating_epoch == seen.epoch else None
        )
        return 0.0

    async def depose(self) -> float:
        await demotion.depose(self._instance)
        self.leadership = None
        return 0.0
