"""One failover benchmark run: start the load, inject a fault at the primary, and verify all acknowledged writes."""

from __future__ import annotations

import contextlib
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from bench.availability.faults import Fault, Nodes, Victim, inject_fault
from bench.availability.placement import place_primary
from bench.common.client import INTERVAL
from bench.common.load import Load
from dev.host import DevError

if TYPE_CHECKING:
    from collections.abc import Callable

    from bench.common.contender import Contender
    from bench.common.write_gaps import Figures
    from dev.clients.product import Database

LIMIT = 120.0
"""Seconds after which a fault is undone even though writes have not resumed."""
RECOVERY_TIMEOUT = 300.0
"""Seconds allowed for automatic recovery."""
SETTLE = 3.0
"""Seconds to wait before trusting the status, which may be stale right after a fault."""
PROBE_INTERVAL = 0.2
"""Seconds between two new connections. Each costs a TLS handshake and a password hash, so more would add load."""


@dataclass(slots=True)
class Bench:
    """Runs faults against one cluster in sequence.

    `through` overrides how clients connect. They pause for `idle` seconds before each fault and resume right after it.
    `slower` divides their write rate. `recovery_timeout` is in seconds, counted from when writes resume.
    `new_connections` adds a client that connects for every write, because a server that is shutting down can serve its
    sessions and refuse new ones.
    """

    cluster: Contender
    nodes: Nodes | None
    logs: Path
    quiet: bool = False
    through: Callable[[], Database] | None = None
    idle: float = 0.0
    new_connections: bool = False
    slower: int = 1
    recovery_timeout: float = RECOVERY_TIMEOUT
    results: dict[str, list[Figures]] = field(default_factory=dict)
    healed: bool = True
    read: bool = True
    timed_out: bool = False

    def run(self, fault: Fault, *, place: str | None = None) -> Figures:
        """Inject one fault into the primary, after moving it to the node `place` if that is given.

        Sets `healed` to whether the cluster recovered automatically, and `read` to whether it could be checked for lost
        writes. `timed_out` means that the fault was undone before writes resumed.
        """
        self.prepare(place)
        primary = self.cluster.primary
        victim = Victim(self.cluster, primary, self.nodes, self.through)
        location = "the clients' pooler" if fault.needs_pooler else f"{primary} on {victim.node}"
        log = self.logs / f"{fault.name}-{len(self.results.get(fault.name, []))}.log"
        database = (self.through or self.cluster.database)()
        with Load(database, log, interval=INTERVAL * self.slower) as load, contextlib.ExitStack() as stack:
            load.flowing(more=400 // self.slower)
            probe = None
            if self.new_connections:
                probe = Load(database, log.with_suffix(".new.log"), clients=1, interval=PROBE_INTERVAL, reconnect=True)
                stack.enter_context(probe).flowing(more=2)
            if self.idle:
                load.pause()
                time.sleep(self.idle)
            with inject_fault(fault, victim) as fault_at:
                if self.idle:
                    load.resume()
                    fault_at = time.monotonic_ns()  # noqa: PLW2901 - no client was waiting until now
                self.timed_out = not self._wait_for_writes(load, LIMIT)
            self.healed = self._wait_for_writes(load, LIMIT) and self._wait_for_recovery(fault.settle)
            if probe is not None:
                # After a late shutdown, the cluster can report ready before the clients have reconnected.
                self.healed = (
                    self.healed and self._wait_for_writes(probe, LIMIT, writes=2) and self._wait_for_writes(load, LIMIT)
                )
                probe.stop()
            load.stop()
            metrics = self._collect_metrics(load, fault_at)
            if probe is not None:
                probed = self._collect_metrics(probe, fault_at) if self.read else probe.times(fault_at)
                metrics = metrics.with_new_connections(probed)
        self.results.setdefault(fault.name, []).append(metrics)
        self.log(f"{fault.name} at {location}: {_describe(metrics)}")
        return metrics

    def prepare(self, place: str | None) -> None:
        """Wait until the cluster is ready, and move the primary to node `place` if given. Raises DevError."""
        self.cluster.wait_ready(timeout=self.recovery_timeout)
        if place:
            place_primary(self.cluster, place)

    def _wait_for_writes(self, load: Load, timeout: float, *, writes: int = 200) -> bool:
        try:
            load.flowing(more=writes // self.slower, timeout=timeout)
        except DevError as e:
            self.log(f"writes did not resume within {timeout:.0f} s: {e}")
            return False
        return True

    def _collect_metrics(self, load: Load, fault_at: int) -> Figures:
        self.read = True
        try:
            return load.figures(fault_at, rested=bool(self.idle))
        except DevError as e:
            self.log(str(e))  # the cluster may report ready, but the writes cannot be verified
            self.read = self.healed = False
            return load.times(fault_at, rested=bool(self.idle))

    def _wait_for_recovery(self, settle: float) -> bool:
        time.sleep(max(SETTLE, settle))
        try:
            self.cluster.wait_ready(timeout=self.recovery_timeout)
        except DevError as e:
            self.log(f"the cluster did not recover: {e}")
            return False
        return True

    def log(self, text: str) -> None:
        if not self.quiet:
            print(text, file=sys.stderr, flush=True)


def _describe(metrics: Figures) -> str:
    gap = f"{metrics.gap.seconds:.2f} s without a write"
    if metrics.gap.open_end:
        gap += ", and writes never resumed"
    if metrics.new_connection_gap is not None:
        gap += f", {metrics.new_connection_gap:.2f} s without a new connection"
    counts = f"{metrics.acknowledged:,} acknowledged, {metrics.unknown} unknown, {len(metrics.lost)} lost"
    return (
        f"{gap} (slowest client {metrics.slowest_client:.2f} s; before the fault {metrics.gap_before:.2f} s); {counts}"
    )
