"""The agent process, `python -m matriarch.agent.main`. The supervisor starts and restarts it."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import os
import sys
from collections.abc import Coroutine

from matriarch.agent.api import Api
from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.config import ClusterConfig, Environment
from matriarch.agent.election import candidate
from matriarch.agent.election.leases import Leases
from matriarch.agent.election.renewals import keep_renewing
from matriarch.agent.election.transitions import log_lease_change, log_transition
from matriarch.agent.events import EventReporter
from matriarch.agent.faults import FaultMonitor
from matriarch.agent.heartbeat import heartbeat_loss
from matriarch.agent.heartbeat.client import HeartbeatClient
from matriarch.agent.heartbeat.clock_jump import watch_clock
from matriarch.agent.heartbeat.failure_detector import MISSED
from matriarch.agent.instance import Instance
from matriarch.agent.kube import AdaptiveKube
from matriarch.agent.log_handler import configure_console_logging
from matriarch.agent.loop import Loop
from matriarch.agent.member_files import MemberFiles
from matriarch.agent.memory import configure_memory, trim_heap
from matriarch.agent.monitoring import MonitorProcess
from matriarch.agent.peers import Peers
from matriarch.agent.postgres import files as postgres_files
from matriarch.agent.postgres.crash import CrashInspector
from matriarch.agent.postgres.facts import Identity, Paths
from matriarch.agent.postgres.server import Server
from matriarch.agent.primary import demotion, final_wal, shutdown
from matriarch.agent.primary.canary import Canary
from matriarch.agent.primary.lost_poolers import watch_poolers
from matriarch.agent.primary.routing import Routing
from matriarch.agent.replica_cluster import role_changes
from matriarch.agent.supervisor.client import ProcessExit, SupervisorClient, TerminationRequested
from matriarch.agent.ticks import TICK_INTERVAL, sleep_aligned
from matriarch.agent.tls import Tls
from matriarch.agent.volume.archived_wal import ArchivedWalCleanup
from matriarch.agent.volume.archiving import ArchiverProcess
from matriarch.agent.volume.ballast import Ballast
from matriarch.agent.volume.disk_space import DiskSpaceMonitor
from matriarch.agent.volume.old_timeline_cleanup import OldTimelineCleanup
from matriarch.agent.volume.replaced_data import ReplacedData
from matriarch.agent.volume.summarizer import Summarizer
from matriarch.agent.watches import keep_running, poll_lease, watch_config, watch_lease, watch_slices
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.pod_namespace import require_own_namespace
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member

log = logging.getLogger("matriarch.agent")

SAME_EXIT_WINDOW = 10 * SECOND  # a crash that was recorded this recently is the exit that the supervisor reports


async def _list_replaced_data(instance: Instance) -> tuple[str, ...]:
    """Return the in-place Restores whose replaced data is still here. On an error, assume that some data is."""
    try:
        return await instance.server.restored.replaced()
    except (MatriarchError, OSError) as e:
        log.warning("cannot list the data that a Restore replaced: %s", e)
        return ("unknown",)


class Agent:
    """Connect the agent's components and run their tasks."""

    def __init__(self, instance: Instance, tls: Tls) -> None:
        self.instance = instance
        self.tls = tls
        self.loop = Loop(instance)
        self.elect_now = asyncio.Event()
        self.work: set[asyncio.Task[None]] = set()
        self.api = Api(
            instance,
            tls,
            elect=self.elect_now.set,
            won=self._on_election_won,
            switchover=lambda target: self._spawn(self._switchover(target)),
            restart=lambda: self._spawn(self._restart()),
        )

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(work)
        self.work.add(task)
        task.add_done_callback(self.work.discard)

    def _on_election_won(self, won: candidate.ElectionResult) -> None:
        self.loop.holder.won = won
        self.instance.wake_loop()

    async def run(self) -> None:
        """Run until the supervisor requests termination of the Pod."""
        instance = self.instance
        # Load this before the API starts, because an instance without kept data may be deleted.
        instance.volume.kept_data = await _list_replaced_data(instance)
        await self.api.start()
        loop = asyncio.create_task(self.loop.run())
        archiving = ArchiverProcess(instance)
        jobs = {
            "Lease watch": lambda: watch_lease(instance),
            "configuration watch": lambda: watch_config(instance),
            "EndpointSlice watch": lambda: watch_slices(instance),
            "pooler probes": lambda: watch_poolers(instance),
            "Lease polling": lambda: poll_lease(instance),
            "renewals": lambda: keep_renewing(instance),
            "clock": lambda: watch_clock(instance),
            "address announcement": self._announce,
            "candidacy": self._candidacy,
            "guard": self._guard,
            "canary": lambda: Canary(instance).watch(),
            "certificates": self._certificates,
            "designated primary": lambda: role_changes.keep_designated(instance),
            "source archive": self.loop.source_archive.run,
            "archive": archiving.run,
            "disk space": DiskSpaceMonitor(instance, Ballast(), EventReporter(instance)).run,
            "archived WAL cleanup": ArchivedWalCleanup(instance).run,
            "replaced data": ReplacedData(instance).run,
            "old timeline cleanup": OldTimelineCleanup(instance).run,
            "WAL summarizer": Summarizer(instance).run,
            "faults": FaultMonitor(instance).run,
            "monitor": MonitorProcess(instance).run,
            "heap trimming": trim_heap,
        }
        tasks = [asyncio.create_task(keep_running(name, work)) for name, work in jobs.items()]  # type: ignore[arg-type]
        try:
            await self._events()
        finally:
            instance.terminating = True
            loop.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await loop
            self._spawn(final_wal.outlive_suspension(instance))  # only now can nothing start PostgreSQL again
            others = shutdown.count_successors(instance)  # count now, before the successor's Lease replaces this one
            with contextlib.suppress(MatriarchError):
                await shutdown.step_down(instance)
            await shutdown.drain_clients(instance, others)
            await final_wal.await_archived(instance)
            for task in (*tasks, *self.work):
                task.cancel()
            await archiving.close()
            await self.api.close()
            await instance.peers.close()
            await instance.kube.close()

    async def _events(self) -> None:
        """Handle events from the supervisor. Return when the Pod must terminate."""
        inspector = CrashInspector(self.instance.server.paths.socket_dir)
        while True:
            event = await self.instance.supervisor.events.get()
            match event:
                case TerminationRequested():
                    log.info("termination requested, %.1f s left", (event.deadline - boottime()) / SECOND)
                    return
                case ProcessExit() if self.instance.server.postmaster() is None:
                    try:
                        await demotion.handle_postgres_exit(self.instance, event.status)
                    except MatriarchError as e:
                        log.error("cannot handle the exit of PostgreSQL: %s", e)
                        self.instance.report.reason = str(e)
                    self._record_exit(inspector.cause(event.status))  # after the fence, which must not wait
                    self.instance.wake_loop()

    def _record_exit(self, cause: str) -> None:
        """Keep the cause if a primary has crashed. The main loop may have noticed the crash before this event."""
        postgres = self.instance.postgres
        if postgres.started_as_primary:
            has_crashed = any(
                was_primary and boottime() - at < SAME_EXIT_WINDOW for at, was_primary in postgres.crashes
            )
            postgres.crash_cause = cause if has_crashed else ""

    async def _guard(self) -> None:
        """Kill a deposed primary immediately, even while the main loop is waiting for something else."""
        instance = self.instance
        while True:
            await instance.leases.changed.wait()
            instance.leases.changed.clear()
            lease = instance.lease
            if instance.fencing.heartbeats_stopped and not instance.is_holder:
                instance.fencing.heartbeats_stopped = False
            runs = instance.server_role == "primary" or (
                instance.server_role == "starting" and instance.postgres.started_as_primary
            )
            if lease is not None and not instance.is_holder and runs and lease.epoch:
                log.warning("%s holds the Lease at epoch %d: this instance is deposed", lease.holder, lease.epoch)
                with contextlib.suppress(MatriarchError):
                    await demotion.depose(instance)
            await instance.sync_heartbeat()
            instance.wake_loop()

    async def _candidacy(self) -> None:
        """Check for a failed primary on each heartbeat view and when one is overdue, and run an election if needed."""
        instance = self.instance
        failures = 0
        wait = TICK_INTERVAL
        node = heartbeat_loss.NodeProbe(instance)
        while True:
            await instance.heartbeat.next_view(wait)
            self.elect_now.clear()
            response = candidate.should_start_election(instance, others_answering=1)
            wait = candidate.next_check_delay(response, leads=instance.is_holder)
            if (
                instance.is_holder
                and instance.lease
                and instance.responsive_voters(MISSED) < len(instance.lease.voters)
            ):
                instance.wake_loop()  # a voter missed a heartbeat, so its stream may have ended
            if instance.terminating or not response.yes:
                instance.election.refusal = candidate.refusal(instance, response)
                instance.election.requested_candidate = None
                failures = 0
                if not instance.election.refusal:  # heartbeats from the primary are arriving
                    instance.report.warnings.pop("heartbeats", None)
                continue
            pause = 0.0
            try:
                if await heartbeat_loss.only_beats_are_lost(instance):
                    instance.report.warnings["heartbeats"] = heartbeat_loss.message(instance)
                    raise candidate.ElectionDeferred(instance.report.warnings["heartbeats"], 1.0)
                if await node.primary_is_starved():
                    instance.election.refusal = "the primary's heartbeats are late, but its node responds"
                    continue
                won = await candidate.run_election(instance)
                if won is not None:
                    self._on_election_won(won)
                    failures = 0
                    continue
                pause = 0.3
            except candidate.ElectionDeferred as e:
                log.info("election deferred: %s", e)
                instance.election.refusal = str(e)
                pause = e.wait
            except (Unavailable, MatriarchError) as e:
                log.info("election aborted: %s", e)
                instance.election.refusal = str(e)
                pause = 0.2
            failures += 1
            pause = min(max(pause, 0.02) + 0.02 * failures, 2.0)
            await asyncio.sleep(min(pause, 0.4))  # ignore election requests at first, to avoid two rival candidates
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(pause - 0.4, 0)):
                    await self.elect_now.wait()

    async def _announce(self) -> None:
        while True:
            await self.instance.routing.announce()
            await sleep_aligned(5.0)

    async def _certificates(self) -> None:
        while True:
            await sleep_aligned(30.0)
            if self.tls.refresh():
                log.info("reloading TLS: the certificate changed")
            await self.instance.server.lifecycle.reload_tls()

    async def _switchover(self, target: Member) -> None:
        try:
            lease = self.instance.lease
            follows = lease is not None and lease.mode == "follow"
            await (role_changes.designate if follows else demotion.switchover)(self.instance, target)
        except MatriarchError as e:
            log.warning("switchover to %s failed: %s", target.instance, e)

    async def _restart(self) -> None:
        """Stop PostgreSQL cleanly. The main loop then starts it again by its usual rules."""
        instance = self.instance
        if instance.server_role == "primary":  # do most of the shutdown checkpoint while clients can still connect
            instance.postgres.restart_pending = True
            with contextlib.suppress(MatriarchError):
                await instance.server.quorum.checkpoint(timeout=demotion.CHECKPOINT_WAIT)
            instance.postgres.restart_pending = False
        instance.busy = "restarting"
        stopping = contextlib.ExitStack()
        try:
            async with instance.control:
                stopping.enter_context(instance.intentional_stop())
                await demotion.stop(instance, "restarting", timeout=60.0)
        except MatriarchError as e:
            log.warning("restart failed: %s", e)
        finally:
            instance.busy = ""
            stopping.close()
            instance.wake_loop()


