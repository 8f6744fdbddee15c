"""Measure several clusters in parallel, because a peer's run mostly waits for its timeouts.

Per-cluster faults are staggered, and each waits for idle CPU. Otherwise the runs would slow each other down and pile
up. A node or API server fault is injected once for all clusters.
"""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from bench.availability.faults import FAULTS
from bench.availability.series import taking_turns
from dev.host import DevError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from bench.availability.faults import Direction, Nodes
    from bench.availability.series import Series

T = TypeVar("T")

LONGEST = 400.0
"""Seconds that one cluster waits for the others: longer than writes are waited for after a fault."""
APART = 3.0
"""Minimum seconds between the starts of two runs, enough for the first to inject its fault."""
SPARE = 0.3
"""The fraction of CPU time that must be idle for one second before a run starts."""
SLOWER = 4
"""The factor by which clients write less often. This overstates an outage by at most their interval, 40 ms."""
WHOLE_WITHIN = 120.0
"""Seconds; no kubelet's back-off has to be waited for, since crashed pods are replaced between two runs."""


class Shared:
    """Nodes shared by `count` clusters. Each action runs once, after all clusters have requested it."""

    def __init__(self, nodes: Nodes, count: int, *, longest: float = LONGEST) -> None:
        self._nodes = nodes
        self._all = threading.Barrier(count, timeout=longest)

    def cut(self, node: str, direction: Direction = "both") -> None:
        self._strike(lambda: self._nodes.cut(node, direction))

    def heal(self, node: str) -> None:
        self._heal(lambda: self._nodes.heal(node))

    def kill_node(self, node: str) -> None:
        self._strike(lambda: self._nodes.kill_node(node))

    def start_node(self, node: str) -> None:
        self._heal(lambda: self._nodes.start_node(node))

    def stop_api(self) -> None:
        self._strike(self._nodes.stop_api)

    def start_api(self) -> None:
        self._heal(self._nodes.start_api)

    def _once(self, action: Callable[[], None]) -> None:
        if self._all.wait() == 0:
            try:
                action()
            except BaseException:
                self._all.abort()
                raise
        self._all.wait()  # all threads wait for the action to finish

    def _strike(self, action: Callable[[], None]) -> None:
        try:
            self._once(action)
        except threading.BrokenBarrierError as e:
            raise DevError("another of the clusters that are measured at once did not get as far as the fault") from e

    def _heal(self, action: Callable[[], None]) -> None:
        try:
            self._once(action)
        except threading.BrokenBarrierError:
            action()  # undo the fault even if another thread failed


def calm(ended: threading.Event) -> None:
    """Wait until enough CPU is idle for the next run or `ended` is set, for about a minute at most."""
    ended.wait(APART - 1)
    for _ in range(60):
        idle, total = _ticks()
        if ended.wait(1):
            return
        idle_now, total_now = _ticks()
        if idle_now - idle >= SPARE * (total_now - total):
            return


def _ticks() -> tuple[int, int]:
    """Return the idle (including I/O wait) and total CPU ticks since boot (proc_stat(5))."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split(maxsplit=9)[1:9]]
    return ticks[3] + ticks[4], sum(ticks)


def measure(group: Sequence[Series], due: Mapping[str, Mapping[str, int]], over: Callable[[], bool]) -> None:
    """Do at least the runs in `due`, keyed by settings and fault. Start no run once `over` returns True."""
    _in_turns(group, due, over)
    rounds = {
        fault: max(-(-due[one.settings][fault] // sum(o.settings == one.settings for o in group)) for one in group)
        for fault in due[group[0].settings]
        if FAULTS[fault].strikes_all
    }
    for fault in taking_turns(rounds):
        if over():
            return
        _run_shared_fault(group, fault)


def _in_turns(group: Sequence[Series], due: Mapping[str, Mapping[str, int]], over: Callable[[], bool]) -> None:
    left = {
        settings: iter([fault for fault in taking_turns(counts) if not FAULTS[fault].strikes_all])
        for settings, counts in due.items()
    }
    turn = threading.Lock()
    ended = threading.Event()

    def work(series: Series) -> None:
        while True:
            with turn:
                fault = next(left[series.settings], None)
                if fault is None or over():
                    return
                calm(ended)
            if ended.is_set():
                return
            _retry_on_new_cluster(series, partial(series.run, fault))

    each(group, work, interrupted=ended.set)


def _run_shared_fault(group: Sequence[Series], fault: str) -> None:
    cluster = group[0].bench.cluster
    place = cluster.node_of(cluster.primary) if FAULTS[fault].at_node else None  # all primaries go there
    each(group, lambda series: _retry_on_new_cluster(series, partial(series.bench.prepare, place)))
    each(group, lambda series: series.run(fault))


def _retry_on_new_cluster(series: Series, action: Callable[[], None]) -> None:
    """Retry once on a new cluster, so that one unhealthy cluster does not abort hundreds of runs."""
    try:
        action()
    except DevError as e:
        series.bench.say(f"the run failed, recreating the cluster: {e}")
        series.recover(healed=False)
        action()


def each(group: Sequence[T], action: Callable[[T], None], *, interrupted: Callable[[], None] = lambda: None) -> None:
    """Call `action` on all items concurrently. An exception propagates after all calls have ended."""
    with ThreadPoolExecutor(len(group)) as pool:
        try:
            for future in as_completed([pool.submit(action, one) for one in group]):
                future.result()
        except BaseException:
            interrupted()
            raise
