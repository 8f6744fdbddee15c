"""The entry point of the controller: `python -m matriarch.controller.main`.

The health server and leader election start immediately. The watches and workers (`controller/leader.py`) are imported
and started only when this replica becomes the leader. On SIGTERM the process stops the workers, releases the Lease, and
exits once the watches have ended.
"""

from __future__ import annotations

import asyncio
import gc
import importlib
import logging
import os
import resource
import signal
import sys
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress

from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.heap import share_one_heap, shrink_tls_buffers
from matriarch.common.logs import configure_logging
from matriarch.controller import settings as operator_settings
from matriarch.controller.health import Health
from matriarch.controller.queue import WorkQueue
from matriarch.controller.settings import MANAGER, Settings
from matriarch.kube.client import Kube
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
    kube: Kube,
    settings: Settings,
    stop: asyncio.Event,
    *,
    health: Health,
    give_up: Callable[[], None] = restart_process,
) -> None:
    """Run the controller until `stop` is set, and return after releasing the leadership.

    If a background task fails, its exception is raised and the process must be restarted.
    """
    leadership = Leadership(
        kube,
        settings.lock_namespace,
        LOCK,
        settings.pod_name,
        labels={**_LABELS, WATCHES_LABEL: settings.watch_namespace},
        give_up=give_up,
    )
    health.lease_error = lambda: leadership.last_error
    acting = asyncio.create_task(_run_as_leader(kube, settings, leadership, stop, health), name="acting")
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


async def _run_as_leader(
    kube: Kube, settings: Settings, leadership: Leadership, stop: asyncio.Event, health: Health
) -> None:
    async with AsyncExitStack() as after_release, leadership.held():
        await asyncio.to_thread(_import_leader)  # Probes and Lease renewals continue meanwhile.
        from matriarch.controller.leader import lead

        await lead(kube, settings, leadership, stop, health, after_release)


def _import_leader() -> None:
    """Import Kopf and the reconcilers. That takes a second or two, and more than doubles a standby's memory."""
    importlib.import_module("matriarch.controller.leader")
    # A full collection stops every reconcile, so exempt the modules from it.
    gc.collect()
    gc.freeze()


async def _main(settings: Settings) -> None:
    # The API server waits up to 30 s for a webhook before it reports the webhook as unavailable.
    kube = Kube.connect(manager=MANAGER, writes=32.0)
    if kube.impersonates:  # Kopf logs in separately for its watches, and would ignore it
        raise Refused("The controller does not support impersonation: use a kubeconfig without `as`.")
    stop = asyncio.Event()
    health = Health(WorkQueue())
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    await health.serve(settings.probe_port)
    try:
        await run(kube, settings, stop, health=health)
    finally:
        await health.close()
        await kube.close()


def main() -> int:
    """Run the controller. Return 0 after SIGTERM, or 1 if a prerequisite is missing or a background task fails."""
    share_one_heap()
    shrink_tls_buffers()
    configure_logging()
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))  # health checks keep a socket per instance
    gc.set_threshold(20_000, 5, 10)  # Let parsed responses die before they are scanned.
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
