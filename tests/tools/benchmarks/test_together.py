"""Parallel measurement of clusters: a shared fault is injected once, and is always undone."""

from __future__ import annotations

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import pytest

from bench.availability import parallel_series
from bench.availability.faults import Direction
from bench.availability.parallel_series import SharedNodes, measure, wait_for_idle_cpu
from dev.host import DevError


class RecordingNodes:
    def __init__(self) -> None:
        self.actions: list[str] = []
        self.lock = threading.Lock()

    def _record(self, text: str) -> None:
        with self.lock:
            self.actions.append(text)

    def cut(self, node: str, direction: Direction = "both") -> None:
        self._record(f"cut {node} {direction}")

    def heal(self, node: str) -> None:
        self._record(f"heal {node}")

    def kill_node(self, node: str) -> None:
        self._record(f"kill {node}")

    def start_node(self, node: str) -> None:
        self._record(f"start {node}")

    def stop_api(self) -> None:
        self._record("stop")

    def start_api(self) -> None:
        self._record("start")


def test_shared_fault_is_injected_and_undone_once() -> None:
    nodes = RecordingNodes()
    shared = SharedNodes(nodes, 3, timeout=20)

    def cut_and_heal() -> list[str]:
        shared.cut("node1", "out")
        observed_actions = list(nodes.actions)
        shared.heal("node1")
        return observed_actions

    with ThreadPoolExecutor(3) as pool:
        observed_actions = [future.result() for future in [pool.submit(cut_and_heal) for _ in range(3)]]
    assert observed_actions == [["cut node1 out"]] * 3  # every thread waited for the injection
    assert nodes.actions == ["cut node1 out", "heal node1"]


def test_missing_participant_prevents_injection_but_not_undo() -> None:
    nodes = RecordingNodes()
    shared = SharedNodes(nodes, 2, timeout=0.2)
    with pytest.raises(DevError, match="failed before the shared fault"):
        shared.stop_api()
    shared.start_api()
    assert nodes.actions == ["start"]


@pytest.fixture(autouse=True)
def _short_idle_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(parallel_series, "wait_for_idle_cpu", lambda ended: ended.wait(0.02))


def test_run_waits_for_idle_cpu(monkeypatch: pytest.MonkeyPatch) -> None:
    ticks = [(0, 0), (10, 200), (10, 200), (110, 400), (0, 0)]
    monkeypatch.setattr(parallel_series, "_ticks", lambda: ticks.pop(0))
    never_aborted: Any = SimpleNamespace(wait=lambda _: False)
    wait_for_idle_cpu(never_aborted)
    assert len(ticks) == 1, "5% idle must wait, and 50% idle must proceed"


def clusters(calls: list[tuple[str, str, str | None]], *settings: str, fails: int = 0) -> list[Any]:
    """Return one fake series per setting. The first one fails `fails` times."""

    def fake_series(label: str, failures: int) -> Any:
        def run(fault: str) -> None:
            nonlocal failures
            if failures:
                failures -= 1
                raise DevError("no leader")
            calls.append((label, fault, bench.place))

        def recover(*, healed: bool) -> None:
            calls.append((label, "recreated", None))

        cluster = SimpleNamespace(primary="first", node_of=lambda _: "node2")
        bench = SimpleNamespace(cluster=cluster, place=None, log=lambda _: None)
        bench.prepare = lambda place: setattr(bench, "place", place)
        return SimpleNamespace(settings=label, run=run, recover=recover, bench=bench)

    return [fake_series(label, 0 if number else fails) for number, label in enumerate(settings)]


def test_each_setting_gets_its_runs_and_shared_faults_affect_all_clusters() -> None:
    calls: list[tuple[str, str, str | None]] = []
    due = {
        "slow": {"pid1-kill": 5, "node-cut": 3, "api-down": 0},
        "fast": {"pid1-kill": 1, "node-cut": 0, "api-down": 2},
    }
    measure(clusters(calls, "slow", "slow", "fast", "fast"), due, lambda: False)
    assert Counter(calls) == {
        ("slow", "pid1-kill", None): 5,
        ("fast", "pid1-kill", None): 1,
        ("slow", "node-cut", "node2"): 4,
        ("fast", "node-cut", "node2"): 4,
        ("slow", "api-down", None): 2,
        ("fast", "api-down", None): 2,
    }


def test_no_run_starts_after_the_time_limit() -> None:
    calls: list[tuple[str, str, str | None]] = []
    measure(clusters(calls, "a", "a"), {"a": {"pid1-kill": 9, "node-cut": 9}}, lambda: True)
    assert calls == []


def test_failed_run_is_retried_on_a_new_cluster() -> None:
    calls: list[tuple[str, str, str | None]] = []
    measure(clusters(calls, "a", fails=1), {"a": {"pid1-kill": 2}}, lambda: False)
    assert [action for _, action, _ in calls] == ["recreated", "pid1-kill", "pid1-kill"]


def test_failed_retry_stops_all_series() -> None:
    calls: list[tuple[str, str, str | None]] = []
    with pytest.raises(DevError, match="no leader"):
        measure(clusters(calls, "a", "a", fails=2), {"a": {"pid1-kill": 500}}, lambda: False)
    assert len(calls) < 500
