"""Decide when the volumes should grow. Pure.

They grow well before they are full, because some providers allow only one expansion every few hours.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from matriarch.common.progress import size
from matriarch.decide.autoscaling.decision import Change, Obstacle
from matriarch.decide.cluster.volume_growth import Expansion

GIB = 1 << 30
MIN_STEP = 1.2
MAX_BURST_STEP = 2
HEADROOM = 0.85  # after an expansion, the expected use is at most this part of the threshold


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeUsage:
    instance: str
    capacity_bytes: int  # of the file system, which is a little less than the claim's
    used_bytes: int
    inactive_slot_bytes: int = 0  # WAL that only an inactive replication slot retains
    forecast_bytes: float | None = None  # in 24 hours
    growth_per_second: float = 0  # of growth that is going on now


@dataclass(frozen=True, slots=True, kw_only=True)
class GrowthPolicy:
    max_bytes: int
    threshold: float
    cooldown: timedelta


def next_size(
    usages: list[VolumeUsage],
    requested: int,
    policy: GrowthPolicy,
    since_growth: timedelta | None,
    expansion: Expansion | None = None,
) -> Change[int] | Obstacle | None:
    """Return the new size of all volumes in bytes. `requested` is the size that was last requested."""
    if expansion is not None:
        # A larger request would not help these volumes. But one that only waits, as on a lost node, must not keep the
        # others from growing.
        expanded = [usage for usage in usages if usage.instance not in expansion.instances]
        decision = None if expansion.failed else next_size(expanded, requested, policy, since_growth)
        return decision or Obstacle(expansion.reason, f"{expansion.message} No larger size is requested meanwhile.")
    full = [usage for usage in usages if _needed(usage) >= usage.capacity_bytes * policy.threshold]
    if not full:
        return _slot_obstacle(usages, policy)
    worst = max(full, key=_needed)
    evidence = f"{worst.instance} uses {size(worst.used_bytes)} of {size(worst.capacity_bytes)}"
    if worst.forecast_bytes is not None and worst.forecast_bytes > worst.used_bytes:
        evidence += f", and is forecast to use {size(int(worst.forecast_bytes))} in 24 hours"
    if requested >= policy.max_bytes:
        return Obstacle("MaxSizeReached", f"{evidence}. Raise autoscaling.storage.maxSize, or free some space.")
    if since_growth is not None and since_growth < policy.cooldown:
        return Obstacle("CoolingDown", f"{evidence}. The volumes grow again after the cooldown.")
    wanted = max(requested * MIN_STEP, _needed(worst) / (policy.threshold * HEADROOM))
    if _trusts_forecast(worst):
        # The new size should last through the cooldown. But the growth can end at any time, and volumes never shrink.
        after_cooldown = worst.used_bytes + worst.growth_per_second * policy.cooldown.total_seconds()
        wanted = max(wanted, min(after_cooldown / HEADROOM, requested * MAX_BURST_STEP))
    return Change(min(-(-int(wanted) // GIB) * GIB, policy.max_bytes), f"{evidence}.")


def _needed(usage: VolumeUsage) -> float:
    own = usage.used_bytes - usage.inactive_slot_bytes
    return max(own, usage.forecast_bytes or 0) if _trusts_forecast(usage) else own


def _trusts_forecast(usage: VolumeUsage) -> bool:
    """A forgotten slot would fill any volume. While its WAL is a large part of the use, it also bends the forecast."""
    return usage.inactive_slot_bytes < usage.used_bytes / 20


def _slot_obstacle(usages: list[VolumeUsage], policy: GrowthPolicy) -> Obstacle | None:
    for usage in usages:
        if usage.used_bytes >= usage.capacity_bytes * policy.threshold:
            message = (
                f"An inactive replication slot retains {size(usage.inactive_slot_bytes)} of WAL on {usage.instance}, "
                "and volumes do not grow for that. Start its consumer, or drop the slot; `matriarch insights` names it."
            )
            return Obstacle("InactiveSlot", message)
    return None
