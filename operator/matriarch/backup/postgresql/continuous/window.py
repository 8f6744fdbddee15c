"""Read from a store how far a server's continuous backup can be restored, without the server or `serve`.

All calls block. `keys` must be empty for an unencrypted archive.
"""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from matriarch.backup.continuous import BASE_SCHEDULE, StreamEnd
from matriarch.backup.postgresql.continuous.folder import good_bases
from matriarch.backup.postgresql.wal_archive.fault_records import has_gap_notice
from matriarch.backup.postgresql.wal_archive.idle_record import find_idle_record
from matriarch.backup.postgresql.wal_archive.listing import Listing, histories, read_listing
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.restorable import LastCommits, base_of, end_of, restorable
from matriarch.common.errors import Corrupt, Refused
from matriarch.decide.restore.pitr import Target
from matriarch.decide.restore.recovery_window import IdleRecord, RecoveryRange, newest_timeline, reach
from matriarch.jobs.spec import WalPoint
from matriarch.postgres.lsn import format_lsn, segment_name
from matriarch.postgres.timeline import Switch, history_file
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import parse_timestamp, timestamp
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
    newest base backup is listed. With a fault, the time is the last before it, and is either a valid recovery target or
    the start of that backup. Raises MatriarchError.
    """
    if not has_archive(store) or not (bases := good_bases(store, keys, 1)):
        return None
    body = bases[0].manifest.body
    base = base_of(body)
    system = int(body.origin.system_identifier)
    record = find_idle_record(store, keys, system)  # first, so that the listing has all WAL before it
    listing = read_listing(store, end_of(body))
    lines, _ = histories(store, listing, keys, system)
    timeline, line = newest_timeline(base, lines)
    connected = reach(base, timeline, line, listing.segments)
    fault = connected.gap or _hidden_gap(connected, listing, lines, record)

    times = [parse_timestamp(body.started)]
    if record is not None and not connected.is_blocked and _is_reached(record, connected, line):
        times.append(record.until)
    if (idle := connected.idle_record(record)) is not None:
        times.append(idle.until)
    else:
        try:
            commit = LastCommits(store, listing, keys, system).of(replace(connected, gap=fault))
        except (Refused, Corrupt) as error:
            return StreamEnd(times[0], fault or str(error))
        times += filter(None, [commit])
    return StreamEnd(max(times), fault)


def _is_reached(record: IdleRecord, connected: RecoveryRange, line: tuple[Switch, ...]) -> bool:
    """Return whether the range has all WAL before the record's segment."""
    next_segment = WalName(record.segment, "segment")
    ancestors = [switch.parent for switch in line if switch.lsn >= next_segment.start]
    return next_segment.timeline in (connected.timeline, *ancestors) and next_segment.start <= connected.last


def _hidden_gap(connected: RecoveryRange, listing: Listing, readable: Container[int], record: IdleRecord | None) -> str:
    """Describe a loss that no later segment of the range's timeline reveals."""
    for timeline in sorted(listing.segments.timelines):
        if timeline > connected.timeline and timeline not in readable:
            return f"{history_file(timeline)} is missing or damaged."
    if record is not None:
        next_segment = WalName(record.segment, "segment")
        if next_segment.timeline == connected.timeline and next_segment.start > connected.last:
            return f"{segment_name(connected.timeline, connected.last)} is missing."
    return ""


def earlier_gap(store: Store, keys: tuple[Kek, ...], days: int) -> str:
    """Describe the newest gap that a base backup has closed in the last `days`, or return "". Raises MatriarchError.

    This takes one request, unless a gap was noticed in that period.
    """
    since = store.now() - timedelta(days=days)
    if not has_gap_notice(store, since):
        return ""
    contents = restorable(store, keys)
    # A physical backup that was taken by hand may be older than the archive.
    bases = {backup.id: backup for backup in contents.backups if backup.manifest.body.schedule == BASE_SCHEDULE}
    causes = {}  # by the time after which a base backup is of no use
    for span in contents.recovery.reaches:
        if (base := bases.get(span.backup)) is None:
            continue
        if not base.is_good:
            causes[span.first_time] = f"the base backup {base.id} is damaged."
        elif span.gap:
            causes[span.last_time] = span.gap
    for lost in sorted(causes, reverse=True):
        resumed = next((first for first, last in contents.windows if last > lost), None)
        if resumed is not None and resumed > max(lost, since):
            period = f"between {timestamp(lost)} and {timestamp(resumed)}"
            return f"Times {period} cannot be restored: in {store.address}, {causes[lost]} Later times can."
    return ""
