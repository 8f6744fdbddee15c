"""The entry point of the controller: `python -m matriarch.controller.main`.

The health server and leader election start immediately. The watches and workers start only when this replica becomes
the leader. Kopf is embedded, and only lists and watches. On SIGTERM the process stops the workers, releases the Lease,
and exits once the watches have ended.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import resource
import signal
import sys
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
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
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.heap import share_one_heap, shrink_tls_buffers
from matriarch.common.logs import configure_logging
from matriarch.controller import settings as operator_settings
from matriarch.controller.agent_client import AgentClient
from matriarch.controller.env import MANAGER, Env
from matriarch.controller.event_handlers import EventHandlers, LeaseWatchState
from matriarch.controller.health import Health
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.reconcile import RECONCILERS, resync, run_health_checks, work
from matriarch.controller.settings import Settings
from matriarch.controller.watching import watch
from matriarch.controller.zones import follow_zones
from matriarch.kube.client import Kube
from matriarch.kube.events import Recorder
from matriarch.kube.kinds import KINDS
from matriarch.kube.lease import LOCK, WATCHES_LABEL, Leadership

_LABELS = {"app.kubernetes.io/name": "matriarch", "app.kubernetes.io/managed-by": "matriarch"}

log = logging.getLogger(__name__)


def restart_process() -> None:
    """Replace this process with a fresh one, which immediately stops all work of the old one.

    Exiting would also stop it, but the kubelet's back-off can delay a container restart by up to five minutes. A brief
    outage of the API server must not cost that much.
    """
    os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - our own command line


async def run(
    env: Env,
    stop: asyncio.Event,
    *,
    health: Health | None = None,
    give_up: Callable[[], None] = restart_process,
) -> None:
    """Run the controller until `stop` is set, and return after releasing the leadership.

    If a background task fails, its exception is raised and the process must be restarted.
    """
    health = health or Health(env.queue)
    leadership = Leadership(
        env.kube,
        env.settings.lock_namespace,
        LOCK,
        env.settings.pod_name,
        labels={**_LABELS, WATCHES_LABEL: env.settings.watch_namespace},
        give_up=give_up,
    )
    health.lease_error = lambda: leadership.last_error
    acting = asyncio.create_task(_run_as_leader(env, leadership, stop, health), name="acting")
    stopping = asyncio.create_task(stop.wait(), name="stopping")
    try:
        await asyncio.wait({stopping, acting}, return_when=asyncio.FIRST_COMPLETED)
        if not health.active:
            acting.cancel()  # only a standby needs this; the leader exits on `stop`
        with suppress(asyncio.CancelledError):
            await acting
    finally:
        stopping.cancel()
        acting.cancel()


async def _run_as_leader(env: Env, leadership: Leadership, stop: asyncio.Event, health: Health) -> None:
    async with AsyncExitStack() as after_release, leadership.held():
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


async def _main(settings: Settings) -> None:
    # The API server waits up to 30 s for a webhook before it reports the webhook as unavailable.
    kube = Kube.connect(manager=MANAGER, writes=32.0)
    if kube.impersonates:  # Kopf logs in separately for its watches, and would ignore it
        raise Refused("The controller does not support impersonation: use a kubeconfig without `as`.")
    queue = WorkQueue()
    agents = AgentClient()
    stop = asyncio.Event()
    env = Env(kube, agents, Recorder(kube, MANAGER), queue, settings)
    health = Health(queue)
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    await health.serve(settings.probe_port)
    try:
        await run(env, stop, health=health)
    finally:
        await health.close()
        await agents.close()
        await kube.close()


def main() -> int:
    """Run the controller. Return 0 after SIGTERM, or 1 if a prerequisite is missing or a background task fails."""
    share_one_heap()
    shrink_tls_buffers()
    configure_logging()
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))  # health checks keep a socket per instance
    # A full collection stops every reconcile. Exempt the modules, and let parsed responses die before they are scanned.
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000, 5, 10)
    try:
        asyncio.run(_main(operator_settings.from_environment()))
    except MatriarchError as e:
        log.error("%s", e)
        return 1
    except Exception:
        log.exception("the controller is exiting after an unexpected error")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
