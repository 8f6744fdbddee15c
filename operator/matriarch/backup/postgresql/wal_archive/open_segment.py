"""Store the open segment in slices, put them together again, and delete them. All calls block.

Closing a segment stalls commits, and sends its padding to every replica. A slice has only the new records, and takes
nothing from the server. `decide/restore/slices.py` decides which slices a recovery uses.

An archiver stores slices only for the segment that follows its last whole one, on the same timeline. They therefore
also prove that the segment before them was once stored.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from pathlib import Path

from matriarch.backup.postgresql.wal_archive.fault_records import record_fault, shows_damage
from matriarch.backup.postgresql.wal_archive.flushed_wal import NewWal
from matriarch.backup.postgresql.wal_archive.listing import Listing, SegmentFault, read_slices
from matriarch.backup.postgresql.wal_archive.names import SLICES, SliceName, WalName, parse
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.common.workers import map_ahead
from matriarch.decide.restore.recovery_window import all_timeline_starts, timeline_at
from matriarch.decide.restore.slices import OpenSegment, Slice, join_slices
from matriarch.decide.restore.wal_gaps import SETTLED_AFTER
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import Switch
from matriarch.repository.stores.base import Store, delete_all

REVIEW_SECONDS = 60.0  # between a writer's checks that the store still has its slices
OPEN_MARK = b"matriarch:slices"
"""Ends a segment that a standby got from slices, so that its own archiver takes it for neither whole nor damaged."""
_DOWNLOADS = 4


class SliceWriter:
    """Stores the slices of one segment. `end` is the LSN at which the next one starts."""

    def __init__(self, segment: WalName) -> None:
        self.segment = segment
        self.end = segment.start
        self.began_at: float | None = None  # when the first slice was stored, by the monotonic clock
        self._reviewed_at = 0.0
        self._key_id = ""

    def store(self, repository: WalRepository, new: NewWal, until: datetime) -> None:
        name = SliceName.of(Slice(self.segment.timeline, new.start, new.end, until))
        repository.put(name, new.data)
        self.end = new.end
        if self.began_at is None:
            self.began_at = self._reviewed_at = time.monotonic()

    def review(self, repository: WalRepository) -> None:
        """Go back to before any slice that a recovery may be unable to read: lost, damaged, or with an earlier key."""
        if (key_id := repository.current_key_id()) != self._key_id:
            self._key_id = key_id
            self.end = self.segment.start
        if self.began_at is None or time.monotonic() - self._reviewed_at < REVIEW_SECONDS:
            return
        self.end = min(self.end, find_open_segment(repository.store, self.segment).end)
        self._reviewed_at = time.monotonic()


def find_open_segment(store: Store, segment: WalName, history: Sequence[Switch] = ()) -> OpenSegment:
    """List the slices that a recovery along `history` would use for this segment."""
    number = segment.start // SEGMENT_SIZE
    timeline = timeline_at(all_timeline_starts(segment.timeline, history), max(number - 1, 0))
    stored = read_slices(store, WalName(segment_name(timeline, segment.start), "segment"))
    return join_slices(stored, timeline, number, history)


def read_open_segment(
    repository: WalRepository, found: OpenSegment, earlier: tuple[OpenSegment, bytes] | None = None
) -> bytes:
    """Return the segment's bytes up to `found.end`. Raises Refused, Corrupt or Unavailable, and records damage.

    `earlier` is the argument and result of a previous call, whose slices need no second download.
    """

    def download(each: Slice) -> bytes:
        name = SliceName.of(each)
        try:
            data = repository.get(name)
        except (Corrupt, Refused) as error:
            if shows_damage(error.reason):
                record_fault(repository.store, name, SegmentFault.DAMAGED)
            raise
        if data is None:
            raise Refused(f"{name} has left the archive meanwhile.", reason=Reason.WAL_MISSING)
        return data

    joined = bytearray()
    needed = found.slices
    if earlier is not None and needed[: len(earlier[0].slices)] == earlier[0].slices:
        joined += earlier[1]
        needed = needed[len(earlier[0].slices) :]
    for each, data in zip(needed, map_ahead(download, needed, _DOWNLOADS), strict=True):
        joined[each.start % SEGMENT_SIZE :] = data
    return bytes(joined[: found.end % SEGMENT_SIZE])


def padded(beginning: bytes) -> bytes:
    """Return a segment whose WAL ends after these bytes."""
    return beginning.ljust(SEGMENT_SIZE, b"\0")


def has_local_copy(pg_wal: Path, segment: WalName, beginning: bytes) -> bool:
    """Return whether pg_wal has this WAL on any timeline. PostgreSQL would replace a longer copy with the archive's."""
    for path in pg_wal.glob(f"????????{segment.text[8:]}"):
        try:
            with path.open("rb") as file:
                if file.read(len(beginning)) == beginning:
                    return True
        except FileNotFoundError:
            continue
    return False


def delete_slices(store: Store, listing: Listing, before: int = 0) -> None:
    """Delete the slices of the segments that are stored whole, or that end by the LSN `before`.

    A recovery that was planned just before the whole segment arrived may still read them, so they stay a little longer.
    """
    settled = store.now() - SETTLED_AFTER

    def is_unneeded(segment: WalName) -> bool:
        key = (segment.timeline, segment.start // SEGMENT_SIZE)
        if segment.end <= before:
            return True
        return key in listing.segments and key not in listing.segments.damaged and listing.segments[key] < settled

    def unneeded_keys() -> Iterator[str]:
        for entry in store.list(SLICES):
            segment = parse(entry.key.rpartition("/")[2].partition(".")[0])
            if segment is not None and segment.kind == "segment" and is_unneeded(segment):
                yield entry.key

    delete_all(store, unneeded_keys())
