"""Recommend CPU and memory requests from the history. Pure.

All instances get the same requests, because any of them can become the primary.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

from matriarch.common.progress import size
from matriarch.decide.autoscaling.decision import Change
from matriarch.reports.insights import History

HISTORY_SECONDS = 7 * 86_400
MIN_HISTORY_SECONDS = 86_400  # one daily cycle
CPU_MARGIN = 1.25
MEMORY_MARGIN = 1.5  # the history has means, and PostgreSQL also needs the page cache
WORTH_A_RESTART = 0.2
MIB = 1 << 20
_LEAST = {"cpu": 0.1, "memory": 256 * MIB}


def recommend(history: History, limits: Mapping[str, float]) -> Change[dict[str, float]] | None:
    """Return CPU in cores and memory in bytes, within the limits. Return None with less than a day of samples."""
    cpu: dict[float, float] = {}
    for point in history.points:
        if point.cpu_cores is not None:
            cpu[point.time] = max(cpu.get(point.time, 0), point.cpu_cores)
    if len(cpu) * history.step_seconds < MIN_HISTORY_SECONDS:
        return None
    busy = sorted(cpu.values())[math.ceil(len(cpu) * 0.95) - 1]
    peak = max(point.memory_bytes or 0 for point in history.points)
    wanted = {
        "cpu": math.ceil(busy * CPU_MARGIN * 20) / 20,
        "memory": math.ceil(peak * MEMORY_MARGIN / (64 * MIB)) * 64 * MIB,
    }
    within = {name: min(max(value, _LEAST[name]), limits.get(name, math.inf)) for name, value in wanted.items()}
    days = len(cpu) * history.step_seconds / 86_400
    return Change(
        within, f"In {days:.1f} days, 95% of CPU use was within {busy:.2f} cores, and memory within {size(peak)}."
    )


def is_worth_a_restart(current: Mapping[str, float], recommended: Mapping[str, float]) -> bool:
    return any(
        name not in current or abs(value - current[name]) > current[name] * WORTH_A_RESTART
        for name, value in recommended.items()
    )


def as_quantities(requests: Mapping[str, float]) -> dict[str, str]:
    return {"cpu": f"{math.floor(requests['cpu'] * 1000 + 1e-6)}m", "memory": f"{int(requests['memory']) // MIB}Mi"}
