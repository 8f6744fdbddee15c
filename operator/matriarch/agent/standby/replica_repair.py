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
from typing import Any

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
from matriarch.decide.instance.replica_repair import Diagnosis, PrimaryReport, Remedy, RepairHistory, StandbyObservation
from matriarch.postgres.lsn import segment_start

log = logging.getLogger(__name__)

POLL_EVERY = SECOND
ASK_EVERY, ASK_SICK_EVERY = 15 * SECOND, 3 * SECOND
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
        self._again, self._stop, self._clone = again, stop, clone
        self._notices = EventReporter(instance)
        self._signs = StandbyObservation(boottime(), "stopped")
        self._looked_at = 0
        self._asked_at = 0
        self._asking: asyncio.Task[None] | None = None
        self._source: PrimaryReport | None = None
        self._well_since = 0
        self._left_out_since = 0
        self._startup = ("", 0.0)  # the startup process's title and CPU seconds when it last made progress
        self._lsns = (0, 0)  # the received and replayed LSNs at the last poll
        self._goal = 0  # the primary's flush LSN in its last report, which this standby should reach
        self._config: ClusterConfig | None = None  # the configuration at the last poll
        self._decided: tuple[Diagnosis, int] | None = None  # a planned re-clone, and when it was decided
        self._case: RepairHistory | None = None
        self._said = ""
        self.rewinds = Rewinds()
        self.waits = False  # see StandbyObservation

    async def examine(self, status: ServerStatus | None) -> float | None:
        """Poll once. Return None if there is nothing to do, or the seconds to pause after a repair or a wait.

        Raises MatriarchError if a repair fails.
        """
        instance, now = self._instance, boottime()
        if instance.is_holder or instance.terminating or instance.postgres.stopping:
            self._decided = None
            instance.standby.stalled_since = None
            return None
        if instance.config is not self._config:  # earlier crashes do not predict a start with different settings
            self._config = instance.config
            instance.postgres.crashes = [e for e in instance.postgres.crashes if e[1]]
        if now - self._looked_at < POLL_EVERY and self._decided is None:
            return self._pause_between_starts(now)
        self._looked_at = now
        await self._look(status, now)
        self._see_starved(now)
        self._ask()
        if self._decided is not None:
            return await self._copy(now)
        found = rules.diagnose(self._signs)
        case = await self._known_case()
        if found is None:
            instance.standby.diagnosis = None
            await self._see_well(case, now)
            return self._pause_between_starts(now)
        self._well_since = 0
        return await self._treat(found, case, now)

    def _pause_between_starts(self, now: int) -> float | None:
        """Return the remaining back-off of a crashing standby, so that wake-ups cannot cause a restart loop."""
        if self._instance.server_role != "stopped":
            return None
        left = rules.start_pause([end for end, led in self._instance.postgres.crashes if not led], now) / SECOND
        return left if left > 0 else None

    async def _see_well(self, case: RepairHistory, now: int) -> None:
        """Record that the standby is healthy, and forget its crashes once it has stayed so."""
        if self._signs.server != "standby" or self._signs.no_stream_since:
            self._well_since = 0
            return
        self._well_since = self._well_since or now
        await self._note(rules.record_healthy(case, time.time()))
        if now - self._well_since >= rules.NO_LOOP:
            self._instance.postgres.crashes = [e for e in self._instance.postgres.crashes if e[1]]

    def unreadable(self, why: Corrupt) -> bool:
        """Return whether to give up on an unreadable data directory: never on the first poll or on the Lease holder."""
        now = boottime()
        since = self._signs.unreadable_since or now
        self._signs = replace(self._signs, now=now, unreadable_since=since)
        if self._instance.is_holder or now - since < rules.UNREADABLE_FOR:
            return False
        self._tell_state(Diagnosis("DataUnreadable", str(why)), "clone", "")
        return True

    # --- observations -------------------------------------------------------------------------------------------

    async def _look(self, status: ServerStatus | None, now: int) -> None:
        instance, before = self._instance, self._signs
        lease = instance.lease
        server = instance.server_role
        s = replace(
            before,
            now=now,
            server="standby" if status is not None else "starting" if server != "stopped" else "stopped",
            ends=tuple(end for end, led in instance.postgres.crashes if not led),
            changed=await last_good_config.changed_parameters(instance)
            if status is None and instance.postgres.crashes
            else (),
            unreadable_since=0,
            frozen_since=instance.standby.frozen_since,
            waits=self.waits,
            rewind_failed=self.rewinds.failed,
            source=self._source,
            voter=lease is not None and instance.me in lease.voters,
            rest=len([v for v in lease.voters if v != instance.me]) if lease is not None else 0,
            k=lease.k if lease is not None else 0,
            space=instance.volume.space,
        )
        if status is None:
            title, computed = instance.server.repair.startup()
            stands = title == self._startup[0] and 0 <= computed - self._startup[1] < rules.WORK
            still = before.start_still_since if stands and s.server == "starting" else now
            self._startup = self._startup if stands else (title, computed)
            # A running server can also miss a query, and a delayed replica sleeps on old WAL on purpose.
            receives = server == "starting" and instance.server.repair.receives()
            over = (
                instance.server.waldump.sleeps_over()
                if server == "starting" and stands and not instance.delay
                else None
            )
            self._signs = replace(
                s,
                start_still_since=still if s.server == "starting" else 0,
                receives=receives,
                start_sleeps_since=before.start_sleeps_since or now if over is not None else 0,
                wanted_lsn=segment_start(over[1]) if over is not None else 0,
                no_stream_since=0,
                receiver_still_since=0,
                paused_since=0,
                held=False,
                replay_still_since=0,
            )
            return
        received, replayed = status.position.lsn, status.replayed_lsn
        streaming = status.receiver is not None and status.receiver.status == "streaming"
        # PostgreSQL starts streaming only after it has replayed all local WAL. After a restart or a lost connection
        # that can take long, and longer on a delayed replica.
        behind = instance.delay > 0
        paused, lacks, patience, works = before.paused_since, before.lacks, before.reader_patience, False
        held, at_end = before.held, False
        with contextlib.suppress(Unavailable):
            replay = await instance.server.repair.replay()
            works, at_end = replay.works, replay.at_end
            patience = None if replay.patience_ms is None else replay.patience_ms * 1_000_000
            lacks = await instance.server.repair.lacking() if replay.paused else ()
            held = replay.paused and behind and not lacks
            paused = (paused or now) if replay.paused and not held else 0
        has_more = status.received_lsn is None or replayed < received
        moves = replayed > self._lsns[1] or (works and has_more)  # one record can take long, such as a database copy
        catches_up = status.receiver is None and moves
        # A stream that ended in the middle of a record leaves received WAL that is never replayed.
        excused = streaming or catches_up or (behind and has_more and not at_end)
        came, went = (
            received > self._lsns[0] or received >= self._goal,
            moves or replayed >= received,
        )
        self._lsns = (received, replayed)
        self._signs = replace(
            s,
            receives=False,
            start_still_since=0,
            start_sleeps_since=0,
            wanted_lsn=0,
            no_stream_since=0 if excused else before.no_stream_since or now,
            receiver_still_since=0 if came or not streaming else before.receiver_still_since or now,
            paused_since=paused,
            held=held,
            lacks=lacks,
            replay_still_since=0 if went or behind else before.replay_still_since or now,
            reader_patience=patience,
            received_lsn=received,
        )

    def _see_starved(self, now: int) -> None:
        """Detect stalled replication without a response from the primary (`decide/instance/replication_stall.py`)."""
        instance, lease = self._instance, self._instance.lease
        holder = lease.holder if lease is not None else None
        if lease is None or holder is None:
            return
        seen = replication_stall.StallFacts(
            now=now,
            waits=self._signs.no_stream_since > 0,
            renewed=instance.leases.renewal_seen,
            # The write Service of a replica cluster has no endpoints.
            holder_serves=lease.mode == "follow" or instance.routing.leads_to("rw", holder.instance),
            has_readers=instance.routing.leads_to("ro", instance.env.instance),
        )
        self._left_out_since = since = replication_stall.stall_start(self._left_out_since, seen)
        if not replication_stall.is_stalled(since, now):
            instance.standby.stalled_since = None
        elif instance.standby.stalled_since is None:
            instance.standby.stalled_since = datetime.now(UTC) - timedelta(seconds=(now - since) / SECOND)
            log.warning("%s is serving clients, but no WAL has arrived from it for a minute", holder.instance)

    def _ask(self) -> None:
        """Request the primary's report in the background. It may be down, and the loop must not wait for it."""
        s, now = self._signs, boottime()
        sick = s.no_stream_since or s.frozen_since or self._decided is not None or s.server != "standby"
        if now - self._asked_at < (ASK_SICK_EVERY if sick else ASK_EVERY) or (self._asking and not self._asking.done()):
            return
        self._asked_at = now
        self._asking = asyncio.create_task(self._ask_holder())

    async def _ask_holder(self) -> None:
        lease = self._instance.lease
        found: PrimaryReport | None = None
        if lease is not None and lease.holder is not None and lease.holder != self._instance.me:
            found = await upstream.request_upstream_report(self._instance, lease.holder)
        self._source = found
        self._goal = found.flushed_lsn if found is not None else 0

    # --- repairs ------------------------------------------------------------------------------------------------

    async def _treat(self, found: Diagnosis, case: RepairHistory, now: int) -> float | None:
        """Choose and carry out the repair for a diagnosis. The result is as for `examine`."""
        instance = self._instance
        treatment = rules.choose_repair(found, case, self._signs, time.time())
        self._tell_state(found, treatment.remedy, treatment.why)
        if treatment.remedy == "wait":
            # A stopped server stays down only while a full volume or a crash loop makes a start pointless.
            if instance.server_role == "stopped" and found.ailment == "CrashLoop":
                return 2.0
            return self._pause_between_starts(now)
        message = f"{instance.env.instance}: {found.why}; remedy: {treatment.remedy}."
        log.warning("%s", message)
        await self._notices.warn("ReplicaRepair", message)
        if treatment.remedy == "clone":
            self._decided = (found, now)
            return await self._copy(now)
        await self._note(rules.record_repair(case, found, treatment.remedy, time.time()))
        await self._light(treatment.remedy)
        return 0.5

    async def _light(self, remedy: Remedy) -> None:
        """Carry out a repair that keeps the existing data."""
        instance, server = self._instance, self._instance.server
        match remedy:
            case "carry-on":
                server.repair.carry_on()
            case "attach":
                await self._again()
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
                    await server.repair.free_kept_wal()
            case "restart":
                await self._stop()
            case "wait" | "clone":
                raise AssertionError(remedy)

    async def _copy(self, now: int) -> float:
        """Try to start the planned re-clone, and abandon it after `GIVE_UP_AFTER`."""
        assert self._decided is not None
        found, since = self._decided
        if now - since > GIVE_UP_AFTER:
            self._decided = None
            self._tell_state(found, "wait", "the re-clone could not start")
            await self._note(rules.record_repair(await self._known_case(), found, "clone", time.time()))
            return 0.5
        if self._instance.server_role != "stopped":
            if self._signs.needed or self._signs.held:
                self._decided = None
                return 0.5
            await self._stop()  # the primary removes a voter that does not stream from the voter set (S1)
        try:
            await self._clone()
        except Unavailable as e:
            self._tell_state(found, "clone", str(e))
            self._instance.report.reason = str(e)
            return 1.0
        self._decided = None
        await self._note(rules.record_repair(await self._known_case(), found, "clone", time.time()))
        return 0.0

    # --- re-cloning ---------------------------------------------------------------------------------------------

    async def may_clone(self) -> None:
        """Check the rate limit and get a permit before replacing existing data. Raises Unavailable if it must wait."""
        left = rules.clone_pause(await self._known_case(), time.time())
        if left > 0:
            raise Unavailable(
                f"the next re-clone is allowed in {left:.0f} s (at most {rules.CLONES_A_DAY} a day, with back-off)"
            )
        await self._join(again=True)
        await self._note(rules.clone_begun(await self._known_case(), time.time()))
        name = self._instance.env.instance
        await self._notices.warn(
            "ReplicaCopied", f"{name} is being re-cloned from the primary; its local data is discarded."
        )

    async def cloned(self) -> None:
        """Record that a clone which replaced existing data has completed."""
        self.rewinds = Rewinds()
        self._instance.postgres.crashes = []
        self._signs = StandbyObservation(boottime(), "stopped", space=self._instance.volume.space)
        with contextlib.suppress(MatriarchError):
            await self._join(done=True)  # release the permit, so that another member need not wait for it to expire
        await self._note(rules.clone_finished(await self._known_case(), time.time()))
        await self._notices.tell("ReplicaCopied", f"{self._instance.env.instance} was re-cloned from the primary.")

    async def keep_permit(self) -> None:
        """Renew the permit during a clone, until cancelled."""
        while True:
            await asyncio.sleep(upstream.PERMIT / SECOND / 4)
            with contextlib.suppress(MatriarchError):
                await self._join(again=True)

    @property
    def source(self) -> PrimaryReport | None:
        return self._source

    @property
    def held(self) -> bool:
        """Whether a user has paused the replay of this delayed replica. See `StandbyObservation`."""
        return self._signs.held

    @property
    def receiver_still_since(self) -> int:
        """Since when no WAL has arrived although the primary has more (boot-time ns), or 0."""
        return self._signs.receiver_still_since

    async def _join(self, *, again: bool = False, done: bool = False) -> None:
        instance = self._instance
        lease, me = instance.lease, instance.me
        if lease is None or lease.holder is None or me is None:
            raise Unavailable("no primary is known")
        try:
            body = {"member": [me.instance, me.incarnation], "again": again, "done": done}
            await instance.peers.post(lease.holder.instance, "/v1/join", body, timeout=5.0)
        except MatriarchError as e:
            raise Unavailable(str(e)) from e

    # --- repair history and reporting ---------------------------------------------------------------------------

    async def _known_case(self) -> RepairHistory:
        if self._case is None:
            self._case = _parse(await asyncio.to_thread(self._instance.files.doctor))
        self._case = rules.clamp_timestamps(
            self._case, time.time()
        )  # every time, because the clock can be corrected at run time
        return self._case

    async def _note(self, case: RepairHistory) -> None:
        if case == self._case:
            return
        self._case = case
        try:
            await asyncio.to_thread(self._instance.files.write_doctor, asdict(case))
        except OSError as e:
            log.warning("cannot save the repair history: %s", e)

    def _tell_state(self, found: Diagnosis, remedy: Remedy, why: str) -> None:
        instance = self._instance
        before = instance.standby.diagnosis or {}
        since = before.get("since") if before.get("ailment") == found.ailment else None
        instance.standby.diagnosis = {
            "ailment": found.ailment,
            "why": found.why,
            "remedy": remedy,
            "note": why,
            "since": since or f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
        }
        instance.report.reason = f"{found.why}; {why or remedy}"
        if (said := f"{found.ailment} {remedy} {found.why}") != self._said and remedy == "wait":
            log.warning("%s: %s (%s)", found.ailment, found.why, why)
        self._said = said


def _parse(doc: dict[str, Any] | None) -> RepairHistory:
    """Parse the stored repair history. Treat anything invalid as an empty history."""
    try:
        doc = dict(doc or {})
        return RepairHistory(
            **{**doc, "tried": tuple(doc.get("tried") or ()), "clones": tuple(doc.get("clones") or ())}
        )
    except (TypeError, ValueError):
        return RepairHistory()
