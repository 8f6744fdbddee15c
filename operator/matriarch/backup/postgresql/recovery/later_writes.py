"""Search a store for writes after the end of a restore, and describe them. All calls block."""

from __future__ import annotations

from datetime import timedelta

from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.names import SliceName
from matriarch.backup.postgresql.wal_archive.restorable import end_of
from matriarch.decide.restore.later_writes import Evidence, is_safety_backup, newest_after
from matriarch.decide.restore.pitr import Archive, Route
from matriarch.postgres.timeline import WalPosition
from matriarch.repository.manifest_body import Body
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.names import parse_timestamp, timestamp
from matriarch.repository.stores.base import Store

_MAX_STOP_DELAY = timedelta(minutes=10)
"""A cluster that archived WAL for longer after a safety backup was not replaced by that Restore."""


def find_evidence(store: Store, body: Body) -> list[Evidence]:
    """List the newest backups, and the ends of the WAL after this backup.

    Call it before the replay, since a running source keeps adding to them.
    """
    listing = read_listing(store, end_of(body))
    wal = [listing.segment(segment_range.timeline, segment_range.end - 1) for segment_range in listing.segments.ranges]
    wal += [file for file in listing.others if file.name.holds_wal]
    evidence = [Evidence(f"WAL file {f.name}", WalPosition(f.name.timeline, f.name.start + 1), f.modified) for f in wal]
    for file in listing.others:
        if isinstance(file.name, SliceName) and (part := file.name.part).end > part.start:
            position = WalPosition(part.timeline, part.start + 1)
            evidence.append(Evidence(f"a slice of WAL file {file.name.text[:24]}", position, file.modified))
    return evidence + [_evidence_of_backup(manifest.body) for manifest in ManifestIndex(store).recent()]


def after_backup(store: Store, body: Body) -> str:
    """Return a warning if the backup alone does not have the store's latest data."""
    later = newest_after(_evidence_of_backup(body).position, (), find_evidence(store, body))
    return f"{_describe(later)} {_safety_warning(body)}".strip()


def after_replay(evidence: list[Evidence], body: Body, archive: Archive, route: Route, replayed: int) -> str:
    """Return a warning if a replay to the end of the archive, at the LSN `replayed`, left out later writes."""
    end = WalPosition(route.timeline, max(route.end, replayed))
    if route.idle is not None:
        evidence = [
            write
            for write in evidence
            if not route.idle.covers(write.position.timeline, write.position.lsn, write.time)
        ]
    warning = _describe(newest_after(end, archive.histories.get(route.timeline, ()), evidence))
    if route.lacks and replayed <= route.end:
        warning = f"{warning or 'Later writes were not restored.'} The archive lacks {route.lacks}."
    was_replaced = route.until - parse_timestamp(body.finished) < _MAX_STOP_DELAY
    safety_warning = _safety_warning(body) if was_replaced else ""
    return f"{warning} {safety_warning}".strip()


def _evidence_of_backup(body: Body) -> Evidence:
    time = body.started if body.physical is None else body.finished
    return Evidence(f"backup {body.id}", end_of(body), parse_timestamp(time))


def _describe(later: Evidence | None) -> str:
    return f"Later writes were not restored: the store has {later.name} of {timestamp(later.time)}." if later else ""


def _safety_warning(body: Body) -> str:
    if not is_safety_backup(body.resource):
        return ""
    return (
        f"{body.resource} is the safety backup of an in-place Restore. If that Restore completed, this is the data "
        "that it replaced, without any writes made after it."
    )
