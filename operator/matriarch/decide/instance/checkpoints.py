"""Decide from the duration of checkpoints whether a primary can shut down in time. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

_GAIN = 0.9  # a checkpoint must take at most this share of the previous one's time to justify another


def next_step(durations: Sequence[float], stop_wait: float) -> Literal["stop", "repeat", "abort"]:
    """Return what follows consecutive checkpoints of these `durations`, if a shutdown may take `stop_wait` seconds."""
    last = durations[-1]
    if last <= stop_wait / 3:
        return "stop"
    if len(durations) == 1 or last <= durations[-2] * _GAIN:
        return "repeat"
    # The shutdown has about as much to write as the last checkpoint, but does not share the disk with clients.
    return "stop" if last <= stop_wait else "abort"
