"""Read from a store how far a server's continuous backup can be restored, without the server or `serve`.

All calls block. `keys` must be empty for an unencrypted archive.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from datetime import datetime
from functools import partial

from matriarch.backup.continuous import StreamEnd
from matriarch.backup.postgresql.continuous.folder import good_bases
from matriarch.backup.postgresql.wal_archive.idle_record import find_idle_record
from matriarch.backup.postgresql.wal_archive.listing import read_listing, read_segment
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.restorable import base_of, end_of
from matriarch.backup.postgresql.wal_archive.stored_segment import last_replayable_commit
from matriarch.common.errors import Corrupt, Refused
from matriarch.decide.restore.pitr import Target
from matriarch.decide.restore.recovery_window import reach
from matriarch.jobs.spec import WalPoint
from matriarch.postgres.lsn import format_lsn
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import parse_timestamp
from matriarch.repository.stores.base import Store


@dataclass(frozen=True, slots=True)
class CaughtUp:
    """Every commit up to `time` is archived, and lies before `position`."""

    time: datetime
    position: WalPoint

    def covering(self, target: Target) -> WalPoint | None:
        """Return the position if it shows a recovery that no commit before its target time is missing."""
        is_covered = target.kind == "time" and datetime.fromisoformat(target.value) <= self.time
        return self.position if is_covered else None


def has_archive(store: Store) -> bool:
    return any(store.list("wal"))


def last_caught_up(store: Store, keys: tuple[Kek, ...]) -> CaughtUp | None:
    """Return what the archiver recorded last. Full segments may have followed since."""
    if (record := find_idle_record(store, keys, None)) is None:
        return None
    next_segment = WalName(record.segment, "segment")
    return CaughtUp(record.until, WalPoint(timeline=next_segment.timeline, lsn=format_lsn(next_segment.start)))


def restorable_until(store: Store, keys: tuple[Kek, ...]) -> datetime | None:
    end = stream_end(store, keys)
    return end.until if end else None


def stream_end(store: Store, keys: tuple[Kek, ...]) -> StreamEnd | None:
    """Return a time up to which a recovery gets every commit, or None without WAL or a good base backup.

    The time of an upload proves nothing, because a backlog arrives long after it was written. Only the WAL after the
    newest base backup is listed. Raises MatriarchError.
    """
    if not has_archive(store) or not (bases := good_bases(store, keys, 1)):
        return None
    body = bases[0].manifest.body
    base = base_of(body)
    system = int(body.origin.system_identifier)
    record = find_idle_record(store, keys, system)  # first, so that the listing has all WAL before it
    listing = read_listing(store, end_of(body))
    connected = reach(base, base.timeline, (), listing.segments)

    times = [parse_timestamp(body.started)]
    if record is not None:
        next_segment = WalName(record.segment, "segment")
        if next_segment.timeline == base.timeline and next_segment.start <= connected.last:
            times.append(record.until)
    is_recorded = record is not None and record.continues(base.timeline, connected.last)
    if connected.last_segment is not None and not is_recorded:
        with contextlib.suppress(Refused, Corrupt):  # `verify` reports a segment that cannot be read.
            read = partial(read_segment, store, listing, keys, system)
            if (commit := last_replayable_commit(read, listing.segment(*connected.last_segment).name)) is not None:
                times.append(commit)
    return StreamEnd(max(times), connected.gap)