async def connect(env: Environment) -> tuple[Instance, Tls]:
    """Build the agent's state and connect its clients. Raises MatriarchError if the Pod lacks a prerequisite."""
    reserve = Ballast()
    postgres_files.RESERVE = reserve
    files = await asyncio.to_thread(MemberFiles, reserve=reserve)
    files.keep_address(env.pod_ip)
    supervisor = await SupervisorClient.connect()
    heartbeat = await HeartbeatClient.connect()
    kube = AdaptiveKube.connect(timeout=5.0, manager="matriarch-agent")
    tls = Tls()

    def keep(state: LeaseState) -> None:
        files.keep_lease({"state": lease_codec.encode(state)})

    leases = Leases(kube, env.cluster, env.namespace, env.labels, keep=keep)
    addresses: dict[str, str] = {}
    peers = Peers(tls, address=addresses.get, hostname=env.hostname)
    known = await asyncio.to_thread(files.incarnation)
    identity = Identity(env.cluster, env.namespace, env.instance, known.id if known else "", env.pod_ip)
    server = Server(Paths(), identity, supervisor)
    instance = Instance(
        env, files, kube, leases, supervisor, heartbeat, server, Routing(kube, env), peers, addresses=addresses
    )
    instance.api_latency = kube.latency
    await server.datadir.recover_interrupted()
    if await _holds_data(server):
        known = await asyncio.to_thread(files.ensure_incarnation, env.claim_uid)
    instance.me = Member(env.instance, known.id) if known else None
    instance.election.promised = await asyncio.to_thread(files.promise)
    instance.fencing.fenced_epoch = await asyncio.to_thread(files.fenced)
    _load_local_copies(instance)
    if server.postmaster() is not None:  # the agent restarted while PostgreSQL kept running
        instance.server_role = "starting"
        instance.fencing.armed = instance.fencing.enforced = (await supervisor.state()).armed
        await instance.poll_postgres(timeout=2.0)
    else:
        await forget_deadline(supervisor)
    leases.on_change = functools.partial(log_lease_change, instance)
    log_transition(instance, "start")
    return instance, tls


