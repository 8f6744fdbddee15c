"""Search a store for writes after the end of a restore, and describe them. All calls block."""

from __future__ import annotations

from datetime import timedelta

from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.decide.restore.later_writes import Evidence, is_safety_backup, newest_after
from matriarch.decide.restore.pitr import Archive, Route
from matriarch.postgres.lsn import parse_lsn
from matriarch.postgres.timeline import WalPosition
from matriarch.repository.catalog import read_catalog
from matriarch.repository.manifest_body import Body
from matriarch.repository.names import parse_timestamp, timestamp
from matriarch.repository.stores.base import Store

_STOPS_WITHIN = timedelta(minutes=10)
"""A cluster that archived WAL for longer after a safety backup was not replaced by that Restore."""


def find_evidence(store: Store) -> list[Evidence]:
    """List the WAL and backups. Call it before the replay, since a running source keeps adding to them."""
    wal = (file for file in read_listing(store).files if file.name.holds_wal)
    found = [Evidence(f"WAL file {f.name}", WalPosition(f.name.timeline, f.name.start + 1), f.modified) for f in wal]
    return found + [_of_backup(manifest.body) for manifest in read_catalog(store).manifests]


def after_backup(store: Store, body: Body) -> str:
    """Return a warning if the backup alone does not have the store's latest data."""
    later = newest_after(_of_backup(body).position, (), find_evidence(store))
    return f"{_describe(later)} {_safety_warning(body)}".strip()


def after_replay(found: list[Evidence], body: Body, archive: Archive, route: Route, replayed: int) -> str:
    """Return a warning if a replay to the end of the archive, at the LSN `replayed`, left out later writes."""
    end = WalPosition(route.timeline, max(route.end, replayed))
    if route.idle is not None:
        found = [each for each in found if not route.idle.covers(each.position.timeline, each.position.lsn, each.time)]
    warning = _describe(newest_after(end, archive.histories.get(route.timeline, ()), found))
    if warning and route.lacks:
        warning += f" The archive lacks {route.lacks}."
    was_replaced = route.until - parse_timestamp(body.finished) < _STOPS_WITHIN
    return f"{warning} {_safety_warning(body) if was_replaced else ''}".strip()


def _of_backup(body: Body) -> Evidence:
    if body.physical is None:
        timeline = body.origin.timeline
        lsn = body.snapshot_lsn
        time = body.started
    else:
        timeline = body.physical.timeline
        lsn = body.physical.stop_lsn
        time = body.finished
    return Evidence(f"backup {body.id}", WalPosition(timeline, parse_lsn(lsn)), parse_timestamp(time))


def _describe(later: Evidence | None) -> str:
    return f"Later writes were not restored: the store has {later.name} of {timestamp(later.time)}." if later else ""


def _safety_warning(body: Body) -> str:
    if not is_safety_backup(body.resource):
        return ""
    return (
        f"{body.resource} is the safety backup of an in-place Restore. If that Restore completed, this is the data "
        "that it replaced, without any writes made after it."
    )
