"""The process of a SearchIndex's Pod: `python -m matriarch.search FOLDER ADDRESS PORT`. It serves `/status`."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path

import msgspec
from aiohttp import web

from matriarch.common.logs import configure_logging
from matriarch.search.config import Config
from matriarch.search.worker import Worker


async def serve(worker: Worker, address: str, port: int) -> None:
    async def status(_: web.Request) -> web.Response:
        return web.json_response(msgspec.to_builtins(worker.report))

    application = web.Application()
    application.router.add_get("/status", status)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, address, port).start()

    # With MATRIARCH_DELETE_INDEX set, the worker deletes the index instead of keeping it up to date.
    running = asyncio.create_task(worker.run(delete=bool(os.environ.get("MATRIARCH_DELETE_INDEX"))))
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)
    with suppress(asyncio.CancelledError):
        await running
    await runner.cleanup()


def main() -> None:
    configure_logging()
    folder, address, port = sys.argv[1:]
    config = msgspec.json.decode(Path(folder, "postgres", "config.json").read_text(), type=Config)
    asyncio.run(serve(Worker(config, Path(folder)), address, int(port)))


if __name__ == "__main__":
    main()
