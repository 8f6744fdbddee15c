"""Judge one restore by the record."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

from tests.histories.history import SQLITE
from tests.histories.record import NO_DATABASE, as_text, is_part_of
from tests.histories.restores import Outcome, Request
from tests.histories.world import World

SCAN_SECONDS = 120  # SQLite's states are as far apart as the scans: an interval and a jump, with a margin


@dataclass(frozen=True, slots=True)
class Fault:
    kind: str
    detail: str


def judge(world: World, request: Request, outcome: Outcome) -> Fault | None:
    if request.time is not None:
        fault = _judge_time(world, request, outcome)
    elif request.backup is not None:
        fault = _judge_backup(world, request, outcome)
    else:
        fault = _judge_latest(world, outcome)
    return replace(fault, kind=f"for a table, {fault.kind}") if fault and request.into == "table" else fault


def promises(world: World) -> dict[str, float]:
    """Return the times that `latest` must reach, by who or what has promised them."""
    statement = world.statement
    found = {"status": statement.until}
    if not (world.damage.unmet and world.damage.is_unrepaired):  # `serve` may not have read the store again.
        found["REST"] = statement.served_until
    if statement.until is not None and not statement.is_critical:
        found |= world.implied
    return {source: time for source, time in found.items() if time is not None}


def _judge_latest(world: World, outcome: Outcome) -> Fault | None:
    promised = promises(world)
    if outcome.state is None:
        return Fault(f"latest is refused with {outcome.reason}", outcome.message) if promised else None
    for source, time in (promised or {"the record": -math.inf}).items():
        if not was_held(world, outcome, time, world.now()):
            detail = f"{source} promised {as_text(max(time, 0))}, {_got(world, outcome)}"
            return Fault(f"latest returns less than {source} promised", detail)
    return None


def _judge_time(world: World, request: Request, outcome: Outcome) -> Fault | None:
    time = request.time
    is_scanned = world.machine.history.engine == SQLITE
    earliest = time - SCAN_SECONDS if is_scanned else time
    if outcome.state is None:
        if NO_DATABASE in world.record.held(earliest, time):
            return None
        edge = " at the start of a range" if any(time == first for first, _ in world.statement.ranges) else ""
        return Fault(f"a stated time{edge} is refused with {outcome.reason}", f"{request}: {outcome.message}")
    if was_held(world, outcome, earliest, time):
        return None
    detail = f"asked for {request}, {_got(world, outcome)}"
    if not is_scanned or not was_held(world, outcome, -math.inf, time):
        return Fault("a time gives another state", detail)
    if outcome.is_warned or NO_DATABASE in world.record.held(earliest, time):
        return None
    return Fault("a time gives a much older state without a warning", detail)


def _judge_backup(world: World, request: Request, outcome: Outcome) -> Fault | None:
    if outcome.state is None:  # It may be the damaged one, which the list still shows.
        return None if world.damage.injected else Fault(f"a backup is refused with {outcome.reason}", outcome.message)
    if was_held(world, outcome, request.backup.started, request.backup.finished):
        return None
    return Fault("a backup gives another state", f"asked for {request}, {_got(world, outcome)}")


def was_held(world: World, outcome: Outcome, first: float, last: float) -> bool:
    """A restore in place has added its own result to the record, which proves nothing."""
    held = world.record.held(first, min(last, outcome.started))
    return outcome.state is not None and any(is_part_of(outcome.state, state) for state in held)


def _got(world: World, outcome: Outcome) -> str:
    return f"and got {world.record.describe(outcome.state)}. {outcome.message}"
