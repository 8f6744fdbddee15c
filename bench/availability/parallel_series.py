"""Measure several clusters in parallel, because a peer's run mostly waits for its timeouts.

Per-cluster faults are staggered, and each waits for idle CPU. Otherwise the runs would slow each other down and pile
up. A node or API server fault is injected once for all clusters.
"""

from __future__ import annotations

import math
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from bench.availability.faults import FAULTS
from bench.availability.series import interleave
from dev.host import DevError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from bench.availability.faults import Direction, Nodes
    from bench.availability.series import Series

T = TypeVar("T")

BARRIER_TIMEOUT = 400.0
"""Seconds that one cluster waits for the others. It exceeds the time that a run waits for writes to resume."""
START_INTERVAL = 3.0
"""Minimum seconds between the starts of two runs, enough for the first to inject its fault."""
MIN_IDLE_CPU = 0.3
"""The fraction of CPU time that must be idle for one second before a run starts."""
SLOWER = 4
"""The factor by which clients write less often. This overstates an outage by at most their interval, 40 ms."""
RECOVERY_TIMEOUT = 120.0
"""Seconds allowed for recovery. Crashed Pods are replaced between runs, so the kubelet's back-off does not apply."""


class SharedNodes:
    """Nodes shared by `count` clusters. Each action runs once, after all clusters have requested it."""

    def __init__(self, nodes: Nodes, count: int, *, timeout: float = BARRIER_TIMEOUT) -> None:
        self._nodes = nodes
        self._barrier = threading.Barrier(count, timeout=timeout)

    def cut(self, node: str, direction: Direction = "both") -> None:
        self._inject(lambda: self._nodes.cut(node, direction))

    def heal(self, node: str) -> None:
        self._heal(lambda: self._nodes.heal(node))

    def kill_node(self, node: str) -> None:
        self._inject(lambda: self._nodes.kill_node(node))

    def start_node(self, node: str) -> None:
        self._heal(lambda: self._nodes.start_node(node))

    def stop_api(self) -> None:
        self._inject(self._nodes.stop_api)

    def start_api(self) -> None:
        self._heal(self._nodes.start_api)

    def _once(self, action: Callable[[], None]) -> None:
        if self._barrier.wait() == 0:
            try:
                action()
            except BaseException:
                self._barrier.abort()
                raise
        self._barrier.wait()  # all threads wait for the action to finish

    def _inject(self, action: Callable[[], None]) -> None:
        try:
            self._once(action)
        except threading.BrokenBarrierError as e:
            raise DevError("a parallel run failed before the shared fault was injected") from e

    def _heal(self, action: Callable[[], None]) -> None:
        try:
            self._once(action)
        except threading.BrokenBarrierError:
            action()  # undo the fault even if another thread failed


def wait_for_idle_cpu(aborted: threading.Event) -> None:
    """Wait until enough CPU is idle for the next run or `aborted` is set, for about a minute at most."""
    aborted.wait(START_INTERVAL - 1)
    for _ in range(60):
        idle, total = _ticks()
        if aborted.wait(1):
            return
        idle_now, total_now = _ticks()
        if idle_now - idle >= MIN_IDLE_CPU * (total_now - total):
            return


def _ticks() -> tuple[int, int]:
    """Return the idle (including I/O wait) and total CPU ticks since boot (proc_stat(5))."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split(maxsplit=9)[1:9]]
    return ticks[3] + ticks[4], sum(ticks)


def measure(group: Sequence[Series], due: Mapping[str, Mapping[str, int]], should_stop: Callable[[], bool]) -> None:
    """Do at least the runs in `due`, keyed by settings and fault. Start no run once `should_stop` returns True."""
    _run_staggered_faults(group, due, should_stop)
    shared_faults = [fault for fault in due[group[0].settings] if FAULTS[fault].is_shared]
    cluster_counts = Counter(series.settings for series in group)
    rounds: dict[str, int] = {}
    for fault in shared_faults:
        # Each round yields one run per cluster.
        rounds[fault] = max(math.ceil(due[settings][fault] / count) for settings, count in cluster_counts.items())
    for fault in interleave(rounds):
        if should_stop():
            return
        _run_shared_fault(group, fault)


def _run_staggered_faults(
    group: Sequence[Series], due: Mapping[str, Mapping[str, int]], should_stop: Callable[[], bool]
) -> None:
    pending_faults = {
        settings: iter([fault for fault in interleave(counts) if not FAULTS[fault].is_shared])
        for settings, counts in due.items()
    }
    start_lock = threading.Lock()
    aborted = threading.Event()

    def work(series: Series) -> None:
        while True:
            with start_lock:
                fault = next(pending_faults[series.settings], None)
                if fault is None or should_stop():
                    return
                wait_for_idle_cpu(aborted)
            if aborted.is_set():
                return
            _retry_on_new_cluster(series, partial(series.run, fault))

    run_concurrently(group, work, interrupted=aborted.set)


def _run_shared_fault(group: Sequence[Series], fault: str) -> None:
    cluster = group[0].bench.cluster
    place = cluster.node_of(cluster.primary) if FAULTS[fault].at_node else None  # all primaries go there
    run_concurrently(group, lambda series: _retry_on_new_cluster(series, partial(series.bench.prepare, place)))
    run_concurrently(group, lambda series: series.run(fault))


def _retry_on_new_cluster(series: Series, action: Callable[[], None]) -> None:
    """Retry once on a new cluster, so that one unhealthy cluster does not abort hundreds of runs."""
    try:
        action()
    except DevError as e:
        series.bench.log(f"the run failed, recreating the cluster: {e}")
        series.recover(healed=False)
        action()


def run_concurrently(
    group: Sequence[T], action: Callable[[T], None], *, interrupted: Callable[[], None] = lambda: None
) -> None:
    """Call `action` on all items concurrently. An exception propagates after all calls have ended."""
    with ThreadPoolExecutor(len(group)) as pool:
        try:
            for future in as_completed([pool.submit(action, item) for item in group]):
                future.result()
        except BaseException:
            interrupted()
            raise
