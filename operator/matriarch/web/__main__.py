"""The entry point of the REST API: `python -m matriarch.web`.

The server starts as soon as it has a certificate. After SIGTERM it keeps serving for a few seconds, until the Service
no longer routes to this Pod, and then finishes the requests in flight.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
from pathlib import Path

from aiohttp import web

from matriarch.common.errors import MatriarchError
from matriarch.common.logs import configure_logging
from matriarch.kube.client import Kube
from matriarch.kube.config import connection
from matriarch.web.api import application
from matriarch.web.certificate import Tls, generated_certificate, mounted_certificate, reload_forever
from matriarch.web.kubernetes.backend import MANAGER, Kubernetes

PORT = 8443
LINGER = 3.0  # seconds for the nodes to learn that this Pod is terminating
SHUTDOWN_TIMEOUT = 25.0  # seconds for the requests in flight, within the Pod's grace period

log = logging.getLogger(__name__)


async def run(stop: asyncio.Event, *, name: str, folder: Path | None, port: int) -> None:
    """Serve until `stop` is set. `name` is the Service's name, and `folder` holds a user-supplied certificate."""
    where = connection()
    kube = Kube(where, manager=MANAGER)
    tls = Tls()
    ready = asyncio.Event()
    app = application(Kubernetes(where).backend_for)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=SHUTDOWN_TIMEOUT)
    source = mounted_certificate(folder) if folder is not None else generated_certificate(kube, name)
    following = asyncio.create_task(reload_forever(tls, source, ready), name="certificate")
    stopping = asyncio.create_task(stop.wait(), name="stopping")
    try:
        first = asyncio.create_task(ready.wait(), name="first certificate")
        await asyncio.wait({first, stopping, following}, return_when=asyncio.FIRST_COMPLETED)
        first.cancel()
        if ready.is_set():
            await runner.setup()
            await web.TCPSite(runner, None, port, ssl_context=tls.context).start()
            log.info("serving on port %s", port)
            await asyncio.wait({stopping, following}, return_when=asyncio.FIRST_COMPLETED)
        if following.done():
            following.result()
        if ready.is_set():
            await asyncio.sleep(LINGER)
    finally:
        await runner.cleanup()
        stopping.cancel()
        following.cancel()
        await kube.close()


async def _main() -> None:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    folder = os.environ.get("MATRIARCH_WEB_TLS")
    await run(
        stop,
        name=os.environ.get("MATRIARCH_WEB_NAME", "matriarch-web"),
        folder=Path(folder) if folder else None,
        port=int(os.environ.get("MATRIARCH_LISTEN", PORT)),
    )


def main() -> int:
    """Run the server. Return 0 after SIGTERM, or 1 if it cannot serve."""
    configure_logging()
    try:
        asyncio.run(_main())
    except MatriarchError as error:
        log.error("%s", error)
        return 1
    except Exception:  # a bug: log the traceback and let the kubelet restart the container
        log.exception("the REST API is exiting after an unexpected error")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
