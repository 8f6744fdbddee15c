"""The agent's main loop: gather local facts, decide on one step, carry it out, and repeat."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.collations import guard_standby_start
from matriarch.agent.election.leases import new_nonce
from matriarch.agent.election.transitions import log_transition
from matriarch.agent.election.voting import persist_promise
from matriarch.agent.instance import Instance
from matriarch.agent.primary import demotion
from matriarch.agent.primary.promotion import START_WAIT, Holder
from matriarch.agent.primary.switchover_routing import standby_gate_state
from matriarch.agent.replica_cluster.role_changes import record_new_incarnation
from matriarch.agent.replica_cluster.source_archive import SourceArchive
from matriarch.agent.replica_cluster.source_follower import SourceFollower
from matriarch.agent.settings import apply_before_start
from matriarch.agent.standby.follow import Follower
from matriarch.agent.ticks import TICK_INTERVAL, until_tick
from matriarch.agent.volume import last_good_config
from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.decide.ha import lease_changes, role, stale_volume
from matriarch.decide.ha.member import Member
from matriarch.postgres.controldata import ControlData
from matriarch.postgres.standby_names import UNSATISFIABLE

log = logging.getLogger(__name__)

ORPHAN_WAIT = 10.0
HALT_WAIT = 60.0
MAX_PAUSE = 10.0


def _align_with_ticks(pause: float) -> float:
    """Align a pause of two or more ticks with the shared ticks. Leave a shorter pause unchanged."""
    return (
        until_tick(asyncio.get_running_loop().time(), round(pause / TICK_INTERVAL))
        if pause >= 2 * TICK_INTERVAL
        else pause
    )


class Loop:
    """The main loop, its state between iterations, and the steps that belong to no other component."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._follower = Follower(instance)
        self._source = SourceFollower(instance)
        self.holder = Holder(instance)
        self._failures = 0
        self._timeline = 0
        self._control: ControlData | None = None  # control data of the stopped server
        self._last = ""

    @property
    def source_archive(self) -> SourceArchive:
        """The reader of the source's WAL archive, which must be run as a separate task."""
        return self._source.archive

    async def run(self) -> None:
        """Run until cancelled. Log each failure and retry with exponential back-off."""
        instance = self._instance
        while True:
            instance.wake.clear()
            try:
                pause = await self._run_step()
                self._failures = 0
            except asyncio.CancelledError:
                raise
            except (MatriarchError, OSError) as e:
                pause = self._pause_after(str(e))
            except Exception as e:
                log.exception("unexpected error in the main loop")
                pause = self._pause_after(repr(e))
            try:
                async with asyncio.timeout(_align_with_ticks(pause)):
                    await instance.wake.wait()
            except TimeoutError:
                pass
            else:
                await asyncio.sleep(0.02 if self._failures else 0)  # wake-ups must not turn a failure into a busy loop

    def _pause_after(self, what: str) -> float:
        self._failures += 1
        self._instance.report.reason = what
        log.warning("%s", what)
        return min(0.1 * 2.0 ** min(self._failures, 8), MAX_PAUSE)

    async def _run_step(self) -> float:
        instance = self._instance
        if instance.config is None:
            instance.report.state = "starting"
            instance.report.reason = "the cluster configuration has not been read yet"
            return 0.5
        if instance.postgres.stopping:
            return 0.02
        if not instance.is_holder:
            self.holder.won = None
        self._clear_reports_of_former_role()
        if instance.server_role != "stopped" and instance.server.postmaster() is None:
            await demotion.handle_postgres_exit(instance, None)
            return 0.0
        if instance.server_role == "stopped" and instance.fencing.enforced:
            await instance.disarm()  # after a fence that could not be reported, the deadline would kill the next server
        facts = await self._facts()
        if instance.server_role in ("primary", "standby"):
            last_good_config.record_good_start(instance)
        step = role.next_step(facts)
        if (summary := f"{step.kind} {step.why}") != self._last:
            self._last = summary
            log.info("%s%s", step.kind, f": {step.why}" if step.why else "")
        if step.kind != "lead":
            self.holder.leadership = None if instance.server_role != "primary" else self.holder.leadership
        if step.kind == "wait":
            instance.report.state = "waiting" if instance.report.state != "fenced" else "fenced"
            instance.report.reason = step.why
            return float((step.again_in or SECOND // 2) / SECOND)
        actions: dict[str, Callable[[], Awaitable[float]]] = {  # every kind of RoleStep except `wait`
            "initialize": self._initialize,
            "record-bootstrap": self._record_bootstrap,
            "clone": self._clone,
            "reclaim": self.holder.reclaim,
            "start-primary": self.holder.start_primary,
            "start-standby": self._start_standby,
            "claim": self.holder.claim,
            "promote": self.holder.promote,
            "lead": self.holder.lead,
            "follow": self._follower.step,
            "depose": self.holder.depose,
            "halt": self._halt,
            "exchange": self._exchange,
            "inherit": self.holder.inherit,
            "clone-source": self._clone_source,
            "record-copy": self._record_copy,
            "take-place": self._record_incarnation,
            "follow-source": self._source.step,
        }
        return await actions[step.kind]()

    def _clear_reports_of_former_role(self) -> None:
        """Withdraw the problems that only the steps of another role would withdraw.

        This runs between steps, because a step can still fail and report that after its role has ended.
        """
        instance = self._instance
        if not instance.is_upstream:
            instance.primary.failed_duties.clear()
        if instance.is_holder:
            instance.standby.diagnosis = None
            instance.standby.stalled_since = None

    async def _facts(self) -> role.RoleFacts:
        instance = self._instance
        if instance.server_role == "starting":
            await instance.poll_postgres()
        data: role.Data
        match instance.server_role:
            case "primary" | "standby" as running:
                data = running
            case _:
                data = await self._data()
        await self._check_stale_volume(data)
        config = instance.config
        return role.RoleFacts(
            instance=instance.env.instance,
            me=instance.me,
            data=data,
            timeline=self._timeline,
            server=instance.server_role,
            lease=instance.lease,
            lease_fresh=instance.leases.fresh,
            system_identifier=instance.postgres.system_identifier,
            authority=instance.leases.authority,
            promised=instance.election.promised,
            promise_heard=instance.promise_heard,
            epoch_heard=instance.epoch_heard,
            fenced=instance.fencing.fenced_epoch,
            single=config is not None and config.instances == (instance.env.instance,),
            now=boottime(),
            claiming=instance.leases.claiming,
            epoch_seen=instance.leases.epoch_seen,
            quiet_since=instance.election.quiet_since,
            lease_known_since=(known_since := max(instance.leases.watched_since, instance.leases.read_since)),
            heard=instance.voters_heard_since(known_since),
            current_restore=await self._current_restore(),
            staged_restores=await instance.server.restored.staged() if instance.server_role == "stopped" else (),
            yields_leadership=instance.yields_leadership,
            outdated=instance.fencing.stale_reason,
            api_unavailable=instance.api_unavailable,
            api_allowance=instance.api_latency.allowance,
            heartbeats_stopped=instance.fencing.heartbeats_stopped,
            settled=instance.leases.settled,
            following=instance.responsive_voters(SECOND),
        )

    async def _check_stale_volume(self, data: role.Data) -> None:
        """Check whether the Lease holder's volume is stale.

        The check also covers a standby, because a restored snapshot may predate this instance's promotion.
        """
        instance = self._instance
        lease = self._instance.lease
        reason = ""
        role_now = instance.server_role
        is_idle = role_now in ("stopped", "standby") and data in ("primary", "standby")
        if lease is not None and instance.is_holder and stale_volume.check_applies(lease) and is_idle:
            control = self._control if role_now == "stopped" else await instance.server.datadir.control_data()
            assert control is not None
            timeline = max(control.timeline, control.minimum_recovery_timeline)
            # WAL before the last checkpoint may have been removed normally.
            past = lease.wal is None or lease.wal.lsn <= control.checkpoint
            reaches = past or (lease.wal is not None and await instance.server.following.contains_lsn(lease.wal.lsn))
            reason = stale_volume.stale_reason(stale_volume.VolumeFacts(lease, timeline, reaches))
        if reason != instance.fencing.stale_reason:
            instance.fencing.stale_reason = reason
            log.warning("%s", reason or "the volume is no longer considered stale")
            await instance.sync_heartbeat()  # stop the heartbeats, so that the voters start an election

    async def _current_restore(self) -> str:
        lease = self._instance.lease
        if lease is None or lease.filling is None:
            return ""
        return await self._instance.server.restored.current_restore()

    async def _data(self) -> role.Data:
        instance = self._instance
        lease = instance.lease
        try:
            control = await instance.server.datadir.control_data()
        except Corrupt as e:
            if lease is not None and lease.replacing:
                return "broken"  # a Restore replaces the data, possibly because of this corruption
            if not self._follower.repair.unreadable(e):
                raise
            return "broken"
        if control is None:
            return "none"
        instance.postgres.system_identifier = control.system_identifier
        self._timeline = max(control.timeline, control.minimum_recovery_timeline)
        self._control = control
        return await instance.server.datadir.kind()

    # --- creating a cluster or a member -------------------------------------------------------------------------

    async def _initialize(self) -> float:
        instance = self._instance
        assert instance.config is not None
        instance.busy = instance.report.state = "initializing"
        try:
            incarnation = instance.files.renew_incarnation(instance.env.claim_uid)
            instance.me = Member(instance.env.instance, incarnation.id)
            instance.postgres.system_identifier = await instance.server.datadir.initdb(instance.config.locale)
        finally:
            instance.busy = ""
        return 0.0

    async def _record_bootstrap(self) -> float:
        instance = self._instance
        me = instance.me
        identifier = instance.postgres.system_identifier
        assert me is not None
        line = await instance.server.datadir.history()
        promises = [instance.election.promised, instance.promise_heard]
        async with instance.control:
            state = await instance.leases.change(
                lambda s: lease_changes.bootstrapped(s, me, identifier, new_nonce(), line, promises)
            )
            if state.epoch > 1:
                await persist_promise(instance, state.epoch)
        return 0.0

    async def _halt(self) -> float:
        """Stop PostgreSQL for an in-place Restore. All acknowledged commits remain on this volume."""
        instance = self._instance
        if instance.is_holder and instance.lease is not None:
            # Empty the Services. An immediate refusal is better than a timeout on the address of a deleted Pod.
            with contextlib.suppress(MatriarchError, OSError):
                await instance.routing.write(instance.lease.epoch, {"rw": [], "ro": [], "r": []}, timeout=1.0)
        async with instance.control:
            with instance.intentional_stop():
                await demotion.stop(instance, "a Restore is replacing the data", timeout=HALT_WAIT)
        self.holder.leadership = None
        return 0.0

    async def _exchange(self) -> float:
        """Replace the data directory with the data that an in-place Restore prepared, as a new incarnation."""
        instance = self._instance
        lease = instance.lease
        assert lease is not None
        assert lease.filling is not None
        async with instance.control:
            incarnation = instance.files.renew_incarnation(instance.env.claim_uid)
            instance.me = Member(instance.env.instance, incarnation.id)
            instance.standby.following = None
            await instance.server.restored.swap_in(lease.filling.restore)
        log.warning("switched to the data of Restore %s; the previous data directory is kept", lease.filling.restore)
        return 0.0

    async def _clone(self) -> float:
        instance = self._instance
        lease = instance.lease
        assert lease is not None
        assert lease.holder is not None
        await self._follower.clone(lease, lease.holder)
        return 0.0

    async def _clone_source(self) -> float:
        await self._source.clone()
        return 0.0

    async def _record_copy(self) -> float:
        await self._source.record_copy()
        return 0.0

    async def _record_incarnation(self) -> float:
        await record_new_incarnation(self._instance)
        return 0.0

    # --- running as a standby -----------------------------------------------------------------------------------

    async def _start_standby(self) -> float:
        instance = self._instance
        lease = instance.lease
        assert lease is not None
        if (pause := await self._follower.repair.examine(None)) is not None:
            return pause
        async with instance.control:
            instance.server_role = "starting"
            instance.postgres.started_as_primary = False
            instance.report.state = "starting"
            instance.report.reason = ""
            source = lease.mode == "follow" and instance.is_holder
            upstream = self._source.first_upstream() if source else self._follower.first_upstream(lease)
            line = lease.lineage if lease.promoting is None else ()
            instance.standby.has_followed = upstream is not None
            gate = guard_standby_start(instance, standby_gate_state(instance))
            await apply_before_start(instance, UNSATISFIABLE, gate=gate)
            # Some standbys never accept connections without an upstream. The `follow` step attaches those.
            wait = START_WAIT if upstream is not None else ORPHAN_WAIT
            try:
                await instance.server.lifecycle.start_standby(upstream, line=line, timeout=wait)
                instance.server_role = "standby"
                log_transition(instance, "start-standby")
            finally:  # a standby can start streaming long before it accepts connections
                if upstream is not None and lease.holder is not None and instance.server.postmaster() is not None:
                    instance.standby.following = self._source.key if source else (lease.holder, upstream.address)
                    log_transition(instance, "attach-source" if source else "attach")
            await instance.poll_postgres()
        await instance.sync_heartbeat()
        return 0.0
