"""Find the periods to which a database can be recovered, in the archives and chains that a restore would read."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from datetime import datetime

from matriarch.backup.postgresql.wal_archive.restorable import restorable
from matriarch.decide.restore.recovery_window import merge_periods, round_inwards
from matriarch.local.restore.archives import expected_databases, find_archives
from matriarch.local.sources import Sources
from matriarch.local.sqlite_chains import list_chains

Window = tuple[datetime, datetime]


def server_windows(sources: Sources) -> list[Window]:
    """Return those of all stores, oldest first. This blocks, and raises MatriarchError."""
    windows: list[Window] = []
    for archive in find_archives(sources, expected_databases(sources, None)):
        if archive.is_kept_by_serve:
            windows += restorable(sources.open_promptly(archive.folder), archive.keys).stated_windows
    return merge_periods(windows)


def file_windows(sources: Sources, good_backups: Collection[str]) -> list[Window]:
    """Like `server_windows`, for SQLite. Only the chains after the backups with these names count."""
    periods = merge_periods(_chain_periods(sources, good_backups))
    return [round_inwards(first, last, keeps_end=True) for first, last in periods]


def _chain_periods(sources: Sources, good_backups: Collection[str]) -> Iterator[Window]:
    for spec in sources.responding:
        for folder in sources.list_folders(spec):
            for listed in list_chains(sources.open_promptly(folder)):
                if listed.backup in good_backups:
                    yield from ((period.start, period.end) for period in listed.periods)
