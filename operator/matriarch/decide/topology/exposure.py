"""Combine the members' potential data loss into that of a multi-primary or sharded cluster. Pure."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from datetime import datetime

from matriarch.decide.backup.objectives import Exposure, ObjectiveFacts, exposure, exposure_cause


def sharded_exposure(
    members: Mapping[str, ObjectiveFacts], covered_until: datetime | None, now: datetime, delay: str
) -> Exposure:
    """Every member is needed, and only up to their newest common restore point. `delay` is what holds up the next."""
    age = None if covered_until is None else max((now - covered_until).total_seconds(), 0.0)
    cause = "there is no restore point yet." if age is None else "the newest restore point is older than that."
    return max([*_each(members), Exposure(age, f"{cause} {delay}".strip())], key=_seconds)


def writers_exposure(
    members: Mapping[str, ObjectiveFacts], lags: Sequence[int | None], behind_for: float | None = None
) -> Exposure:
    """One writer's archive is enough while it receives the others' writes. A lag is None while its link is down.

    `behind_for` is the age of `status.topology.linksBehindSince`.
    """
    exposures = sorted(_each(members), key=_seconds) or [Exposure(None, "no writer is active yet.")]
    best = exposures[0]
    worst = exposures[-1]
    if behind_for is not None:
        cause = "a link between the writers is down or late, or was so until recently."
        return max([worst, Exposure(behind_for, cause)], key=_seconds)
    if best.seconds is None or not lags or None in lags:
        return worst
    if lag := max(lag or 0 for lag in lags):
        return Exposure(best.seconds + lag, f"replication between the writers lags, or {best.cause}")
    return best


def _each(members: Mapping[str, ObjectiveFacts]) -> list[Exposure]:
    return [Exposure(exposure(facts), f"on {name}, {exposure_cause(facts)}") for name, facts in members.items()]


def _seconds(found: Exposure) -> float:
    return math.inf if found.seconds is None else found.seconds