async def forget_deadline(supervisor: SupervisorClient) -> None:
    """Disarm a deadline left by a previous agent whose PostgreSQL has exited. It would kill the coming recovery."""
    if (await supervisor.state()).armed and await supervisor.kill_others():
        await supervisor.disarm()


async def _holds_data(server: Server) -> bool:
    """Return whether the volume holds data, even unreadable data. Its fate is decided later, based on the Lease."""
    try:
        return await server.datadir.control_data() is not None
    except Corrupt as e:
        log.error("%s", e)
        return True


def _load_local_copies(instance: Instance) -> None:
    """Load the copies of the Lease and the configuration from the volume, for use until the API server responds."""
    kept = instance.files.lease()
    if kept is not None:
        with contextlib.suppress(ValueError, KeyError):
            state: LeaseState = lease_codec.decode(kept["state"])
            instance.leases.state = state
    config = instance.files.config()
    if config is not None:
        with contextlib.suppress(ValueError):
            instance.config = ClusterConfig.parse(config)
            instance.server.handle.spec_version = instance.config.version


async def amain() -> int:
    try:
        env = Environment.read()
        require_own_namespace()
        instance, tls = await connect(env)
    except (Refused, Unavailable) as e:
        log.error("%s", e)
        return 1
    await Agent(instance, tls).run()
    return 0


async def _run_and_exit() -> None:
    """Run `amain` and exit without asyncio's clean-up.

    Everything has been shut down when `amain` returns. `asyncio.run` would cancel the remaining tasks and wait for
    them, and in Python 3.11 it hangs if it cancels the start of a subprocess.
    """
    status = await amain()
    logging.shutdown()
    sys.stderr.flush()
    os._exit(status)


def main() -> None:
    if os.environ.get("SSL_CERT_FILE") == os.devnull:
        # The supervisor set this only for our imports; the archiver needs the public CAs.
        del os.environ["SSL_CERT_FILE"]
    configure_memory()
    configure_console_logging()
    asyncio.run(_run_and_exit())


if __name__ == "__main__":
    main()
