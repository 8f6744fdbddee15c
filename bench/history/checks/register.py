"""Strict reads: no read may miss a write that was acknowledged before the read began.

Each register has one writer, which writes 1, 2, 3 …, so the larger value is the newer and every rule compares numbers
and timestamps. There is one exception: a write that the client abandoned continues in the server, and may take effect
after a later, acknowledged one. (PostgreSQL's row lock queue is not FIFO, as tests/postgres/dev/test_history_load.py
shows.) Such a value may therefore appear late, but only once.
"""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Iterable, Sequence

from bench.history.ops import Op, Verdict, Violation

WORKLOAD = "register"
Span = tuple[int, int]


def check(ops: Sequence[Op], *, stale_allowed: Sequence[Span] = (), behind: int = 0) -> Verdict:
    """Writes are of kind `write`, reads of kind `read`, both with [register, value].

    `stale_allowed`: spans of boot time in which the protocol itself lets a deposed primary answer (a paused machine
    that has just resumed, forged resets). Stale reads that ended in one are counted and not judged.
    `behind`: nanoseconds by which every read may be old (`reads: bounded`).
    """
    register_ops = [op for op in ops if op.workload == WORKLOAD]
    verdict = Verdict()
    for register in sorted({op.value[0] for op in register_ops}):
        verdict += _check_register(
            register, [op for op in register_ops if op.value[0] == register], stale_allowed, behind
        )
    return verdict


def _check_register(register: int, ops: Sequence[Op], allowed: Sequence[Span], behind: int) -> Verdict:
    writes = [op for op in ops if op.kind == "write"]
    reads = [op for op in ops if op.kind == "read" and op.ok]
    begun = _Highest((op.invoked, op.value[1]) for op in writes if op.outcome != "fail")
    acknowledged = _Highest((op.ended, op.value[1]) for op in writes if op.ok and op.ended is not None)
    shown = _Highest((op.ended, op.value[1]) for op in reads if op.ended is not None)
    refused = {op.value[1] for op in writes if op.outcome == "fail"}
    late = _LateWrites(writes, reads)
    violations = []
    tolerated = 0
    stale = 0
    for op in reads:
        value = op.value[1]
        ended = op.ended or op.invoked
        as_of = op.invoked - behind
        floor = acknowledged.before(as_of)
        seen = shown.before(as_of)
        ceiling = begun.before(ended)
        problem = None
        if value > ceiling or value in refused:
            problem = ("from-nowhere", f"{value} was not written by then, or refused")
        elif value < max(floor, seen) and late.may_appear(value, op.invoked):
            continue
        elif value < floor:
            problem = ("stale", f"{value} was read, {floor} was acknowledged before")
            stale += 1
        elif value < seen:
            problem = ("undone", f"{value} was read, {seen} was read before")
        if problem and problem[0] != "from-nowhere" and any(a <= ended <= b for a, b in allowed):
            tolerated += 1
        elif problem:
            violations.append(Violation(WORKLOAD, problem[0], f"register {register}: {problem[1]}", (op.id,)))
    return Verdict(tuple(violations), 0, {"stale": stale, "stale-allowed": tolerated})


class _LateWrites:
    """Tracks indeterminate writes, which may appear after newer values until they have been read and overwritten."""

    def __init__(self, writes: Sequence[Op], reads: Sequence[Op]) -> None:
        self._unknown = {op.value[1] for op in writes if op.outcome == "info"}
        self._shown: dict[int, int] = {}  # value → end of the first read of it
        for op in reads:
            value = op.value[1]
            ended = op.ended or op.invoked
            self._shown[value] = min(ended, self._shown.get(value, ended))
        self._newer = [op for op in (*writes, *reads) if op.ok and op.ended is not None]

    def may_appear(self, value: int, instant: int) -> bool:
        """Return whether a read that starts at `instant` may see `value`: it was not overwritten since first seen."""
        if value not in self._unknown:
            return False
        newer = [op.invoked for op in self._newer if op.value[1] > value and (op.ended or 0) < instant]
        return not any(began > self._shown[value] for began in newer)


class _Highest:
    """Looks up the highest value recorded before a given time."""

    def __init__(self, pairs: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(pairs)
        self._at = [at for at, _ in ordered]
        self._highest = list(itertools.accumulate((value for _, value in ordered), max))

    def before(self, instant: int) -> int:
        """Return the highest value before `instant`, or 0, the initial value of a register."""
        index = bisect.bisect_left(self._at, instant)
        return self._highest[index - 1] if index else 0
