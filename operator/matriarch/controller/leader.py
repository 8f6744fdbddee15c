"""The work of the controller replica that holds the Lease. Kopf is embedded, and only lists and watches."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial

import matriarch.controller.backup.reconcile
import matriarch.controller.cluster.election_trigger
import matriarch.controller.cluster.reconcile
import matriarch.controller.database.reconcile
import matriarch.controller.maintenance.reconcile
import matriarch.controller.migration.reconcile
import matriarch.controller.online_import.reconcile
import matriarch.controller.restore.reconcile
import matriarch.controller.role.reconcile
import matriarch.controller.schedule.reconcile
import matriarch.controller.search.reconcile  # noqa: F401 - these register the reconcilers
from matriarch.controller.agent_client import AgentClient
from matriarch.controller.env import Env
from matriarch.controller.event_handlers import EventHandlers, LeaseWatchState
from matriarch.controller.health import Health
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import RECONCILERS, resync, run_health_checks, work
from matriarch.controller.settings import MANAGER, Settings
from matriarch.controller.watching import watch
from matriarch.controller.zones import follow_zones
from matriarch.kube.client import Kube
from matriarch.kube.events import Recorder
from matriarch.kube.kinds import KINDS
from matriarch.kube.lease import LOCK, Leadership


async def lead(
    kube: Kube,
    settings: Settings,
    leadership: Leadership,
    stop: asyncio.Event,
    health: Health,
    after_release: AsyncExitStack,
) -> None:
    """Run the watches and the workers until `stop` is set. `after_release` closes once the Lease has been released."""
    agents = AgentClient()
    after_release.push_async_callback(agents.close)
    env = Env(kube, agents, Recorder(kube, MANAGER), health.queue, settings)
    loop = asyncio.get_running_loop()
    roots = [k for k in RECONCILERS if k in KINDS]

    def put(key: Key, seconds: float | None) -> None:
        if seconds is not None:
            loop.call_soon_threadsafe(partial(env.queue.add_after, key, seconds, urgent=True))
        else:
            loop.call_soon_threadsafe(partial(env.queue.add, key, urgent=False))

    feed = EventHandlers(put, roots, (env.settings.lock_namespace, LOCK))
    health.echo = _echo(leadership, feed.watched)
    health.active_since = time.time()
    health.active = True
    stopping = asyncio.create_task(stop.wait(), name="stopping")
    watching = asyncio.create_task(watch(feed, env), name="watching")
    # Kopf writes nothing, so the standby need not wait for it to stop.
    after_release.push_async_callback(lambda: asyncio.gather(watching, return_exceptions=True))
    working = [
        asyncio.create_task(feed.follow_owned(env.kube, env.settings.watch_namespace or None), name="following"),
        asyncio.create_task(work(env), name="working"),
        asyncio.create_task(run_health_checks(env), name="health checks"),
        asyncio.create_task(resync(env), name="resync"),
        asyncio.create_task(follow_zones(env), name="zones"),
    ]
    try:
        done, _ = await asyncio.wait({stopping, watching, *working}, return_when=asyncio.FIRST_COMPLETED)
        for part in done - {stopping}:
            part.result()
            raise RuntimeError(f"{part.get_name()} ended unexpectedly")
    finally:
        health.active = False
        stopping.cancel()
        watching.cancel()
        for part in working:
            part.cancel()  # all workers must have stopped before the Lease is released
        await asyncio.gather(*working, return_exceptions=True)


def _echo(leadership: Leadership, watched: LeaseWatchState) -> Callable[[], float]:
    def seconds() -> float:
        """Return for how long the controller's latest Lease renewal has been missing from the watch."""
        if watched.own_renewal >= leadership.renew_time:
            return 0.0
        return time.monotonic() - watched.seen_at

    return seconds
