"""Identifying an election's coordinator from the live transition logs."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path

import pytest

from bench.common.processes import Process
from bench.history import coordinator
from bench.history.coordinator import CoordinatorKiller
from bench.history.snapshot import InstanceLocation
from matriarch.common.log_lines import format_line
from matriarch.decide.ha.transitions import LoggedTransition, render
from model.replay import MARK

LINE = LoggedTransition(
    "b-2", "standby", "promise", "standby", 3, "a-1", "quorum", ("b-2", "c-3"), 1, 1, (), "", 4, 0, 30
)
TAKE = replace(LINE, event="take", epoch=4, holder="c-3")


@pytest.mark.parametrize("step", coordinator.STEPS)
def test_the_candidate_is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    killed: list[int] = []
    monkeypatch.setattr(coordinator, "send", lambda found, _: killed.extend(p.pid for p in found))
    logs = {}
    agents = []
    for pid, name in enumerate(("b", "c")):
        logs[name] = tmp_path / "node1" / "podlogs" / f"history_{name}_uid-{name}" / "postgres" / "0.log"
        logs[name].parent.mkdir(parents=True)
        logs[name].write_text(f"{MARK}{render(replace(LINE, event=step, holder='b-2'))}\n")  # from an earlier election
        agents.append((InstanceLocation(name, f"uid-{name}", "node1", None), [Process(pid, 1, 0, "python")]))

    def write(name: str, line: LoggedTransition) -> None:
        with logs[name].open("a") as file:
            file.write(f"{MARK}{render(line)}\n")
        time.sleep(0.03)

    hunt = CoordinatorKiller(tmp_path, agents, step)
    write("b", LINE)
    assert killed == []
    write("c", replace(LINE, member="c-3"))
    write("b", TAKE)  # b only observes the takeover
    write("c", replace(TAKE, member="c-3"))
    hunt.end()
    assert killed == [1]


def test_last_promise_is_determined_by_agent_timestamps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    killed: list[int] = []
    monkeypatch.setattr(coordinator, "send", lambda found, _: killed.extend(p.pid for p in found))
    files = {}
    for name in ("b", "c"):
        files[name] = tmp_path / "node1" / "podlogs" / f"history_{name}_uid-{name}" / "postgres" / "0.log"
        files[name].parent.mkdir(parents=True)
        files[name].touch()
    agents = [
        (InstanceLocation(n, f"uid-{n}", "node1", None), [Process(i, 1, 0, "python")]) for i, n in enumerate(files)
    ]
    monkeypatch.setattr(coordinator.threading.Thread, "start", lambda _: None)
    hunt = CoordinatorKiller(tmp_path, agents, "promise")
    for name, at in (("b", 1.2), ("c", 1.1)):  # both lines exist before the first poll
        line = format_line(at, "info", "matriarch.transition", render(LINE))
        files[name].write_text(f"2026-12-01T12:00:02Z stderr F {line}\n")
    hunt._run()
    assert killed == [0]
