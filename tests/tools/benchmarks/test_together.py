"""Clusters that are measured at once: what strikes a machine strikes it once, and is healed whatever happens."""

from __future__ import annotations

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import pytest

from bench.availability import parallel_series
from bench.availability.faults import Direction
from bench.availability.parallel_series import Shared, calm, measure
from dev.host import DevError


class Machines:
    def __init__(self) -> None:
        self.done: list[str] = []
        self.lock = threading.Lock()

    def _note(self, text: str) -> None:
        with self.lock:
            self.done.append(text)

    def cut(self, node: str, direction: Direction = "both") -> None:
        self._note(f"cut {node} {direction}")

    def heal(self, node: str) -> None:
        self._note(f"heal {node}")

    def kill_node(self, node: str) -> None:
        self._note(f"kill {node}")

    def start_node(self, node: str) -> None:
        self._note(f"start {node}")

    def stop_api(self) -> None:
        self._note("stop")

    def start_api(self) -> None:
        self._note("start")


def test_what_all_ask_for_is_done_once() -> None:
    machines = Machines()
    shared = Shared(machines, 3, longest=20)

    def one() -> list[str]:
        shared.cut("node1", "out")
        seen = list(machines.done)
        shared.heal("node1")
        return seen

    with ThreadPoolExecutor(3) as pool:
        seen = [made.result() for made in [pool.submit(one) for _ in range(3)]]
    assert seen == [["cut node1 out"]] * 3  # nobody went on before it was done
    assert machines.done == ["cut node1 out", "heal node1"]


def test_nothing_is_struck_for_some_alone_and_healing_waits_for_nobody_in_vain() -> None:
    machines = Machines()
    shared = Shared(machines, 2, longest=0.2)
    with pytest.raises(DevError, match="did not get as far as the fault"):
        shared.stop_api()
    shared.start_api()
    assert machines.done == ["start"]


@pytest.fixture(autouse=True)
def _no_turn_waits_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(parallel_series, "calm", lambda ended: ended.wait(0.02))


def test_a_run_begins_when_the_processors_have_time(monkeypatch: pytest.MonkeyPatch) -> None:
    ticks = [(0, 0), (10, 200), (10, 200), (110, 400), (0, 0)]
    monkeypatch.setattr(parallel_series, "_ticks", lambda: ticks.pop(0))
    at_once: Any = SimpleNamespace(wait=lambda _: False)
    calm(at_once)
    assert len(ticks) == 1, "a twentieth was not enough, and half was"


def clusters(made: list[tuple[str, str, str | None]], *settings: str, fails: int = 0) -> list[Any]:
    """The first of them fails so many times."""

    def one(named: str, failures: int) -> Any:
        def run(fault: str) -> None:
            nonlocal failures
            if failures:
                failures -= 1
                raise DevError("no leader")
            made.append((named, fault, bench.place))

        def recover(*, healed: bool) -> None:
            made.append((named, "anew", None))

        cluster = SimpleNamespace(primary="first", node_of=lambda _: "node2")
        bench = SimpleNamespace(cluster=cluster, place=None, say=lambda _: None)
        bench.prepare = lambda place: setattr(bench, "place", place)
        return SimpleNamespace(settings=named, run=run, recover=recover, bench=bench)

    return [one(named, 0 if number else fails) for number, named in enumerate(settings)]


def test_every_setting_gets_the_runs_that_are_due_and_a_blow_at_a_machine_meets_all() -> None:
    made: list[tuple[str, str, str | None]] = []
    due = {
        "slow": {"pid1-kill": 5, "node-cut": 3, "api-down": 0},
        "fast": {"pid1-kill": 1, "node-cut": 0, "api-down": 2},
    }
    measure(clusters(made, "slow", "slow", "fast", "fast"), due, lambda: False)
    assert Counter(made) == {
        ("slow", "pid1-kill", None): 5,
        ("fast", "pid1-kill", None): 1,
        ("slow", "node-cut", "node2"): 4,
        ("fast", "node-cut", "node2"): 4,
        ("slow", "api-down", None): 2,
        ("fast", "api-down", None): 2,
    }


def test_no_run_begins_when_the_time_is_over() -> None:
    made: list[tuple[str, str, str | None]] = []
    measure(clusters(made, "a", "a"), {"a": {"pid1-kill": 9, "node-cut": 9}}, lambda: True)
    assert made == []


def test_a_run_that_cannot_be_made_is_made_on_a_new_cluster() -> None:
    made: list[tuple[str, str, str | None]] = []
    measure(clusters(made, "a", fails=1), {"a": {"pid1-kill": 2}}, lambda: False)
    assert [what for _, what, _ in made] == ["anew", "pid1-kill", "pid1-kill"]


def test_one_that_cannot_be_made_there_either_ends_those_of_the_others() -> None:
    made: list[tuple[str, str, str | None]] = []
    with pytest.raises(DevError, match="no leader"):
        measure(clusters(made, "a", "a", fails=2), {"a": {"pid1-kill": 500}}, lambda: False)
    assert len(made) < 500
