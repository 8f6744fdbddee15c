"""Play a history, and shrink one that breaks a law."""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from types import ModuleType

from tests.compat.release import Checkout
from tests.histories import events, laws
from tests.histories.cluster import events as cluster_events
from tests.histories.cluster import laws as cluster_laws
from tests.histories.cluster.machine import ClusterMachine
from tests.histories.history import CLUSTER, History
from tests.histories.machine import Machine
from tests.histories.world import DatabaseLost, Law, Violation, World
from tests.support.clock import DAY


@dataclass(frozen=True, slots=True)
class Result:
    history: History  # as far as it was played
    violations: list[Violation]
    seconds: float
    cpu_seconds: float  # of this process and all that it started
    days: float
    log: str  # every command with its output

    def replay_of(self, violation: Violation) -> History:
        return replace(self.history, events=self.history.events[: violation.step])


def play(history: History, checkout: Checkout, stops_at: Callable[[Violation], bool] = lambda _: True) -> Result:
    """Check the laws after each event. End after the step that has a violation for which `stops_at` is true."""
    started = os.times()
    top = Path(tempfile.mkdtemp(prefix="history-"))
    top.chmod(0o755)  # for PostgreSQL's account
    try:
        with contextlib.ExitStack() as cleanup, contextlib.suppress(DatabaseLost):
            machine_type = ClusterMachine if history.engine == CLUSTER else Machine
            world = World(machine_type(history, top, checkout, cleanup))
            for world.step, event in enumerate(("begin", *history.events)):
                _take_step(world, event)
                if any(map(stops_at, world.violations)):
                    break
        played = replace(history, events=history.events[: world.step])
        log = (top / "history.log").read_text()
        *cpu, seconds = (now - before for now, before in zip(os.times(), started, strict=True))
        return Result(played, world.violations, seconds, sum(cpu), world.machine.clock.offset / DAY, log)
    except Exception as error:
        error.add_note(f"The history: {history}\nIts log ends with:\n{(top / 'history.log').read_text()[-6000:]}")
        raise
    finally:
        shutil.rmtree(top, ignore_errors=True)


def events_of(engine: str) -> ModuleType:
    return cluster_events if engine == CLUSTER else events


def _take_step(world: World, event: str) -> None:
    machine = world.machine
    machine.log(f"STEP {world.step}: {event}")
    name, *arguments = event.split()
    earlier = world.statement.ranges
    getattr(events_of(machine.history.engine), name)(world, *arguments)
    if machine.history.engine == CLUSTER:
        cluster_laws.check_all(world, earlier)
        return
    laws.check_all(world, earlier)
    if machine.serve is not None and "Traceback" in machine.serve.output:
        world.report(Law.COMMANDS_WORK, "serve logs a traceback", machine.serve.output[-900:])
        machine.end_serve(kill=True)


def shrink(history: History, violation: Violation, checkout: Checkout) -> History:
    """Return fewer events with the same kind of violation: the shortest end that has it, less single events."""

    def is_same(other: Violation) -> bool:
        return (other.law, other.kind) == (violation.law, violation.kind)

    def fails(candidate: tuple[str, ...]) -> bool:
        return any(map(is_same, play(replace(history, events=candidate), checkout, is_same).violations))

    kept = history.events
    lengths = (2**power for power in range(len(kept).bit_length()) if 2**power < len(kept))
    kept = next((kept[-length:] for length in lengths if fails(kept[-length:])), kept)
    for index in reversed(range(len(kept) - 1)):
        if fails(fewer := kept[:index] + kept[index + 1 :]):
            kept = fewer
    return replace(history, events=kept)
