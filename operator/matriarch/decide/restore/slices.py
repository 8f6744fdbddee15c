"""Decide how far the slices of a segment reach. Pure.

A slice is a part of the open WAL segment, which the archiver stores so that it need not close the segment. Slices count
only where the whole segment is missing, and a recovery ends with them. LSNs are byte positions.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch


@dataclass(frozen=True, slots=True)
class Slice:
    """The WAL from `start` to `end`, where a record ends. It is empty if only the time has advanced."""

    timeline: int
    start: int
    end: int
    until: datetime
    """Every commit that was acknowledged by this time lies before `end`."""
    is_damaged: bool = False

    @property
    def number(self) -> int:
        """The number of its segment."""
        return self.start // SEGMENT_SIZE


@dataclass(frozen=True, slots=True)
class OpenSegment:
    """The beginning of a segment, as far as `slices` have it without a gap."""

    end: int
    slices: tuple[Slice, ...] = ()
    until: datetime | None = None
    is_broken: bool = False
    """A slice after `end` is missing or damaged."""


def join_slices(stored: Iterable[Slice], timeline: int, number: int, history: Iterable[Switch] = ()) -> OpenSegment:
    """Return the beginning of a segment, without the WAL after the point where `history` leaves its timeline.

    Slices overlap after a repair, a change of key, and a restart of the archiver.
    """
    end = number * SEGMENT_SIZE
    fork = next((switch.lsn for switch in history if switch.parent == timeline), end + SEGMENT_SIZE)
    own = [each for each in stored if (each.timeline, each.number) == (timeline, number) and each.start <= fork]
    chain: list[Slice] = []
    until = None
    for each in sorted(own, key=lambda each: (each.end, each.until)):
        if each.is_damaged or each.start > end or (each.end > fork and end == fork):
            continue
        chain = [earlier for earlier in chain if earlier.start < each.start] + [each]
        end = min(each.end, fork)
        if each.end <= fork:
            until = each.until
    is_broken = any(min(each.end, fork) > end for each in own)
    return OpenSegment(end, tuple(chain), until, is_broken)
