"""Derive a reproducible fault schedule from a seed. Pure."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from bench.history.faults import Fault

GAPS = (0.4, 4.0)
"""Seconds within which the second fault of a pair follows the first: in the middle of an election, or after it."""


@dataclass(frozen=True, slots=True)
class Injection:
    """One fault on an instance of `role`, `at` seconds after the round began, undone `hold` seconds later."""

    fault: str
    role: str
    at: float
    hold: float


@dataclass(frozen=True, slots=True)
class Round:
    """One or two faults, after which the cluster must recover automatically."""

    injections: tuple[Injection, ...]

    @property
    def name(self) -> str:
        """The label in reports: each fault and its target role, in injection order."""
        return " + ".join(f"{b.fault} ({b.role})" for b in self.injections)


def compatible(first: Fault, second: Fault) -> bool:
    """Return whether two faults can be combined. One must not need the API server while the other stops it."""
    if first.name == second.name and len(first.roles) == 1:
        return False
    if first.name in second.apart or second.name in first.apart:
        return False
    return not (first.takes_api and (second.needs_api or second.takes_api)) and not (
        second.takes_api and (first.needs_api or first.takes_api)
    )


def single(fault: Fault, rng: random.Random) -> Round:
    """Return a round with only this fault."""
    return Round((_injection(fault, rng, rng.choice(fault.roles), 0.0),))


def piece(seed: int, index: int, faults: Mapping[str, Fault], *, rounds: int, pairs: float) -> tuple[Round, ...]:
    """The rounds of piece `index`; a round is a pair with probability `pairs`. Deterministic."""
    rng = random.Random(f"{seed}/{index}")
    return tuple(_round(rng, list(faults.values()), pair=rng.random() < pairs) for _ in range(rounds))


def _round(rng: random.Random, faults: Sequence[Fault], *, pair: bool) -> Round:
    first = rng.choice(faults)
    others = [f for f in faults if compatible(first, f)]
    if not pair or not others:
        return single(first, rng)
    second = rng.choice(others)
    role = rng.choice(first.roles)
    roles = [r for r in second.roles if second.name != first.name or r != role]
    first_injection = _injection(first, rng, role, 0.0)
    return Round(
        (first_injection, _injection(second, rng, rng.choice(roles), round(rng.random() * rng.choice(GAPS), 2)))
    )


def _injection(fault: Fault, rng: random.Random, role: str, at: float) -> Injection:
    return Injection(fault.name, role, at, round(rng.uniform(*fault.hold), 2))
