"""Exponential backoff, in seconds or as a timedelta."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from itertools import count
from typing import TypeVar

Delay = TypeVar("Delay", float, timedelta)

_MAX_DOUBLINGS = 20  # keeps a long series of failures from overflowing


def backoff(failures: int, first: Delay, longest: Delay) -> Delay:
    """Return the delay after this many consecutive failures: `first` after one, and then doubling up to `longest`."""
    return min(first * 2.0 ** min(failures - 1, _MAX_DOUBLINGS), longest)


def backoffs(first: float, longest: float) -> Iterator[float]:
    """Return the endless series of those delays."""
    return (backoff(failures, first, longest) for failures in count(1))
