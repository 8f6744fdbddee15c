"""Observe a standby, diagnose it with `decide/instance/replica_repair.py`, and carry out the simple repairs.

Attaching and re-cloning are delegated to `follow.py`. Every repair is reported in the log, in the status and as an
Event.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta
from typing import Any, Literal

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.config import ClusterConfig
from matriarch.agent.events import EventReporter
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import ServerStatus
from matriarch.agent.primary import upstream
from matriarch.agent.standby.rewinds import Rewinds
from matriarch.agent.volume import last_good_config
from matriarch.common.errors import Corrupt, MatriarchError, Unavailable
from matriarch.decide.instance import replica_repair as rules
from matriarch.decide.instance import replication_stall
from matriarch.decide.instance.replica_repair import Diagnosis, PrimaryReport, Repair, RepairHistory, StandbyObservation
from matriarch.postgres.lsn import segment_start

log = logging.getLogger(__name__)

POLL_INTERVAL = SECOND
ASK_INTERVAL = 15 * SECOND
UNHEALTHY_POLL_INTERVAL = 3 * SECOND
GIVE_UP_AFTER = 60 * SECOND
"""A planned re-clone that cannot start for this long is abandoned, so that this member can vote again."""


class ReplicaRepair:
    """Diagnose and repair one standby.

    The callback `again` re-attaches it. `stop` stops PostgreSQL so that the main loop restarts it. `clone` re-clones it
    or raises Unavailable.
    """

    def __init__(
        self,
        instance: Instance,
        *,
        again: Callable[[], Awaitable[None]],
        stop: Callable[[], Awaitable[None]],
        clone: Callable[[], Awaitable[None]],
    ) -> None:
        self._instance = instance
        self._reattach = again
        self._stop = stop
        self._clone = clone
        self._events = EventReporter(instance)
        self._observation = StandbyObservation(boottime(), "stopped")
        self._polled_at = 0
        self._requested_at = 0
        self._request_task: asyncio.Task[None] | None = None
        self._source: PrimaryReport | None = None
        self._healthy_since = 0
        self._stalled_since = 0
        self._startup = ("", 0.0)  # the startup process's title and CPU seconds when it last made progress
        self._lsns = (0, 0)  # the received and replayed LSNs at the last poll
        self._goal = 0  # the primary's flush LSN in its last report, which this standby should reach
        self._config: ClusterConfig | None = None  # the configuration at the last poll
        self._planned_clone: tuple[Diagnosis, int] | None = None  # a planned re-clone, and when it was decided
        self._history: RepairHistory | None = None
        self._last_message = ""
        self.rewinds = Rewinds()
        self.waits = False  # see StandbyObservation

    async def examine(self, status: ServerStatus | None) -> float | None:
        """Poll once. Return None if there is nothing to do, or the seconds to pause after a repair or a wait.

        Raises MatriarchError if a repair fails.
        """
        instance = self._instance
        now = boottime()
        if instance.is_holder or instance.terminating or instance.postgres.stopping:
            self._planned_clone = None
            return None
        if instance.config is not self._config:  # earlier crashes do not predict a start with different settings
            self._config = instance.config
            self._forget_standby_crashes()
        if now - self._polled_at < POLL_INTERVAL and self._planned_clone is None:
            return self._pause_between_starts(now)
        self._polled_at = now
        await self._observe(status, now)
        self._check_stall(now)
        self._poll_in_background()
        if self._planned_clone is not None:
            return await self._start_planned_clone(now)
        diagnosis = rules.diagnose(self._observation)
        history = await self._load_history()
        if diagnosis is None:
            instance.standby.diagnosis = None
            await self._record_healthy(history, now)
            return self._pause_between_starts(now)
        self._healthy_since = 0
        return await self._repair(diagnosis, history, now)

    def _pause_between_starts(self, now: int) -> float | None:
        """Return the remaining back-off of a crashing standby, so that wake-ups cannot cause a restart loop."""
        if self._instance.server_role != "stopped":
            return None
        seconds = rules.start_pause(self._standby_crash_times(), now) / SECOND
        return seconds if seconds > 0 else None

    async def _record_healthy(self, history: RepairHistory, now: int) -> None:
        """Record that the standby is healthy, and forget its crashes once it has stayed so."""
        if self._observation.server != "standby" or self._observation.no_stream_since:
            self._healthy_since = 0
            return
        self._healthy_since = self._healthy_since or now
        await self._save_history(rules.record_healthy(history, time.time()))
        if now - self._healthy_since >= rules.STABLE_AFTER:
            self._forget_standby_crashes()

    def _standby_crash_times(self) -> tuple[int, ...]:
        return tuple(end for end, was_primary in self._instance.postgres.crashes if not was_primary)

    def _forget_standby_crashes(self) -> None:
        postgres = self._instance.postgres
        postgres.crashes = [(end, was_primary) for end, was_primary in postgres.crashes if was_primary]

    def unreadable(self, reason: Corrupt) -> bool:
        """Return whether to give up on an unreadable data directory: never on the first poll or on the Lease holder."""
        now = boottime()
        since = self._observation.unreadable_since or now
        self._observation = replace(self._observation, now=now, unreadable_since=since)
        if self._instance.is_holder or now - since < rules.UNREADABLE_FOR:
            return False
        self._report_diagnosis(Diagnosis("DataUnreadable", str(reason)), "clone", "")
        return True

    # --- observations -------------------------------------------------------------------------------------------

    async def _observe(self, status: ServerStatus | None, now: int) -> None:
        instance = self._instance
        lease = instance.lease
        server = instance.server_role
        may_have_failed_to_start = status is None and bool(instance.postgres.crashes)
        observation = replace(
            self._observation,
            now=now,
            server=_server_state(status, server),
            crashes=self._standby_crash_times(),
            changed=await last_good_config.changed_parameters(instance) if may_have_failed_to_start else (),
            unreadable_since=0,
            frozen_since=instance.standby.frozen_since,
            waits=self.waits,
            rewind_failed=self.rewinds.failed,
            source=self._source,
            voter=lease is not None and instance.me in lease.voters,
            other_voters=len([v for v in lease.voters if v != instance.me]) if lease is not None else 0,
            k=lease.k if lease is not None else 0,
            space=instance.volume.space,
        )
        if status is None:
            self._observation = self._with_startup_progress(observation, is_starting=server == "starting")
        else:
            self._observation = await self._with_replay_progress(observation, status)

    def _with_startup_progress(self, before: StandbyObservation, *, is_starting: bool) -> StandbyObservation:
        """Update the symptoms of a server that does not answer queries."""
        instance = self._instance
        now = before.now
        title, cpu_seconds = instance.server.repair.startup_process()
        last_title, last_cpu_seconds = self._startup
        stalled = title == last_title and 0 <= cpu_seconds - last_cpu_seconds < rules.PROGRESS_CPU_SECONDS
        if not stalled:
            self._startup = (title, cpu_seconds)
        progressed_at = before.start_still_since if stalled else now

        # A running server can also miss a query, and a delayed replica sleeps on old WAL on purpose.
        has_wal_receiver = is_starting and instance.server.repair.has_wal_receiver()
        awaited = instance.server.waldump.awaited_segment() if is_starting and stalled and not instance.delay else None
        return replace(
            before,
            start_still_since=progressed_at if before.server == "starting" else 0,
            has_wal_receiver=has_wal_receiver,
            awaits_wal_since=(before.awaits_wal_since or now) if awaited is not None else 0,
            wanted_lsn=segment_start(awaited[1]) if awaited is not None else 0,
            no_stream_since=0,
            receiver_still_since=0,
            paused_since=0,
            held=False,
            replay_still_since=0,
        )

    async def _with_replay_progress(self, before: StandbyObservation, status: ServerStatus) -> StandbyObservation:
        """Update the symptoms of a running standby: whether it receives WAL, and whether it replays it."""
        instance = self._instance
        now = before.now
        received = status.position.lsn
        replayed = status.replayed_lsn
        streaming = status.receiver is not None and status.receiver.status == "streaming"
        # PostgreSQL starts streaming only after it has replayed all local WAL. After a restart or a lost connection
        # that can take long, and longer on a delayed replica.
        is_delayed = instance.delay > 0
        paused = before.paused_since
        too_low = before.settings_below_primary
        max_delay = before.max_replay_delay
        replaying = False
        held = before.held
        at_end = False
        with contextlib.suppress(Unavailable):
            replay = await instance.server.repair.replay_status()
            replaying = replay.replaying
            at_end = replay.at_end
            max_delay = None if replay.max_delay_ms is None else replay.max_delay_ms * 1_000_000
            too_low = await instance.server.repair.settings_below_primary() if replay.paused else ()
            held = replay.paused and is_delayed and not too_low
            paused = (paused or now) if replay.paused and not held else 0

        last_received, last_replayed = self._lsns
        has_more = status.received_lsn is None or replayed < received
        # One record can take long, such as a database copy.
        moves = replayed > last_replayed or (replaying and has_more)
        catches_up = status.receiver is None and moves
        # A stream that ended in the middle of a record leaves received WAL that is never replayed.
        excused = streaming or catches_up or (is_delayed and has_more and not at_end)
        receives_wal = received > last_received or received >= self._goal
        replays_wal = moves or replayed >= received
        self._lsns = (received, replayed)
        return replace(
            before,
            has_wal_receiver=False,
            start_still_since=0,
            awaits_wal_since=0,
            wanted_lsn=0,
            no_stream_since=0 if excused else before.no_stream_since or now,
            receiver_still_since=0 if receives_wal or not streaming else before.receiver_still_since or now,
            paused_since=paused,
            held=held,
            settings_below_primary=too_low,
            replay_still_since=0 if replays_wal or is_delayed else before.replay_still_since or now,
            max_replay_delay=max_delay,
            received_lsn=received,
        )

    def _check_stall(self, now: int) -> None:
        """Detect stalled replication without a response from the primary (`decide/instance/replication_stall.py`)."""
        instance = self._instance
        lease = self._instance.lease
        holder = lease.holder if lease is not None else None
        if lease is None or holder is None:
            return
        facts = replication_stall.StallFacts(
            now=now,
            waits=self._observation.no_stream_since > 0,
            renewed=instance.leases.renewal_seen,
            # The write Service of a replica cluster has no endpoints.
            holder_serves=lease.mode == "follow" or instance.routing.routes_to("rw", holder.instance),
            has_readers=instance.routing.routes_to("ro", instance.env.instance),
        )
        since = replication_stall.stall_start(self._stalled_since, facts)
        self._stalled_since = since
        if not replication_stall.is_stalled(since, now):
            instance.standby.stalled_since = None
        elif instance.standby.stalled_since is None:
            instance.standby.stalled_since = datetime.now(UTC) - timedelta(seconds=(now - since) / SECOND)
            log.warning("%s is serving clients, but no WAL has arrived from it for a minute", holder.instance)

    def _poll_in_background(self) -> None:
        """Request the primary's report in the background. It may be down, and the loop must not wait for it."""
        observation = self._observation
        now = boottime()
        unhealthy = (
            observation.no_stream_since
            or observation.frozen_since
            or self._planned_clone is not None
            or observation.server != "standby"
        )
        interval = UNHEALTHY_POLL_INTERVAL if unhealthy else ASK_INTERVAL
        if now - self._requested_at < interval or (self._request_task and not self._request_task.done()):
            return
        self._requested_at = now
        self._request_task = asyncio.create_task(self._poll_primary())

    async def _poll_primary(self) -> None:
        lease = self._instance.lease
        report: PrimaryReport | None = None
        if lease is not None and lease.holder is not None and lease.holder != self._instance.me:
            report = await upstream.request_upstream_report(self._instance, lease.holder)
        self._source = report
        self._goal = report.flushed_lsn if report is not None else 0

    # --- repairs ------------------------------------------------------------------------------------------------

    async def _repair(self, diagnosis: Diagnosis, history: RepairHistory, now: int) -> float | None:
        """Choose and carry out the repair for a diagnosis. The result is as for `examine`."""
        instance = self._instance
        observation = replace(self._observation, busy=instance.server.repair.is_busy())
        action = rules.choose_repair(diagnosis, history, observation, time.time())
        self._report_diagnosis(diagnosis, action.repair, action.why)
        if action.repair == "wait":
            # A stopped server stays down only while a full volume or a crash loop makes a start pointless.
            if instance.server_role == "stopped" and diagnosis.fault == "CrashLoop":
                return 2.0
            return self._pause_between_starts(now)
        message = f"{instance.env.instance}: {diagnosis.why}; remedy: {action.repair}."
        log.warning("%s", message)
        await self._events.warn("ReplicaRepair", message)
        if action.repair == "clone":
            self._planned_clone = (diagnosis, now)
            return await self._start_planned_clone(now)
        await self._save_history(rules.record_repair(history, diagnosis, action.repair, time.time()))
        await self._repair_in_place(action.repair)
        return 0.5

    async def _repair_in_place(self, repair: Repair) -> None:
        """Carry out a repair that keeps the existing data."""
        instance = self._instance
        server = self._instance.server
        match repair:
            case "carry-on":
                server.repair.resume_postmaster()
            case "attach":
                await self._reattach()
            case "restart-receiver":
                await server.repair.restart_receiver()
            case "new-slot":  # the primary recreates the slot at its next check, which this request triggers
                await self._join()
            case "resume-replay":
                await server.repair.resume_replay()
            case "end-readers":
                await server.following.end_client_sessions()
            case "free-space":
                if instance.server_role == "standby" and instance.postgres.status is not None:
                    await server.repair.release_retained_wal()
            case "restart":
                await self._stop()
            case "wait" | "clone":
                raise AssertionError(repair)

    async def _start_planned_clone(self, now: int) -> float:
        """Try to start the planned re-clone, and abandon it after `GIVE_UP_AFTER`."""
        assert self._planned_clone is not None
        found, since = self._planned_clone
        if now - since > GIVE_UP_AFTER:
            self._planned_clone = None
            self._report_diagnosis(found, "wait", "the re-clone could not start")
            await self._save_history(rules.record_repair(await self._load_history(), found, "clone", time.time()))
            return 0.5
        if self._instance.server_role != "stopped":
            if self._observation.needed or self._observation.held:
                self._planned_clone = None
                return 0.5
            await self._stop()  # the primary removes a voter that does not stream from the voter set (S1)
        try:
            await self._clone()
        except Unavailable as e:
            self._report_diagnosis(found, "clone", str(e))
            self._instance.report.reason = str(e)
            return 1.0
        self._planned_clone = None
        await self._save_history(rules.record_repair(await self._load_history(), found, "clone", time.time()))
        return 0.0

    # --- re-cloning ---------------------------------------------------------------------------------------------

    async def may_clone(self) -> None:
        """Check the rate limit and get a permit before replacing existing data. Raises Unavailable if it must wait."""
        pause = rules.clone_pause(await self._load_history(), time.time())
        if pause > 0:
            raise Unavailable(
                f"the next re-clone is allowed in {pause:.0f} s (at most {rules.MAX_CLONES_PER_DAY} a day, "
                "with back-off)"
            )
        await self._join(again=True)
        await self._save_history(rules.clone_begun(await self._load_history(), time.time()))
        name = self._instance.env.instance
        await self._events.warn(
            "ReplicaCopied", f"{name} is being re-cloned from the primary; its local data is discarded."
        )

    async def cloned(self) -> None:
        """Record that a clone which replaced existing data has completed."""
        self.rewinds = Rewinds()
        self._instance.postgres.crashes = []
        self._observation = StandbyObservation(boottime(), "stopped", space=self._instance.volume.space)
        with contextlib.suppress(MatriarchError):
            await self._join(done=True)  # release the permit, so that another member need not wait for it to expire
        await self._save_history(rules.clone_finished(await self._load_history(), time.time()))
        await self._events.info("ReplicaCopied", f"{self._instance.env.instance} was re-cloned from the primary.")

    async def keep_permit(self) -> None:
        """Renew the permit during a clone, until cancelled."""
        while True:
            await asyncio.sleep(upstream.PERMIT_LIFETIME / SECOND / 4)
            with contextlib.suppress(MatriarchError):
                await self._join(again=True)

    @property
    def source(self) -> PrimaryReport | None:
        return self._source

    @property
    def held(self) -> bool:
        """Whether a user has paused the replay of this delayed replica. See `StandbyObservation`."""
        return self._observation.held

    @property
    def receiver_still_since(self) -> int:
        """Since when no WAL has arrived although the primary has more (boot-time ns), or 0."""
        return self._observation.receiver_still_since

    async def _join(self, *, again: bool = False, done: bool = False) -> None:
        instance = self._instance
        lease = instance.lease
        me = instance.me
        if lease is None or lease.holder is None or me is None:
            raise Unavailable("no primary is known")
        try:
            body = {"member": [me.instance, me.incarnation], "again": again, "done": done}
            await instance.peers.post(lease.holder.instance, "/v1/join", body, timeout=5.0)
        except MatriarchError as e:
            raise Unavailable(str(e)) from e

    # --- repair history and reporting ---------------------------------------------------------------------------

    async def _load_history(self) -> RepairHistory:
        if self._history is None:
            self._history = _parse(await asyncio.to_thread(self._instance.files.repair_history))
        # Every time, because the clock can be corrected at run time.
        self._history = rules.clamp_timestamps(self._history, time.time())
        return self._history

    async def _save_history(self, history: RepairHistory) -> None:
        if history == self._history:
            return
        self._history = history
        try:
            await asyncio.to_thread(self._instance.files.write_repair_history, asdict(history))
        except OSError as e:
            log.warning("cannot save the repair history: %s", e)

    def _report_diagnosis(self, diagnosis: Diagnosis, repair: Repair, cause: str) -> None:
        instance = self._instance
        before = instance.standby.diagnosis or {}
        since = before.get("since") if before.get("ailment") == diagnosis.fault else None
        instance.standby.diagnosis = {
            "ailment": diagnosis.fault,
            "why": diagnosis.why,
            "remedy": repair,
            "note": cause,
            "since": since or f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
        }
        instance.report.reason = f"{diagnosis.why}; {cause or repair}"
        if (message := f"{diagnosis.fault} {repair} {diagnosis.why}") != self._last_message and repair == "wait":
            log.warning("%s: %s (%s)", diagnosis.fault, diagnosis.why, cause)
        self._last_message = message


def _server_state(status: ServerStatus | None, role: str) -> Literal["stopped", "starting", "standby"]:
    if status is not None:
        return "standby"
    return "stopped" if role == "stopped" else "starting"


def _parse(doc: dict[str, Any] | None) -> RepairHistory:
    """Parse the stored repair history. Treat anything invalid as an empty history."""
    try:
        doc = dict(doc or {})
        return RepairHistory(
            **{**doc, "tried": tuple(doc.get("tried") or ()), "clones": tuple(doc.get("clones") or ())}
        )
    except (TypeError, ValueError):
        return RepairHistory()
