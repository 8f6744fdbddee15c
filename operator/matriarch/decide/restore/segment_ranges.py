"""The segments of a WAL archive, as ranges of consecutive numbers. Pure.

An archive can have millions of segments, but it has few gaps and timelines, so decisions step from range to range. Only
the time of each upload is kept per segment, in eight bytes.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right, insort
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from matriarch.decide.restore.slices import Slice

NO_END = 1 << 64
_BLOCK = 256  # segments whose latest upload is remembered together


@dataclass(slots=True)
class SegmentRange:
    """The segments of a timeline from `first` up to, but not including, `end`."""

    timeline: int
    first: int
    end: int
    position: int
    """How many segments were added before `first`."""

    def part(self, first: int, end: int) -> SegmentRange:
        first = max(first, self.first)
        return SegmentRange(self.timeline, first, min(end, self.end), self.position + first - self.first)


def _end_of(segments: SegmentRange) -> tuple[int, int]:
    return segments.timeline, segments.end


class SegmentRanges(Mapping[tuple[int, int], datetime]):
    """Maps (timeline, segment number) to the time when the store received the segment. `ranges` is sorted.

    The segments that are known to be `damaged`, or to have an `unreplayable` record, are in `ranges` too.
    `slices` belong to segments that are not.
    """

    def __init__(self) -> None:
        self.ranges: list[SegmentRange] = []
        self.damaged: set[tuple[int, int]] = set()
        self.unreplayable: set[tuple[int, int]] = set()
        self.slices: list[Slice] = []
        self._times = array("d")
        self._block_latest: list[float] = []
        self._latest: dict[tuple[int, int], datetime] = {}

    @classmethod
    def of(cls, segments: Mapping[tuple[int, int], datetime]) -> SegmentRanges:
        if isinstance(segments, SegmentRanges):
            return segments
        result = cls()
        for (timeline, number), stored in sorted(segments.items()):
            result.add(timeline, number, stored)
        return result

    def add(self, timeline: int, number: int, stored: datetime) -> bool:
        """Add a segment, and return whether it is new. Ranges form when segments are added in order."""
        position = len(self._times)
        last = self.ranges[-1] if self.ranges else None
        if last and _end_of(last) == (timeline, number) and last.position + number - last.first == position:
            last.end += 1
        elif (timeline, number) in self:
            return False
        else:
            insort(self.ranges, SegmentRange(timeline, number, number + 1, position), key=_end_of)
        self._times.append(stored.timestamp())
        if len(self._times) % _BLOCK == 0:
            self._block_latest.append(max(self._times[-_BLOCK:]))
        return True

    def __getitem__(self, key: tuple[int, int]) -> datetime:
        timeline, number = key
        for segment_range in self.between(timeline, number, number + 1):
            return self.time_at(segment_range.position)
        raise KeyError(key)

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return ((span.timeline, number) for span in self.ranges for number in range(span.first, span.end))

    def __len__(self) -> int:
        return sum(span.end - span.first for span in self.ranges)

    @property
    def timelines(self) -> set[int]:
        return {span.timeline for span in self.ranges}

    def time_at(self, position: int) -> datetime:
        return datetime.fromtimestamp(self._times[position], UTC)

    def end_of_timeline(self, timeline: int) -> int:
        """Return the number after the timeline's last segment, or 0 if it has none."""
        index = bisect_left(self.ranges, (timeline, NO_END), key=_end_of) - 1
        return self.ranges[index].end if index >= 0 and self.ranges[index].timeline == timeline else 0

    def between(self, timeline: int, first: int, end: int) -> Iterator[SegmentRange]:
        for index in range(bisect_right(self.ranges, (timeline, first), key=_end_of), len(self.ranges)):
            segment_range = self.ranges[index]
            if segment_range.timeline != timeline or max(first, segment_range.first) >= end:
                return
            yield segment_range.part(first, end)

    def along(self, begins: Sequence[tuple[int, int]], first: int, end: int = NO_END) -> Iterator[SegmentRange]:
        """Yield the ranges that a recovery would read, in order. `begins` has each timeline with its first segment."""
        legs = []
        for timeline, begin in reversed(begins):
            legs.append((timeline, max(first, begin), end))
            end = min(end, begin)
        for leg in reversed(legs):
            yield from self.between(*leg)

    def select(self, parts: Iterable[SegmentRange]) -> SegmentRanges:
        """Return a read-only view of some parts of these ranges."""
        view = copy(self)
        view.ranges = sorted((part for part in parts if part.first < part.end), key=_end_of)
        return view

    def without(self, segments: Iterable[tuple[int, int]]) -> SegmentRanges:
        ranges = list(self.ranges)
        for timeline, number in set(segments):
            if (timeline, number) in self:
                index = bisect_right(ranges, (timeline, number), key=_end_of)
                ranges[index : index + 1] = [ranges[index].part(0, number), ranges[index].part(number + 1, NO_END)]
        return self.select(ranges)

    def without_slices(self, useless: Container[Slice]) -> SegmentRanges:
        """Return a read-only view in which these slices count as damaged."""
        view = copy(self)
        view.slices = [replace(each, is_damaged=True) if each in useless else each for each in self.slices]
        return view

    def earliest_upload(self, segments: SegmentRange) -> datetime:
        end = segments.position + segments.end - segments.first
        return datetime.fromtimestamp(min(self._times[segments.position : end]), UTC)

    def latest_upload(self, segments: SegmentRange) -> datetime:
        """Uploads finish out of order, so this need not be the time of the last segment."""
        start = segments.position
        end = start + segments.end - segments.first
        if (start, end) not in self._latest:
            first_block = -(-start // _BLOCK)
            end_block = end // _BLOCK
            before = self._times[start : min(end, first_block * _BLOCK)]
            after = self._times[max(start, end_block * _BLOCK) : end]
            latest = max([*before, *self._block_latest[first_block:end_block], *after])
            self._latest[start, end] = datetime.fromtimestamp(latest, UTC)
        return self._latest[start, end]

    def newest_first(self) -> Iterator[tuple[int, int]]:
        for span in reversed(self.ranges):
            yield from ((span.timeline, number) for number in reversed(range(span.first, span.end)))
