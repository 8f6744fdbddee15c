"""Decide up to what time a running cluster can be recovered from its WAL archive. Pure.

The store is inspected only after a backup and once a day. In between, the window grows only while the primary sees
unbroken WAL in the same place as a good base backup. Without such evidence it stays as it was, so it is still reported
during an outage, and never passes a gap.

The functions read and return parts of the cluster's status. Its times are in UTC and have one format, so they are
compared as text.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

from matriarch.common.records import Record
from matriarch.decide.objects import rfc3339
from matriarch.decide.restore.wal_gaps import WalGap
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn

Status = Mapping[str, Any]

GAP_GRACE = 90.0
"""Seconds in which another instance may still archive a missing segment."""


class ContinuousWal(Record, kw_only=True):
    """The newest run of archived WAL without a gap, from LSN `start` to `end`. Times are Unix timestamps."""

    place: str
    timeline: int
    forks: tuple[tuple[int, int], ...]
    """The earlier timelines, each with the LSN at which the history leaves it."""
    start: int
    end: int
    missing: str
    """The segment before `start`."""
    started_at: float
    """When the store received the first segment."""
    until: float | None
    """Every commit that was acknowledged before this time lies before `end`."""

    def passes_through(self, base: Status) -> bool:
        lsn = parse_lsn(base["lsn"])
        return base["timeline"] == self.timeline or any(base["timeline"] == t and lsn <= at for t, at in self.forks)

    def continues(self, base: Status) -> bool:
        return self.passes_through(base) and self.start <= parse_lsn(base["lsn"])


def first_target(base: Status) -> str:
    """Return the earliest time that a base backup certainly reaches. Its `finishedAt` is rounded down."""
    return rfc3339(datetime.fromisoformat(base["finishedAt"]) + timedelta(seconds=1))


def next_window(previous: Status | None, bases: Status | None, wal: ContinuousWal | None) -> dict[str, Any] | None:
    """Return `status.recoveryWindow`, given its previous value and `status.backup.bases`."""
    if not bases:
        return None
    backups = bases.get("backups") or ()
    periods = []
    if previous and previous["place"] == bases["place"]:
        periods += [(since, previous["until"]) for since in map(first_target, backups) if since >= previous["since"]]
    if wal is not None and wal.place == bases["place"] and wal.until is not None:
        until = rfc3339(datetime.fromtimestamp(wal.until, UTC))
        open_end = wal.end + SEGMENT_SIZE  # A backup of an idle cluster's replica ends in the open segment.
        periods += [(first_target(b), until) for b in backups if wal.continues(b) and parse_lsn(b["lsn"]) < open_end]
    if not (periods := [(since, until) for since, until in periods if since <= until]):
        return None
    since, until = max(sorted(periods), key=lambda period: period[1])
    return {"store": bases["store"], "place": bases["place"], "since": since, "until": until}


def next_gap(previous: Status | None, bases: Status | None, wal: ContinuousWal | None, now: datetime) -> Status | None:
    """Return `status.recoveryGap`: why none of `status.backup.bases` leads to the newest archived WAL."""
    if not bases or not (backups := bases.get("backups")):
        return None
    newest = backups[-1]
    if wal is None or wal.place != bases["place"]:
        return previous if previous and previous["after"] == newest["finishedAt"] else None
    is_ahead = newest["timeline"] > wal.timeline  # the new timeline has no archived segment yet
    if is_ahead or any(map(wal.continues, backups)) or now.timestamp() - wal.started_at < GAP_GRACE:
        return None
    on_history = wal.passes_through(newest)
    lacking = f"{wal.missing} is missing." if on_history else f"no backup leads to timeline {wal.timeline}."
    return {"after": newest["finishedAt"], "lacking": lacking}


def current_gap(status: Status, bases: Status | None) -> WalGap | None:
    """Return the gap that the primary reported, unless a base backup has been taken since."""
    gap = status.get("recoveryGap")
    backups = (bases or {}).get("backups")
    if not gap or not backups or backups[-1]["finishedAt"] != gap["after"]:
        return None
    since = max((status.get("recoveryWindow") or {}).get("until", ""), gap["after"])
    return WalGap(since=datetime.fromisoformat(since), until=None, lacking=gap["lacking"])


def archive_store(status: Status) -> str | None:
    """Return the name of the store with the WAL archive, also while there is no primary."""
    return (status.get("walArchive") or (status.get("backup") or {}).get("bases") or {}).get("store")
