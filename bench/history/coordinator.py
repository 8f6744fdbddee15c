"""Kill the agent that coordinates an election, either after the promises or right after it takes the Lease.

The transitions in the agents' container logs identify the coordinator and its progress.
"""

from __future__ import annotations

import signal
import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.common.processes import Process
from bench.history.snapshot import InstanceLocation, send
from dev.host import say
from matriarch.decide.ha.transitions import LoggedTransition
from model.replay import entry_of

TIME = len('{"time": "2026-12-01T12:00:00.000')
STEPS = ("promise", "take")
"""A candidate promises last, so an aborted election does not disturb a live primary (L2). Then it takes the Lease."""


class CoordinatorKiller:
    """Watches for a coordinator to kill, from construction until `end`. `agents` are the replicas' agent processes."""

    def __init__(self, logs: Path, agents: Sequence[tuple[InstanceLocation, list[Process]]], step: str) -> None:
        self._tails = {place.instance: _Tail(logs, place) for place, _ in agents}
        self._agents = {place.instance: found for place, found in agents}
        self._step = step
        self._promised_by: dict[int, set[str]] = defaultdict(set)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def end(self) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stop.wait(0.002):
            transitions = [
                (time, instance, line) for instance, tail in self._tails.items() for time, line in tail.new()
            ]
            for _, instance, line in sorted(transitions, key=lambda entry: entry[0]):
                if self._is_coordinator(instance, line):
                    send(self._agents[instance], signal.SIGKILL)
                    say(f"{instance} led the election of epoch {line.promised}, and was killed at its {self._step}")
                    return
        say("no election reached the step at which its coordinator is killed")

    def _is_coordinator(self, instance: str, line: LoggedTransition) -> bool:
        if line.event != self._step:
            return False
        if self._step == "take":
            return line.holder == line.member
        self._promised_by[line.promised].add(instance)
        return len(self._promised_by[line.promised]) > 1


class _Tail:
    """Follows a container's log. It yields the agent's own timestamps, because the last to promise is the candidate."""

    def __init__(self, logs: Path, place: InstanceLocation) -> None:
        self._files = {path: path.stat().st_size for path in logs.glob(f"*/podlogs/*_{place.uid}/*/*.log")}

    def new(self) -> Iterator[tuple[str, LoggedTransition]]:
        for path, begin in self._files.items():
            with path.open("rb") as file:
                file.seek(begin)
                while (text := file.readline()).endswith(b"\n"):
                    self._files[path] = file.tell()
                    written = text.decode(errors="replace")
                    if entry := entry_of(path.name, 0, written):
                        yield written.partition(" F ")[2][:TIME], entry.line
