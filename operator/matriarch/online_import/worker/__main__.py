"""The process of an Import's Pod: `python -m matriarch.online_import.worker NAMESPACE NAME`."""

from __future__ import annotations

import asyncio
import signal
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from matriarch.common.logs import configure_logging
from matriarch.kube.client import Kube
from matriarch.online_import.worker.exchange import Exchange
from matriarch.online_import.worker.loop import Worker


async def serve(namespace: str, name: str, folder: Path) -> None:
    kube = Kube.connect(manager="matriarch-import")
    running = asyncio.create_task(Worker(Exchange(kube, namespace, name), folder).run())
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)
    try:
        with suppress(asyncio.CancelledError):
            await running
    finally:
        await kube.close()


def main() -> None:
    configure_logging()
    namespace, name = sys.argv[1:]
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(serve(namespace, name, Path(folder)))


if __name__ == "__main__":
    main()
