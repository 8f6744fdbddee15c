"""Several clusters that are measured at once: a peer's run is mostly waiting for its time-outs.

A fault of one cluster strikes them in turns, each when the processors have time to spare: else runs prolong each other,
and more and more are under way. A fault of a machine or of the API server strikes all with one blow.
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
"""Seconds between the beginnings of two runs, at least: by then the first has struck."""
SPARE = 0.3
"""The share of the processors' time that has to be idle, for a second, before a run begins."""
SLOWER = 4
"""Clients write so many times less often. An outage seems longer by their interval at most: 40 ms."""
WHOLE_WITHIN = 120.0
"""Seconds; no kubelet's back-off has to be waited for, since crashed pods are replaced between two runs."""


class Shared:
    """The machines as each of `count` clusters has them: what is asked of them is done once, when all have asked."""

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

    def _once(self, do: Callable[[], None]) -> None:
        if self._all.wait() == 0:
            try:
                do()
            except BaseException:
                self._all.abort()
                raise
        self._all.wait()  # nobody goes on before it is done

    def _strike(self, do: Callable[[], None]) -> None:
        try:
            self._once(do)
        except threading.BrokenBarrierError as e:
            raise DevError("another of the clusters that are measured at once did not get as far as the fault") from e

    def _heal(self, do: Callable[[], None]) -> None:
        try:
            self._once(do)
        except threading.BrokenBarrierError:
            do()  # whatever became of the others


def calm(ended: threading.Event) -> None:
    """Until the next run may begin, or all is `ended`. On a machine that never has time to spare: for a minute."""
    ended.wait(APART - 1)
    for _ in range(60):
        idle, whole = _ticks()
        if ended.wait(1):
            return
        idle_now, whole_now = _ticks()
        if idle_now - idle >= SPARE * (whole_now - whole):
            return


def _ticks() -> tuple[int, int]:
    """Of all processors since the machine began: idle or waiting for a disk, and all (proc_stat(5))."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split(maxsplit=9)[1:9]]
    return ticks[3] + ticks[4], sum(ticks)


def measure(some: Sequence[Series], due: Mapping[str, Mapping[str, int]], over: Callable[[], bool]) -> None:
    """At least so many runs as are `due`, by settings and fault; none begins once the time is `over`."""
    _in_turns(some, due, over)
    rounds = {
        fault: max(-(-due[one.settings][fault] // sum(o.settings == one.settings for o in some)) for one in some)
        for fault in due[some[0].settings]
        if FAULTS[fault].strikes_all
    }
    for fault in taking_turns(rounds):
        if over():
            return
        _one_blow(some, fault)


def _in_turns(some: Sequence[Series], due: Mapping[str, Mapping[str, int]], over: Callable[[], bool]) -> None:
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
            _or_anew(series, partial(series.run, fault))

    each(some, work, interrupted=ended.set)


def _one_blow(some: Sequence[Series], fault: str) -> None:
    cluster = some[0].bench.cluster
    place = cluster.node_of(cluster.primary) if FAULTS[fault].at_node else None  # all primaries go there
    each(some, lambda series: _or_anew(series, partial(series.bench.prepare, place)))
    each(some, lambda series: series.run(fault))


def _or_anew(series: Series, do: Callable[[], None]) -> None:
    """Once more on a new cluster: of hundreds of runs one may find its cluster ill, which must not end all others."""
    try:
        do()
    except DevError as e:
        series.bench.say(f"no run, and the cluster is made anew: {e}")
        series.recover(healed=False)
        do()


def each(some: Sequence[T], do: Callable[[T], None], *, interrupted: Callable[[], None] = lambda: None) -> None:
    """Does it for each of them, at the same time. What one raises is raised when all have ended."""
    with ThreadPoolExecutor(len(some)) as pool:
        try:
            for made in as_completed([pool.submit(do, one) for one in some]):
                made.result()
        except BaseException:
            interrupted()
            raise
