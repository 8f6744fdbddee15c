"""Monitor the volume's free space: manage the ballast, stop writes, and switch over when the volume is full."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.events import EventReporter
from matriarch.agent.instance import Instance
from matriarch.agent.postgres import processes
from matriarch.agent.primary import demotion
from matriarch.agent.ticks import sleep_aligned
from matriarch.agent.volume.ballast import Ballast
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.instance import disk_space as rules
from matriarch.decide.instance.disk_space import Space

log = logging.getLogger(__name__)

T = TypeVar("T")

DISK_TIMEOUT = 5.0
HAND_OVER_INTERVAL = 60 * SECOND
PRIMARY_POLL_INTERVAL = 2 * SECOND
RESTARTPOINT_PAUSE = 1.0
ENDED_WITHIN = 300 * SECOND  # how long a crash of PostgreSQL counts as recent


class DiskSpaceMonitor:
    """The monitor. `run` runs as a separate task, so that a hung disk blocks nothing else."""

    def __init__(self, instance: Instance, reserve: Ballast, events: EventReporter) -> None:
        self._instance = instance
        self._reserve = reserve
        self._events = events
        self._handed_over_at = 0
        self._asked_primary_at = 0
        self._released_for_load_at = 0
        self._stopped_since = 0  # when writes were stopped, or 0; all four times are from `boottime`
        self._has_agent_reserve = False
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="volume")
        self._last_disk_call: asyncio.Future[Any] | None = None
        self._restartpoint: asyncio.Task[None] | None = None

    async def run(self) -> None:
        """Poll until cancelled. Log failures and retry."""
        while True:
            try:
                await self.poll()
            except (MatriarchError, OSError) as e:
                log.warning("cannot check the volume's free space: %s", e)
                await asyncio.sleep(DISK_TIMEOUT)
                continue
            await sleep_aligned(rules.poll_interval(self._instance.volume.space))

    async def poll(self) -> None:
        """Measure the free space once and act on it. Raises Unavailable or OSError."""
        instance = self._instance
        before = self._instance.volume.space
        instance.volume.read_only = instance.server.postmaster() is None and await self._disk(
            self._reserve.is_read_only
        )
        now = await self._disk(self._measure, before)
        if not instance.is_holder and rules.is_running_out(before, now):
            await self._make_space_for_replay(now, is_filling=now.used_bytes > before.used_bytes)
            now = await self._disk(self._measure, before)
        preallocated = 0
        if instance.is_holder and now.writes_stopped and not before.writes_stopped:
            # Space that XFS has only set aside must not stop writes. The guard inside PostgreSQL reclaims it.
            preallocated = await self._disk(self._reserve.preallocated_bytes)
            reclaimed = await self._disk(self._measure, before, preallocated)
            now = now if reclaimed.writes_stopped else reclaimed

        # Release the ballast in an emergency, and restore the reserves once there is space.
        ended = instance.server.postmaster() is None and any(
            boottime() - end < ENDED_WITHIN for end, _ in instance.postgres.crashes
        )
        released_for = (boottime() - self._released_for_load_at) / SECOND
        is_under_load = not instance.is_holder and rules.load_may_continue(now, released_for)
        if rules.should_release_ballast(now, ended=ended, leads=instance.is_holder):
            await self._release_ballast(now)
            now = rules.update_space(now, *await self._disk(self._reserve.measure))
        elif rules.should_recreate_ballast(now) and not is_under_load and not preallocated:
            with contextlib.suppress(OSError):
                await self._disk(self._reserve.make, now.desired_ballast, timeout=120.0)
            now = rules.update_space(now, *await self._disk(self._reserve.measure))
        if now.state == "ok" and before.state != "ok":
            self._has_agent_reserve = False
        if now.state == "ok" and not self._has_agent_reserve:
            await self._disk(self._reserve.allocate_agent_reserve)
            self._has_agent_reserve = True
        instance.volume.space = now
        self._stopped_since = (self._stopped_since or boottime()) if now.writes_stopped else 0

        # Limit what fills the volume.
        if rules.should_stop_autovacuum(now):
            self._stop_autovacuum()
        is_filling = now.used_bytes > before.used_bytes and rules.should_remove_wal_early(now)
        if is_filling and instance.server_role == "standby" and (not self._restartpoint or self._restartpoint.done()):
            self._restartpoint = asyncio.create_task(self._force_restartpoint())

        await self._report(before, now)
        if now.writes_stopped and instance.is_holder and instance.server_role == "primary":
            await self._hand_over()

    async def _force_restartpoint(self) -> None:
        """Run a restartpoint at full speed. PostgreSQL spreads it out, and removes old WAL only at its end."""
        try:
            await self._instance.server.quorum.checkpoint()
        except (MatriarchError, OSError) as e:
            log.info("cannot force a restartpoint: %s", e)
        await asyncio.sleep(RESTARTPOINT_PAUSE)

    async def _make_space_for_replay(self, space: Space, *, is_filling: bool) -> None:
        """Free what a standby can. The ballast comes first, because the file system may take long to respond."""
        if space.ballast_bytes and await self._is_primary_nearly_full(ask_at_once=is_filling):
            await self._release_ballast(space)
            self._released_for_load_at = boottime()
        # A full standby stops streaming, so it would never make the write that frees this space.
        await self._disk(self._reserve.reclaim_preallocation)

    async def _release_ballast(self, space: Space) -> None:
        await self._disk(self._reserve.release)
        log.warning("the volume is full: released its ballast of %d MiB", space.ballast_bytes >> 20)

    async def _is_primary_nearly_full(self, *, ask_at_once: bool) -> bool:
        """Return whether the primary has stopped writes or will soon."""
        instance = self._instance
        holder = instance.lease.holder if instance.lease is not None else None
        is_due = ask_at_once or boottime() - self._asked_primary_at >= PRIMARY_POLL_INTERVAL
        if holder is None or not is_due:
            return False
        primary = await self._space_of(holder.instance)
        self._asked_primary_at = boottime()
        return primary is not None and rules.standby_needs_ballast(primary)

    def _stop_autovacuum(self) -> None:
        """End the running workers. They run no statements, so the guard inside PostgreSQL does not see them."""
        for pid in self._instance.server.handle.children(processes.is_autovacuum_worker):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)

    def _measure(self, before: Space, reclaimable_bytes: int = 0) -> Space:
        config = self._instance.config
        claim = config.volume_bytes.get(self._instance.env.instance, 0) if config is not None else 0
        total, free, ballast = self._reserve.measure()
        now = rules.update_space(before, total, free + reclaimable_bytes, ballast)
        if claim and self._reserve.meter.is_directory(now.total_bytes, claim):
            return replace(now, claim_bytes=claim, directory_bytes=self._reserve.meter.directory_bytes())
        return replace(now, claim_bytes=0, directory_bytes=None)

    async def _disk(self, call: Callable[..., T], *args: Any, timeout: float = DISK_TIMEOUT) -> T:
        """Run `call` in its own thread, so that a hung disk blocks no shared one. Raises Unavailable while it hangs."""
        if self._last_disk_call is not None and not self._last_disk_call.done():
            raise Unavailable("the volume is not responding")
        self._last_disk_call = asyncio.get_running_loop().run_in_executor(self._thread, partial(call, *args))
        await asyncio.wait({self._last_disk_call}, timeout=timeout)
        if not self._last_disk_call.done():
            raise Unavailable(f"the volume did not respond within {timeout:g} s")
        result: T = self._last_disk_call.result()
        return result

    async def _report(self, before: Space, now: Space) -> None:
        instance = self._instance
        advice = rules.advice(now, leads=instance.is_holder)
        if advice:
            instance.report.warnings["volume"] = advice
        else:
            instance.report.warnings.pop("volume", None)
        if now.writes_stopped == before.writes_stopped and now.state == before.state:
            return
        instance.wake_loop()  # the main loop applies the resulting settings
        log.warning("disk space: %s", advice or "the volume has enough free space again")
        name = instance.env.instance
        # If the ballast was released in this poll, the volume no longer looks full, but writes are still stopped.
        if (now.state == "full" and before.state != "full") or (now.writes_stopped and not before.writes_stopped):
            await self._events.warn("VolumeFull", f"{name}: {advice}")
        elif before.writes_stopped and not now.writes_stopped:
            await self._events.info("VolumeHasRoom", f"The volume of {name} has enough free space again.")

    async def _hand_over(self) -> None:
        """Switch over to a voter with enough free space. If there is none, writes stay stopped here."""
        instance = self._instance
        lease = instance.lease
        if lease is None or lease.mode == "alone" or instance.gate.state != "open" or instance.busy:
            return
        if (
            instance.primary.switchover.get("state") == "running"
            or boottime() - self._handed_over_at < HAND_OVER_INTERVAL
        ):
            return
        spaces = await asyncio.gather(*(self._space_of(v.instance) for v in lease.voters))
        to = rules.successor(dict(zip((v.instance for v in lease.voters), spaces, strict=True)))
        if to is None or await self._recovers_by_itself() or await self._recovers_after_checkpoint():
            return
        self._handed_over_at = boottime()
        try:
            target = await demotion.check_switchover_target(instance, to)
            message = (
                f"{instance.env.instance}: the volume is full; switching over to {to}, which has enough free space."
            )
            log.warning("%s", message)
            await self._events.warn("VolumeFull", message)
            await demotion.switchover(instance, target, writes_stopped=True)
        except MatriarchError as e:
            log.warning("switchover to %s failed: %s", to, e)

    async def _recovers_by_itself(self) -> bool:
        """Return whether space will free itself when the temporary files of queries are deleted.

        The files are measured first, so that any deleted between the two measurements count as free space in the
        second.
        """
        temporary = await self._disk(_temporary_file_bytes, self._instance.server.paths.pgdata)
        now = rules.update_space(self._instance.volume.space, *await self._disk(self._reserve.measure))
        return rules.recovers_by_itself(now, temporary, (boottime() - self._stopped_since) / SECOND)

    async def _recovers_after_checkpoint(self) -> bool:
        """Free old WAL and preallocated space, and return whether writes can resume.

        After a bulk load, these alone can make the volume look fuller than an equal replica's. XFS keeps the
        preallocation of a file that is not synced. A switchover would begin with the same checkpoint.
        """
        try:
            await self._instance.server.quorum.checkpoint(timeout=demotion.CHECKPOINT_WAIT)
            await self._disk(self._reserve.reclaim_preallocation)
            now = rules.update_space(self._instance.volume.space, *await self._disk(self._reserve.measure))
        except MatriarchError as e:
            log.info("cannot free space before the switchover: %s", e)
            return False
        return not now.writes_stopped

    async def _space_of(self, other: str) -> Space | None:
        try:
            disk = (await self._instance.peers.get(other, "/v1/status", timeout=2.0)).get("disk") or {}
            stopped = bool(disk.get("writes_stopped"))
            ballast = int(disk.get("ballast_bytes", 0))
            return Space(int(disk["total_bytes"]), int(disk["free_bytes"]), ballast, writes_stopped=stopped)
        except (Unavailable, Refused, KeyError, ValueError):
            return None


async def suspend_streaming(instance: Instance) -> float:
    """Stop streaming on a full volume. The standby keeps running and can vote, and resumes when there is free space."""
    if instance.standby.following is not None:
        async with instance.control:
            await instance.server.following.cut_stream()
            instance.standby.following = None
        log.warning("the volume is full: stopped receiving WAL")
    instance.report.state = "waiting"
    instance.report.reason = rules.advice(instance.volume.space, leads=False)
    return 1.0


def _temporary_file_bytes(pgdata: Path) -> int:
    """Return the total size in bytes of the temporary files of queries, such as large sorts."""
    total = 0
    # Unlike pathlib, os.walk skips directories that vanish.
    for folder, _, names in os.walk(pgdata / "base" / "pgsql_tmp"):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += Path(folder, name).stat().st_size
    return total
