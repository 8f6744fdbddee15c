"""The controller process: `python -m matriarch.controller.main`.

Starts health and leader election at once and everything that acts only once it is the active one. Kopf is embedded: it
lists and watches, no more. SIGTERM ends the watches and the workers, lets go of the Lease, and leaves.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress

import matriarch.controller.backup.reconcile
import matriarch.controller.cluster.election_trigger
import matriarch.controller.cluster.reconcile
import matriarch.controller.restore.reconcile
import matriarch.controller.schedule.reconcile  # noqa: F401 - these register the reconcilers
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.logs import configure_logging
from matriarch.controller import settings as operator_settings
from matriarch.controller.agent_client import AgentClient
from matriarch.controller.env import MANAGER, Env
from matriarch.controller.event_handlers import EventHandlers, LeaseWatchState
from matriarch.controller.health import Health
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.reconcile import RECONCILERS, resync, work
from matriarch.controller.settings import Settings
from matriarch.controller.watching import watch
from matriarch.kube.client import Kube
from matriarch.kube.events import Recorder
from matriarch.kube.kinds import KINDS
from matriarch.kube.lease import Leadership

LOCK = "matriarch-controller"
LOCK_SECONDS = 12.0  # how long a controller that died is waited for; one that hangs starts again after two thirds
_LABELS = {"app.kubernetes.io/name": "matriarch", "app.kubernetes.io/managed-by": "matriarch"}

log = logging.getLogger(__name__)


def start_again() -> None:
    """Replace this process by a fresh one at once: nothing of the old one acts any more.

    Exiting would do, too, but the kubelet lets a container wait up to five minutes before it starts again, and an API
    server that was away for a moment must not cost that.
    """
    os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - our own command line


async def run(
    env: Env,
    stop: asyncio.Event,
    *,
    health: Health | None = None,
    give_up: Callable[[], None] = start_again,
) -> None:
    """Be a controller until `stop` is set; returns after a clean hand-over.

    Raises whatever ended a part that must not end: the process is to be restarted.
    """
    health = health or Health(env.queue)
    leadership = Leadership(
        env.kube,
        env.settings.lock_namespace,
        LOCK,
        env.settings.pod_name,
        duration=LOCK_SECONDS,
        labels=_LABELS,
        give_up=give_up,
    )
    health.trouble = lambda: leadership.trouble
    acting = asyncio.create_task(_act(env, leadership, stop, health), name="acting")
    stopping = asyncio.create_task(stop.wait(), name="stopping")
    try:
        await asyncio.wait({stopping, acting}, return_when=asyncio.FIRST_COMPLETED)
        if not health.active:
            acting.cancel()  # it stood by; one that acts ends by `stop`
        with suppress(asyncio.CancelledError):
            await acting
    finally:
        stopping.cancel()
        acting.cancel()


async def _act(env: Env, leadership: Leadership, stop: asyncio.Event, health: Health) -> None:
    async with leadership.held():
        loop = asyncio.get_running_loop()
        roots = [k for k in RECONCILERS if k in KINDS]

        def put(key: Key, seconds: float) -> None:
            loop.call_soon_threadsafe(env.queue.add_after, key, seconds)

        feed = EventHandlers(put, roots, (env.settings.lock_namespace, LOCK))
        health.echo, health.active_since, health.active = _echo(leadership, feed.watched), time.time(), True
        stopping = asyncio.create_task(stop.wait(), name="stopping")
        watching = asyncio.create_task(watch(feed, env), name="watching")
        working = [
            asyncio.create_task(work(env), name="working"),
            asyncio.create_task(resync(env), name="resync"),
        ]
        try:
            done, _ = await asyncio.wait({stopping, watching, *working}, return_when=asyncio.FIRST_COMPLETED)
            for part in done - {stopping}:
                part.result()
                raise RuntimeError(f"{part.get_name()} ended by itself")
        finally:
            health.active = False
            stopping.cancel()
            watching.cancel()
            for part in working:
                part.cancel()  # all of them before the Lease is let go: nothing acts any more by then
            await asyncio.gather(*working, watching, return_exceptions=True)


def _echo(leadership: Leadership, watched: LeaseWatchState) -> Callable[[], float]:
    def seconds() -> float:
        """For how long the newest renewal that we wrote has not come back."""
        if watched.own_renewal >= leadership.written:
            return 0.0
        return time.monotonic() - watched.seen_at

    return seconds


async def _main(settings: Settings) -> None:
    # Webhooks have up to 30 s, and only then the server says that one is away.
    kube = Kube.connect(manager=MANAGER, timeout=15.0, writes=32.0)
    if kube.impersonates:  # Kopf logs in separately for its watches, and would ignore it
        raise Refused("The controller does not support impersonation: use a kubeconfig without `as`.")
    queue, agents, stop = WorkQueue(), AgentClient(), asyncio.Event()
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
    """Exit code 0 after SIGTERM, 1 when something that is needed is missing or a part ended that must not."""
    configure_logging()
    try:
        asyncio.run(_main(operator_settings.from_environment()))
    except MatriarchError as e:
        log.error("%s", e)
        return 1
    except Exception:
        log.exception("the controller ends")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
