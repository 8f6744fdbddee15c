"""Start the monitor: its two ports, the sampling, and the copying of other instances' history."""

from __future__ import annotations

import argparse
import asyncio
import logging
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from matriarch.common.errors import MatriarchError
from matriarch.common.heap import release_free_memory, share_one_heap
from matriarch.common.logs import configure_logging
from matriarch.insights.history import HistoryStore
from matriarch.monitor.analysis import SUBJECTS, run_analysis
from matriarch.monitor.engine import Engine, open_engine
from matriarch.monitor.http import HttpServer
from matriarch.monitor.peers import PeerHistory
from matriarch.monitor.routes import Routes
from matriarch.monitor.settings import Settings
from matriarch.monitor.tls import Certificates
from matriarch.postgres.monitoring import CONFIG_FILE

log = logging.getLogger("matriarch.monitor")

# In seconds.
SAMPLE_INTERVAL = 10.0
PEER_INTERVAL = 10.0
FORECAST_INTERVAL = 30.0  # only checks whether they are due
FILE_INTERVAL = 2.0
TRIM_INTERVAL = 4.0
STEP_TIMEOUT = 120.0


async def serve(settings: Settings, engine: Engine) -> None:
    """Run until the process is killed, which is safe at any point. Raises OSError if the plain port is in use."""
    share_one_heap()
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(2))
    config = settings.config
    history = HistoryStore(settings.history_path)
    certificates = Certificates(Path(config.tls_directory))
    routes = Routes(settings, engine, history, certificates)
    plain = HttpServer(routes.plain)
    protected = HttpServer(routes.protected)

    async def reload_settings() -> None:
        settings.reload()

    async def serve_tls() -> None:
        certificates.reload()
        await protected.listen(config.address, config.queries_port, certificates.server)

    await plain.listen(config.address, config.metrics_port)
    log.info("serving metrics and insights on port %d", config.metrics_port)
    loops = [
        repeat("sample the database", engine.source.sample, SAMPLE_INTERVAL),
        repeat("make the forecasts", routes.forecasts.renew, FORECAST_INTERVAL),
        repeat("release memory", release_free_memory, TRIM_INTERVAL),
    ]
    if settings.sqlite is None:
        loops += [
            repeat("read the configuration", reload_settings, FILE_INTERVAL),
            repeat(f"serve TLS on port {config.queries_port}", serve_tls, FILE_INTERVAL),
            repeat("copy the peers' history", PeerHistory(settings, certificates, history).copy, PEER_INTERVAL),
        ]
    await asyncio.gather(*loops)


async def repeat(action: str, step: Callable[[], Awaitable[None]], interval: float) -> None:
    """Run `step` now and at every multiple of `interval`. A failure is logged when it differs from the last one."""
    last_failure = None
    while True:
        try:
            await asyncio.wait_for(step(), STEP_TIMEOUT)
            last_failure = None
        except Exception as error:
            if str(error) != last_failure:
                is_expected = isinstance(error, MatriarchError | OSError | ValueError)
                log.warning("cannot %s: %s", action, error, exc_info=not is_expected)
            last_failure = str(error)
        await asyncio.sleep(interval - (time.time() - interval / 2) % interval)  # mid-way, clear of the buckets' edges


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m matriarch.monitor", description="Export the metrics and insights of one database instance."
    )
    parser.add_argument("config", nargs="?", type=Path, help=f"the configuration file (default: {CONFIG_FILE})")
    parser.add_argument("--sqlite", type=Path, metavar="FILE", help="monitor this SQLite database")
    parser.add_argument("--analyze", choices=SUBJECTS, help="print one analysis as JSON and exit")
    arguments = parser.parse_args()
    configure_logging(stream=sys.stderr)
    try:
        settings = Settings(arguments.config, arguments.sqlite)
        if arguments.analyze is None:
            asyncio.run(serve(settings, open_engine(settings)))
    except (OSError, ValueError) as error:
        log.error("the monitor cannot start: %s", error)
        sys.exit(1)
    run_analysis(settings, arguments.analyze)
