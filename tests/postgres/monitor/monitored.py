"""Run the real monitor process and talk to it."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import ssl
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import aiohttp
import msgspec
from prometheus_client.parser import text_string_to_metric_families

import matriarch
from matriarch.postgres.monitoring import MonitorConfig
from tests.postgres.pgbox import eventually


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


class Scrape:
    def __init__(self, text: str) -> None:
        self.text = text
        self.samples = [sample for family in text_string_to_metric_families(text) for sample in family.samples]

    def values(self, name: str, /, **labels: str) -> list[float]:
        """The parser appends `_total` to the name of a counter that lacks it."""
        if f"\n{name} " not in self.text and f"\n{name}{{" not in self.text:
            return []
        return [
            s.value for s in self.samples if s.name in (name, f"{name}_total") and labels.items() <= s.labels.items()
        ]

    def value(self, name: str, /, **labels: str) -> float:
        (value,) = self.values(name, **labels)
        return value


class Monitor:
    def __init__(self, folder: Path, config: MonitorConfig, *arguments: str) -> None:
        self.config = config
        self.file = folder / "monitor.json"
        self.log = folder / "monitor.log"
        self.configure()
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "matriarch.monitor", self.file, *arguments],
                stderr=log,
                env={**os.environ, "PYTHONPATH": str(Path(matriarch.__path__[0]).parent)},
            )

    def configure(self, **changes) -> None:
        self.config = replace(self.config, **changes)
        self.file.with_suffix(".new").write_text(json.dumps(msgspec.to_builtins(self.config)))
        self.file.with_suffix(".new").rename(self.file)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        print(self.log.read_text())

    def logged(self) -> list[dict]:
        return [json.loads(line) for line in self.log.read_text().splitlines()]

    async def get(self, path: str, *, tls: ssl.SSLContext | None = None, headers=None) -> tuple[int, object]:
        config = self.config
        base = (
            f"https://{config.address}:{config.queries_port}"
            if tls
            else f"http://{config.address}:{config.metrics_port}"
        )
        options = {"ssl": tls, "server_hostname": config.instance} if tls else {}
        deadline = time.monotonic() + 30
        while True:
            try:
                async with (
                    aiohttp.ClientSession() as client,
                    client.get(base + path, headers=headers, **options) as reply,
                ):
                    return reply.status, await (reply.json() if "json" in reply.content_type else reply.text())
            except aiohttp.ClientConnectorError:
                assert self.process.poll() is None
                assert time.monotonic() < deadline
                await asyncio.sleep(0.1)

    async def scrape(self, until=lambda scrape: True) -> Scrape:
        """Return the first scrape that meets the condition."""
        latest = None

        async def is_met() -> bool:
            nonlocal latest
            await asyncio.sleep(0.2)
            status, text = await self.get("/metrics")
            assert status == 200, text
            latest = Scrape(text)
            return bool(until(latest))

        await eventually(is_met, "the expected metrics")
        return latest
