"""The controller of `many_clusters.py`: its own process, started as the image starts it, and observed from outside."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import aiohttp
from prometheus_client.parser import text_string_to_metric_families

from dev.host import DevError

PORT = 8080  # of the probes and metrics; the controller has no setting for it
SCRAPE_INTERVAL = 30.0  # seconds
NAMESPACE = "default"
IMAGE = "localhost/matriarch/postgres:benchmark"


def cpu_seconds(pid: int) -> float:
    """Return the user and system time of all threads of a process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True, slots=True)
class Controller:
    pid: int

    def memory_mib(self, field: str) -> int:
        """Return `VmRSS` or its peak, `VmHWM`."""
        lines = Path(f"/proc/{self.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) >> 10 for line in lines if line.startswith(f"{field}:"))

    async def metrics(self) -> dict[str, float]:
        """Scrape all metrics. Return the controller's own, by name and label values, such as `events_total Pod`."""
        timeout = aiohttp.ClientTimeout(total=60)
        async with aiohttp.request("GET", f"http://127.0.0.1:{PORT}/metrics", timeout=timeout) as response:
            lines = (await response.text()).splitlines()
        prefix = "matriarch_controller_"
        unprefixed = "\n".join(line.removeprefix(prefix) for line in lines if line.startswith(prefix))
        samples = (sample for family in text_string_to_metric_families(unprefixed) for sample in family.samples)
        return {" ".join((sample.name, *sample.labels.values())): sample.value for sample in samples}


@asynccontextmanager
async def running_controller(source: Path, kubeconfig: Path, log: Path) -> AsyncIterator[Controller]:
    """Run the controller from the folder `source`, wait until it leads, and scrape it as Prometheus would."""
    try:
        socket.create_server(("", PORT)).close()
    except OSError as error:
        raise DevError(f"The controller needs port {PORT}: {error}. Stop the program that listens there.") from error
    variables = {
        "PYTHONPATH": str(source),
        "KUBECONFIG": str(kubeconfig),
        "MATRIARCH_NAMESPACE": NAMESPACE,
        "MATRIARCH_POD_NAME": "benchmark",
        "MATRIARCH_POSTGRES_IMAGES": json.dumps({"17": IMAGE}),
    }
    with log.open("ab") as output:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "matriarch.controller.main", env=variables, stdout=output, stderr=output
        )
    controller = Controller(process.pid)
    scraping = asyncio.create_task(_scrape(controller))
    try:
        async with asyncio.timeout(120):
            while not await _is_active(controller):
                if process.returncode is not None:
                    raise DevError(f"The controller exited. Its log ends with:\n{log.read_text()[-2000:]}")  # noqa: ASYNC240
                await asyncio.sleep(0.2)
        yield controller
    finally:
        scraping.cancel()
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def _is_active(controller: Controller) -> bool:
    try:
        return bool((await controller.metrics())["active"])
    except aiohttp.ClientError:
        return False


async def _scrape(controller: Controller) -> None:
    while True:
        await asyncio.sleep(SCRAPE_INTERVAL)
        with suppress(aiohttp.ClientError, TimeoutError):
            await controller.metrics()
