"""Decide when the archiver of one server closes a segment, holds WAL and takes a base backup. Pure.

LSNs are byte positions. `archived` is always the start of the first segment that is not in the store.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.postgres.lsn import SEGMENT_SIZE, skip_page_header

MAX_BASE_AGE = timedelta(days=7)
MIN_BASE_AGE = timedelta(days=1)
MAX_REPLAYED_SEGMENTS = 2000
"""A recovery fetches and replays each of them."""
_ALWAYS_RETAINED = 4 * SEGMENT_SIZE  # With its default min_wal_size, a server has that many files in any case.
MAX_BASES_PER_HOUR = 3
"""A store that is too slow causes one gap after another, and base backups would slow it down further."""

_MAX_SAMPLES = 1000


def segment_floor(lsn: int) -> int:
    return lsn - lsn % SEGMENT_SIZE


@dataclass(frozen=True, slots=True)
class WalSample:
    """The server's state at one time. The snapshot changes whenever a transaction that has written ends."""

    time: datetime
    snapshot: str
    inserted: int
    flushed: int
    tablespaces: tuple[str, ...] = ()  # other than the built-in ones; no base backup is possible with one
    has_outside_tablespace: bool = False  # one that is not in the data directory

    @property
    def is_at_boundary(self) -> bool:
        """Whether the open segment is still empty."""
        return self.inserted <= skip_page_header(segment_floor(self.inserted))

    @property
    def needs(self) -> int:
        """The position that the archive must reach to have every commit up to `time`."""
        return segment_floor(self.inserted) + (0 if self.is_at_boundary else SEGMENT_SIZE)

    @property
    def closed(self) -> int:
        """The end of the last complete segment."""
        return segment_floor(self.flushed)


class Coverage:
    """Derives from samples the time up to which archived WAL has every commit, without reading any record."""

    def __init__(self, first: WalSample) -> None:
        self.latest = first
        self._by_need = {first.needs: first}

    def add(self, sample: WalSample) -> None:
        self.latest = sample
        self._by_need[sample.needs] = sample
        if len(self._by_need) > _MAX_SAMPLES:
            del self._by_need[min(self._by_need)]

    def complete_until(self, archived: int) -> datetime | None:
        """Return None if no sample is old enough. The time advances while no transaction ends."""
        covered = self._covered(archived)
        if covered is None:
            return None
        return self.latest.time if covered.snapshot == self.latest.snapshot else covered.time

    def has_open_commits(self, archived: int) -> bool:
        """Return whether a commit may be missing from the archive."""
        covered = self._covered(archived)
        return covered is None or covered.snapshot != self.latest.snapshot

    def _covered(self, archived: int) -> WalSample | None:
        reached = [need for need in self._by_need if need <= archived]
        return self._by_need[max(reached)] if reached else None


def retained_wal_limit(max_wal_size: int, free_in_full_store: int | None) -> int:
    """Return how much WAL may wait on the server. `free_in_full_store` is None unless a local store refuses WAL.

    The store may be on the server's disk. The WAL that waits then takes at most half of the reserve, because the free
    space falls as the WAL grows.
    """
    if free_in_full_store is None:
        return max_wal_size
    return min(max_wal_size, max(free_in_full_store, _ALWAYS_RETAINED))


def slot_position(archived: int, flushed: int, limit: int) -> int:
    """Return the LSN from which the server should keep WAL. Beyond `limit`, its disk matters more than the archive."""
    return archived if flushed - archived <= limit else segment_floor(flushed)


def is_base_due(bases: Sequence[BaseBackup], connected_from: int, archived: int, now: datetime) -> bool:
    """`bases` are the good ones, newest first. The archive has no gap between `connected_from` and `archived`."""
    if sum(now - base.finished < timedelta(hours=1) for base in bases) >= MAX_BASES_PER_HOUR:
        return False
    if not bases or bases[0].stop < connected_from:
        return True
    age = now - bases[0].finished
    replayed_segments = (archived - bases[0].stop) // SEGMENT_SIZE
    return age >= MAX_BASE_AGE or (age >= MIN_BASE_AGE and replayed_segments >= MAX_REPLAYED_SEGMENTS)
