"""The designated primary of a replica cluster, which follows the source and feeds the other instances.

It streams from the source server, replays the source's WAL archive, or uses one while the other is unavailable.
PostgreSQL switches between the two by itself, and never ends recovery because of either.

It is not a primary in the sense of the failover protocol: it has no connection gate, voters or fencing. It acts as a
standby whose upstream is outside the cluster, and also serves the other instances (`cascade.py`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import replace

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.collations import guard_standby
from matriarch.agent.config import ReplicaConfig
from matriarch.agent.election.leases import LeaseChanged, new_nonce
from matriarch.agent.election.transitions import log_transition
from matriarch.agent.events import EventReporter
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import CloneProgress, ServerStatus
from matriarch.agent.primary.switchover_routing import standby_gate_state
from matriarch.agent.replica_cluster import role_changes
from matriarch.agent.replica_cluster.cascade import Cascade
from matriarch.agent.replica_cluster.source_archive import SourceArchive
from matriarch.agent.settings import apply_config
from matriarch.agent.standby.rewinds import Rewinds
from matriarch.agent.volume.disk_space import suspend_streaming
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.disk_space import should_receive_wal
from matriarch.decide.replica_cluster import following, source
from matriarch.decide.replica_cluster.unshared_writes import UnsharedWrites
from matriarch.postgres.conninfo import Upstream
from matriarch.postgres.standby_names import UNSATISFIABLE
from matriarch.postgres.timeline import Switch, WalPosition

log = logging.getLogger(__name__)

STREAM_TIMEOUT = 10 * SECOND
"""After this long without a stream, decide again how to follow the source, which may have failed over."""
ASK_INTERVAL = 5 * SECOND
WAL_REMOVED_AFTER = 300 * SECOND
"""A source that responds but sends no WAL for this long has probably removed the WAL that is needed."""
ARCHIVE_IDLE_LIMIT = 600 * SECOND
"""An archive that delivers neither WAL nor an idle record for this long no longer counts as a source."""
STUCK_AFTER = 60 * SECOND
"""A new timeline in the archive that PostgreSQL has not entered after this long is one it rejects (see `attach`)."""
RESTART_INTERVAL = 60 * SECOND
"""The minimum time between restarts. Each disconnects readers, so a series of changes on the source must share one."""

_Fork = tuple[WalPosition, tuple[Switch, ...]]  # the end of this cluster's WAL, and the source's history


class SourceFollower:
    """The main loop's steps for a designated primary, and their state between iterations."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self.archive = SourceArchive(instance)
        self._source_status: source.SourceStatus | None = (
            None  # the source's latest status, or None while it does not respond
        )
        self._by_archive = False  # that status came from the archive
        self._server_error = ""  # why the source server does not respond
        self._error = ""
        self._requested_at = 0
        self._attached = 0
        self._request_task: asyncio.Task[None] | None = None
        self._streamed_at = boottime()
        self._freshly_copied = False  # just cloned or rewound from the source, whose WAL is needed for consistency
        self._rewinds = Rewinds()
        self._divergence: tuple[_Fork, asyncio.Task[UnsharedWrites]] | None = None
        self._receives_wal = True
        self._no_restart_before = 0
        self._cascade = Cascade(instance)
        self._not_consistent_since = 0
        self._replayed, self._moved = 0, boottime()  # the replay LSN, and since when it is unchanged
        self._last_arrival = (0, boottime())  # the replay LSN at the last poll, and when WAL last arrived

    # --- the source ---------------------------------------------------------------------------------------------

    def upstream(self) -> Upstream:
        """Return the connection parameters of the source. Raises Unavailable if the spec names none."""
        config = self._config()
        upstream = config.upstream(self._instance.env)
        return upstream if config.archive is None else replace(upstream, restore_command=self.archive.command)

    def first_upstream(self) -> Upstream | None:
        """Return the upstream to start with, which is allowed only right after a clone or rewind from it."""
        return self.upstream() if self._freshly_copied and self._receives_wal else None

    @property
    def key(self) -> tuple[Member, str]:
        """The value of `StandbyState.following` while the source is followed."""
        config = self._config()
        host = f"{config.host}:{config.port} {config.user} {config.ssl_mode}" if config.host else ""
        archive = f"{config.archive.bucket}/{config.archive.prefix}" if config.archive is not None else ""
        return Member("the source", ""), f"{host} {archive}".strip()

    def _config(self) -> ReplicaConfig:
        config = self._instance.config
        if config is None or config.replica is None:
            raise Unavailable("this is a replica cluster, but spec.replica names no source; add the source again")
        return config.replica

    # --- one iteration ------------------------------------------------------------------------------------------

    async def step(self) -> float:
        """Run one iteration, and return the seconds until the next. Raises Unavailable on a timeout."""
        instance = self._instance
        lease = instance.lease
        assert lease is not None
        status = await instance.poll_postgres()
        self._poll_in_background(status, lease)
        if status is None:
            return await self._not_consistent()
        self._not_consistent_since = 0
        streaming = status.receiver is not None and status.receiver.status == "streaming"
        gate = standby_gate_state(instance, is_designated_primary=True)
        await apply_config(instance, UNSATISFIABLE, gate=await guard_standby(instance, gate))
        instance.report.state = "running"
        instance.report.reason = ""
        await self._cascade.reconcile(lease)
        if await self._stop_if_restart_needed():  # before a promotion, which would wait for the paused replay forever
            return 0.0
        if await role_changes.promote_if_requested(instance, status, self.archive):
            return 0.0
        self._receives_wal = should_receive_wal(self._receives_wal, instance.volume.space)
        if not self._receives_wal:
            instance.report.site |= {"streaming": False, "replays": False, "problem": "the volume is full"}
            return await suspend_streaming(instance)
        follows = instance.standby.following == self.key
        replays = follows and not streaming and self._is_replaying_archive(status, lease)
        self._report(status, streaming=streaming and follows, replays=replays)
        if (streaming and follows) or replays:
            self._streamed_at, self._freshly_copied, self._rewinds = boottime(), False, Rewinds()
            await self._record_timeline(status, lease)
            if replays and self._is_stuck(status) and self._source_status is not None:
                await self._attach(self._source_status.line)
            return 1.0
        if instance.standby.following == self.key and boottime() - self._streamed_at < STREAM_TIMEOUT:
            return 0.5
        return await self._decide(lease)

    async def _stop_if_restart_needed(self) -> bool:
        """Stop the server if replay is paused by a setting that is lower than on the source, and return whether it did.

        An example is `max_connections`. The server then restarts with the source's value. The other instances replay
        the same WAL, and replica repair restarts them.
        """
        instance = self._instance
        if instance.terminating or boottime() < self._no_restart_before:
            return False
        if not (await instance.server.repair.replay_status()).paused or not (
            too_low := await instance.server.repair.settings_below_primary()
        ):
            return False  # replay is running, or a user paused it on purpose
        self._no_restart_before = boottime() + RESTART_INTERVAL
        message = (
            f"{instance.env.instance}: replay is paused because the source has a higher {', '.join(too_low)}; "
            "remedy: restart."
        )
        log.warning("%s", message)
        await EventReporter(instance).warn("ReplicaRepair", message)
        await self._stop()
        return True

    def _is_replaying_archive(self, status: ServerStatus, lease: LeaseState) -> bool:
        """Return whether the archive is replayed normally. PostgreSQL then needs no help, even to change timelines."""
        source_status = self.archive.source()
        if self.archive.settings is None or source_status is None or self.archive.problem:
            return False
        if self._source_status is not None and self._source_status.system_identifier != source_status.system_identifier:
            return False  # the source was restored and archives elsewhere now, so this archive has ended
        return (
            source.verdict(status.position, lease, source_status, self._instance.postgres.system_identifier).kind
            == "attach"
        )

    def _is_stuck(self, status: ServerStatus) -> bool:
        """Return True once per `STUCK_AFTER` while the archive has a newer timeline and replay makes no progress."""
        source_status = self.archive.source()
        now = boottime()
        if status.replayed_lsn != self._replayed or source_status is None or source_status.timeline == status.timeline:
            self._replayed = status.replayed_lsn
            self._moved = now
        if now - self._moved < STUCK_AFTER:
            return False
        self._moved = now
        return True

    def _poll_in_background(self, status: ServerStatus | None, lease: LeaseState) -> None:
        """Poll the source in the background unless streaming is healthy. The loop must not wait for another site."""
        receiver = status.receiver if status is not None else None
        healthy = receiver is not None and receiver.status == "streaming" and receiver.timeline == lease.timeline
        if (healthy and self._instance.standby.following == self.key) or boottime() - self._requested_at < ASK_INTERVAL:
            return
        if self._request_task is None or self._request_task.done():
            self._requested_at = boottime()
            self._request_task = asyncio.create_task(self._poll_source())

    async def _poll_source(self) -> None:
        try:
            self._source_status = await self._identify()
            self._error = ""
        except MatriarchError as e:
            self._source_status = None
            self._error = str(e)

    async def _identify(self) -> source.SourceStatus:
        """Return the source's status from the server, or else from its archive. Raises Unavailable."""
        self._by_archive = False
        server_error = ""
        if self._config().host:
            try:
                source_status = await self._instance.server.source.identify(self.upstream())
            except Unavailable as e:
                if self.archive.settings is None:
                    raise
                server_error = str(e)
            else:
                self._server_error = ""
                return source_status
        self._server_error = server_error
        if (shown := self.archive.source()) is None:
            problem = self.archive.problem or "the archive has not been read yet"
            raise Unavailable(f"{server_error}; {problem}" if server_error else problem)
        self._by_archive = True
        return shown

    async def _not_consistent(self) -> float:
        """Attach a clone that cannot become consistent without an upstream. Attaching destroys no data."""
        instance = self._instance
        self._not_consistent_since = self._not_consistent_since or boottime()
        instance.report.state = "starting"
        instance.report.reason = self._error or "not consistent yet"
        if (
            boottime() - self._not_consistent_since > 5 * SECOND
            and instance.standby.following != self.key
            and self._source_status
        ):
            await self._attach(())  # its end of WAL cannot be queried yet
        return 0.5

    async def _decide(self, lease: LeaseState) -> float:
        instance = self._instance
        source_status = self._source_status
        if source_status is None:
            return 0.5
        assert instance.config is not None
        decision = source.verdict(await instance.position(), lease, source_status, instance.postgres.system_identifier)
        if decision.diverged_end is not None:
            self._error = self._describe_divergence(decision.diverged_end, source_status.line)
        elif decision.kind == "wait":
            self._error = decision.why
        else:
            self._error = self.archive.problem if self.archive.settings else ""
        match decision.kind:
            case "attach":
                if (
                    boottime() - self._streamed_at > WAL_REMOVED_AFTER
                    and instance.standby.following == self.key
                    and not self._by_archive
                ):
                    at = (await instance.position()).lsn
                    self._error = self._error or (
                        f"{self._config().host} responds but sends no WAL; it has probably removed the WAL "
                        f"after {at >> 32:X}/{at & 0xFFFFFFFF:X}. "
                        f"{source.reclone_instructions(instance.config.instances)}"
                    )
                    return 5.0
                again = boottime() - self._attached < STREAM_TIMEOUT  # however often the loop is woken in between
                if instance.standby.following == self.key and (self._by_archive or again):
                    return 1.0  # PostgreSQL keeps retrying both the server and the archive by itself
                if instance.standby.following != self.key:
                    self._streamed_at = boottime()
                await self._attach(source_status.line)
                return 1.0
            case "rewind" if reason := instance.data_discard_blocker(lease):
                self._error = reason
                return 1.0
            case "rewind" if self._by_archive and self._config().host and not self._config().forced:
                self._error = f"{decision.why}; the rewind starts when {self._config().host} responds"
                return 1.0
            case "rewind" if self._by_archive:
                log.warning("%s; re-cloning, because pg_rewind cannot use an archive as its source", decision.why)
                await self.clone(rewinds=True)
                return 0.0
            case "rewind" if (pause := self._rewinds.pause(boottime())) > 0:
                self._error = f"{decision.why}; {self._rewinds.why}"
                return min(pause, 1.0)
            case "rewind":
                log.warning("%s", decision.why)
                await self._rewind()
                return 0.0
            case "wait":
                return 2.0

    def _describe_divergence(self, end: WalPosition, line: tuple[Switch, ...]) -> str:
        """The WAL is read once, in the background. The result only informs the user, who decides what to discard."""
        if self._divergence is None or self._divergence[0] != (end, line):
            if self._divergence is not None:
                self._divergence[1].cancel()
            self._divergence = (
                (end, line),
                asyncio.create_task(self._instance.server.waldump.unshared_writes(end, line)),
            )
        _, scan = self._divergence
        return source.describe_divergence(end, scan.result() if scan.done() else UnsharedWrites.UNKNOWN)

    async def _attach(self, line: Sequence[Switch]) -> None:
        instance = self._instance
        async with instance.control:
            if not instance.is_holder or instance.lease is None or instance.lease.mode != "follow":
                return  # the Lease changed while waiting for the lock
            with instance.intentional_stop():  # removing an abandoned timeline's history restarts the standby
                await instance.server.following.attach(self.upstream(), line=line)
            self._attached = boottime()
            if instance.standby.following != self.key:
                instance.standby.following = self.key
                log_transition(instance, "attach-source")
                log.info("following %s", self.key[1])

    async def _record_timeline(self, status: ServerStatus, lease: LeaseState) -> None:
        """Record the source's new timeline in the Lease after its failover, for the other instances to compare with."""
        source_status = self._source_status
        timeline = status.receiver.timeline if status.receiver is not None else status.timeline
        if source_status is None or timeline == lease.timeline:
            return
        if source_status.timeline == timeline:
            await self._change(lambda s: following.line_followed(s, source_status.line))

    async def _change(self, derive: role_changes.Derive) -> None:
        try:
            await role_changes.change(self._instance, derive)
        except LeaseChanged as e:
            raise Unavailable(str(e)) from e

    # --- cloning and rewinding ----------------------------------------------------------------------------------

    async def clone(self, *, rewinds: bool = False) -> None:
        """Clone the source server, or the newest backup in its archive, as a new incarnation.

        With `rewinds`, the clone substitutes for a rewind and keeps the incarnation, so this instance stays the
        designated primary. The other instances have the same diverged WAL, and would each start a clone of their own if
        they took over.

        Raises Unavailable, and an interrupted clone starts over.
        """
        instance = self._instance
        lease = self._instance.lease
        assert lease is not None
        by_archive = not await self._source_is_available(lease)
        if instance.server_role != "stopped":
            await self._stop()
        host = self.archive.name if by_archive else self._config().host
        instance.busy = "cloning"
        instance.report.state = "cloning"
        instance.report.reason = f"cloning {host}"
        try:
            if not rewinds:
                incarnation = instance.files.renew_incarnation(instance.env.claim_uid)
                instance.me = Member(instance.env.instance, incarnation.id)
            instance.standby.following = None
            await instance.sync_heartbeat()
            if by_archive:
                await self.archive.copy(lease.system_identifier, self._progress_in_place)
            else:
                await instance.server.cloning.clone(
                    self.upstream(), progress=self._progress, volume=instance.volume.space.size_bytes
                )
            self._freshly_copied, self._rewinds = True, Rewinds()
            log.info("cloned from %s as %s", host, instance.me)
        finally:
            instance.busy = ""

    async def _source_is_available(self, lease: LeaseState) -> bool:
        """Return whether the source server is available to clone from.

        Raises Unavailable if it is unreachable and there is no archive, or if it is a different database system.
        """
        if not self._config().host:
            return False
        try:
            source_status = await self._instance.server.source.identify(self.upstream())
        except Unavailable as e:
            if self.archive.settings is None:
                raise
            log.warning("cannot reach the source, cloning from its archive: %s", e)
            return False
        if lease.system_identifier not in ("", source_status.system_identifier):
            msg = f"the source is database system {source_status.system_identifier}, but this cluster is a copy of"
            raise Unavailable(f"{msg} {lease.system_identifier}: correct spec.replica.source")
        return True

    async def record_copy(self) -> None:
        """Record the first instance's completed clone in the Lease as epoch 1. Raises Unavailable."""
        instance = self._instance
        me = self._instance.me
        source_status = await self._identify()
        if me is None or source_status.system_identifier != instance.postgres.system_identifier:
            raise Unavailable(
                f"the volume contains database system {instance.postgres.system_identifier}, but the source is "
                f"{source_status.system_identifier}: correct spec.replica.source, or delete this cluster with its data"
            )
        try:
            await instance.leases.change(
                lambda s: following.bootstrapped(
                    s, me, source_status.system_identifier, source_status.line, new_nonce()
                )
            )
        except (LeaseChanged, ValueError) as e:
            raise Unavailable(str(e)) from e
        self._freshly_copied = True

    async def _rewind(self) -> None:
        """Rewind WAL that the source does not have. Re-clone after two failures."""
        instance = self._instance
        if not await self._rewinds.may_begin(instance.server, self.upstream()):
            if self._rewinds.failed:  # the source will never allow a rewind
                await self.clone()
            return
        instance.busy = "rewinding"
        instance.report.state = "rewinding"
        try:
            await self._stop()
            result = await instance.server.cloning.rewind(self.upstream())
            log.info("rewind: %s", result)
            self._freshly_copied = result.done
            self._rewinds.record(result, boottime())
        finally:
            instance.busy = ""
        if self._rewinds.failed:
            await self.clone()

    async def _stop(self) -> None:
        instance = self._instance
        async with instance.control:
            with instance.intentional_stop():
                stopped = await instance.server.lifecycle.stop("fast", timeout=30.0)
                if not stopped and not await instance.supervisor.kill_others(5.0):
                    raise MatriarchError("PostgreSQL processes cannot be killed; they are blocked on disk I/O")
                instance.server_role = "stopped"
                instance.postgres.status = None
                instance.standby.following = None

    def _progress(self, progress: CloneProgress) -> None:
        share = min(100, 100 * progress.done_bytes // max(progress.total_bytes, 1))
        self._instance.report.reason = f"{progress.step}: {progress.done_bytes >> 20} MiB, {share} %"

    def _progress_in_place(self, progress: CloneProgress) -> None:
        """Report progress, and raise Unavailable once another instance has become the designated primary.

        This instance then clones from that one, which has the WAL that a clone from the archive would still have to
        replay.
        """
        lease = self._instance.lease
        own = self._instance.env.instance
        if lease is not None and lease.holder is not None and lease.holder.instance != own:
            raise Unavailable(f"{lease.holder.instance} is now the designated primary; the clone is cancelled")
        self._progress(progress)

    # --- status -------------------------------------------------------------------------------------------------

    def _report(self, status: ServerStatus, *, streaming: bool, replays: bool) -> None:
        standby = self._instance.standby
        report = self.archive.last_report
        idle_until = (report.idle_until if report is not None else None) or 0.0
        if streaming or status.replayed_lsn != self._last_arrival[0] or idle_until > standby.source_idle_until:
            standby.source_idle_until = max(idle_until, standby.source_idle_until)
            self._last_arrival = (status.replayed_lsn, boottime())
        problem = ""
        if not streaming:
            problem = self._server_error if replays else self._error
        if replays and boottime() - self._last_arrival[1] > ARCHIVE_IDLE_LIMIT:
            replays = False
            problem = (
                f"the archive has had no new WAL for {ARCHIVE_IDLE_LIMIT // SECOND // 60} minutes, and no record "
                "that the source is idle: check whether the source still archives there, or has moved to "
                "another folder after a Restore"
            )
        self._instance.report.site |= {
            "source": self._config().name,
            "streaming": streaming,
            "replays": replays,
            "last_commit": status.last_commit.isoformat() if status.last_commit is not None else "",
            "problem": problem,
        }
