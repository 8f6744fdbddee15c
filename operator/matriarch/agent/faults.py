"""Watch for the faults that only clients would notice: logins that keep failing, and pages with a wrong checksum.

The results are part of the agent's status, so they reach the cluster's conditions without Prometheus or the monitor.
"""

from __future__ import annotations

import asyncio
import contextlib

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.ticks import sleep_aligned
from matriarch.common.error_counters import read_error_counts
from matriarch.common.errors import Unavailable
from matriarch.decide.instance.failing_logins import HISTORY_SECONDS, Sample, failing_cause

POLL_INTERVAL = 10.0  # seconds


class FaultMonitor:
    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._samples: list[Sample] = []

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            await sleep_aligned(POLL_INTERVAL)
            await self.poll(boottime() / SECOND)

    async def poll(self, now: float) -> None:
        await self._check_logins(now)
        await self._check_checksums()

    async def _check_logins(self, now: float) -> None:
        instance = self._instance
        counts = await asyncio.to_thread(read_error_counts, str(instance.server.paths.socket_dir))
        # A closed gate rejects clients through pg_hba.conf, which PostgreSQL counts as failed authentication.
        if counts is None or not instance.accepts_clients:
            self._samples = []
        else:
            self._samples = [sample for sample in self._samples if now - sample.at <= HISTORY_SECONDS]
            self._samples.append(Sample(now, counts.connection_failures))
        instance.report.failing_logins = failing_cause(self._samples, instance.report.failing_logins)

    async def _check_checksums(self) -> None:
        """Keep the last result while PostgreSQL is stopped or does not respond."""
        instance = self._instance
        if instance.server_role in ("primary", "standby"):
            with contextlib.suppress(Unavailable):
                instance.report.checksum_failed = await instance.server.queries.has_checksum_failures()
