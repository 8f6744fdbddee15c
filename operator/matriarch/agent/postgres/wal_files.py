"""Inspect and modify pg_wal: history files, tombstones, and the timeline of the last byte of WAL.

SQL cannot report that timeline on a standby. pg_control has the timeline of the last restartpoint and
`pg_stat_wal_receiver` has the requested one, and both are wrong just after a timeline switch (I4). The functions here
block on the disk.
"""

from __future__ import annotations

import functools
import os
import re
import struct
from pathlib import Path

from matriarch.common.errors import Unavailable
from matriarch.common.files import fsync
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, format_lsn, segment_name, segment_start
from matriarch.postgres.timeline import (
    TOMBSTONE,
    Switch,
    WalPosition,
    canonical,
    history_file,
    history_number,
    parse_history,
    tombstones_needed,
    tombstones_to_prune,
)

# A segment's name has hexadecimal digits for the timeline, followed by those of the segment number.
_SEGMENT_NAME_LENGTH = 24
_TIMELINE_DIGITS = 8
# XLogPageHeaderData: magic, info, timeline, page address
_PAGE_HEADER = struct.Struct("=HHIQ")
_BACKUP_START = re.compile(r"^START WAL LOCATION: \S+ \(file ([0-9A-F]{24})\)", re.MULTILINE)


def segment_names(pg_wal: Path) -> list[str]:
    return [name for name in os.listdir(pg_wal) if len(name) == _SEGMENT_NAME_LENGTH]  # noqa: PTH208 - only names


def timeline_of(name: str) -> int:
    return int(name[:_TIMELINE_DIGITS], 16)


def _number_of(name: str) -> str:
    """Return the rest of a segment's name, which is the same on every timeline and sorts by LSN."""
    return name[_TIMELINE_DIGITS:]


def _timelines_in(history: tuple[Switch, ...]) -> set[int]:
    return {timeline for switch in history for timeline in (switch.timeline, switch.parent)}


def histories(pg_wal: Path) -> dict[int, bool]:
    """Map each timeline that has a history file to True if it is real, or False if it is a tombstone."""
    numbers = (history_number(name) for name in os.listdir(pg_wal))  # noqa: PTH208 - only the names are needed
    return {n: _has_entries(pg_wal, n) for n in numbers if n is not None}


def _has_entries(pg_wal: Path, timeline: int) -> bool:
    """Return whether the history file has any line that is not blank or a comment, without parsing it.

    After n failovers there are n files of up to n lines each, and reading them all would slow down a failover.
    """
    try:
        with (pg_wal / history_file(timeline)).open() as lines:
            return any(line.split("#", 1)[0].strip() for line in lines)
    except FileNotFoundError:
        return False
    except ValueError:
        return True  # not valid text, so not a tombstone that could safely be deleted


def read_history(pg_wal: Path, timeline: int) -> tuple[Switch, ...]:
    """Return the history of `timeline`. It is empty if the file is missing, a tombstone or malformed."""
    try:
        return _load_history(pg_wal, timeline)
    except (FileNotFoundError, ValueError):
        return ()


def _load_history(pg_wal: Path, timeline: int) -> tuple[Switch, ...]:
    path = pg_wal / history_file(timeline)
    stat = path.stat()
    return _parsed(path, timeline, (stat.st_ino, stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns))


@functools.lru_cache(maxsize=64)
def _parsed(path: Path, timeline: int, _version: tuple[int, ...]) -> tuple[Switch, ...]:
    """Parse a history file. The result is cached, because the newest few files are read repeatedly."""
    return tuple(map(_intern, parse_history(timeline, path.read_text())))


@functools.lru_cache(maxsize=4096)
def _intern(switch: Switch) -> Switch:
    """Intern a switch, so that n failovers do not cost n * n / 2 objects across all history files."""
    return switch


def newest_history(pg_wal: Path) -> tuple[Switch, ...]:
    """Return the history of the newest real timeline."""
    newest = max((n for n, real in histories(pg_wal).items() if real), default=1)
    return read_history(pg_wal, newest)


def end_of_wal(pg_wal: Path, lsn: int) -> WalPosition:
    """Return the canonical position of WAL that ends at `lsn`. Raise Unavailable if no segment has its last byte.

    A new timeline's first segment starts as a copy of its parent's. The newest segment that contains the byte therefore
    identifies the history, and the history identifies the timeline that the byte belongs to.
    """
    last = max(lsn - 1, 0)
    number = _number_of(segment_name(0, last))
    copies = [name for name in segment_names(pg_wal) if _number_of(name) == number]
    timelines = sorted(map(timeline_of, copies), reverse=True)
    # After a forced switch, a segment ends in unwritten pages. Fall back to checking its first page.
    pages = (last,) if lsn % SEGMENT_SIZE else (last, last - last % SEGMENT_SIZE)
    for page in pages:
        for timeline in timelines:
            if page_address(pg_wal / segment_name(timeline, page), page) == page - page % PAGE_SIZE:
                return canonical(WalPosition(timeline, lsn), read_history(pg_wal, timeline))
    msg = f"no local WAL segment contains the end position {format_lsn(lsn)}"
    raise Unavailable(msg)


def contains_lsn(pg_wal: Path, lsn: int) -> bool:
    """Return whether a segment contains the byte before `lsn`. A recycled segment with old pages does not count."""
    try:
        end_of_wal(pg_wal, lsn)
    except Unavailable:
        return False
    return True


def segments_around(pg_wal: Path, wanted: str, before: int) -> list[Path]:
    """Return the consecutive segments around `wanted` that recovery would read, oldest first.

    The list starts up to `before` segments before `wanted`, which need not exist, and ends at the first gap. A recycled
    segment still has its old pages and counts as a gap. As in PostgreSQL, the newest timeline wins if several have the
    same segment.
    """
    wanted_start = segment_start(wanted)
    wanted_timeline = timeline_of(wanted)
    names = set(segment_names(pg_wal))
    history = newest_history(pg_wal)
    if wanted_timeline not in _timelines_in(history):
        history = read_history(pg_wal, wanted_timeline)
    timelines = sorted({wanted_timeline, *_timelines_in(history)}, reverse=True)

    def find_segment(start: int) -> Path | None:
        for timeline in timelines:
            name = segment_name(timeline, start)
            if name in names and page_address(pg_wal / name, start) == start:
                return pg_wal / name
        return None

    segments: list[Path] = []
    start = wanted_start - SEGMENT_SIZE
    while len(segments) < before and start > 0 and (segment := find_segment(start)) is not None:
        segments.insert(0, segment)
        start -= SEGMENT_SIZE
    start = wanted_start
    while (segment := find_segment(start)) is not None:
        segments.append(segment)
        start += SEGMENT_SIZE
    return segments


def without_gap(pg_wal: Path, end: WalPosition, replayed: int) -> WalPosition:
    """Return `end`, or the replay position if a timeline's first segment never arrived (decide/ha/fork.py)."""
    names = segment_names(pg_wal)
    for switch in reversed(read_history(pg_wal, end.timeline)):
        if switch.lsn < replayed:
            break
        first = _number_of(segment_name(0, switch.lsn))
        last = _number_of(segment_name(0, max(end.lsn - 1, 0)))
        copies = (name for name in names if _number_of(name) == first)
        if first < last and not any(timeline_of(name) >= switch.timeline for name in copies):
            return canonical(WalPosition(end.timeline, replayed), read_history(pg_wal, end.timeline))
    return end


def backup_start_segment(pgdata: Path) -> str | None:
    """Return the segment in which a clone or a rewound directory starts its recovery, or None for other directories."""
    try:
        start = _BACKUP_START.search((pgdata / "backup_label").read_text(errors="replace"))
    except FileNotFoundError:
        return None
    return start[1] if start is not None else None


def oldest_lsn(pg_wal: Path) -> int:
    """Return the start LSN of the oldest segment on any timeline, or 0 if there is none.

    PostgreSQL removes the oldest segments first.
    """
    return min(map(segment_start, segment_names(pg_wal)), default=0)


def newest_segment_timeline(pg_wal: Path) -> int:
    """Return the highest timeline in any segment's file name, or 0 if there are no segments."""
    return max(map(timeline_of, segment_names(pg_wal)), default=0)


def count_segment_copies(pg_wal: Path) -> int:
    """Count the extra files of segments that exist on several timelines, up to the newest timeline's last segment.

    The other WAL of old timelines is not counted, because PostgreSQL would retain as much without any failover.
    """
    names = segment_names(pg_wal)
    last_number = _number_of(max(names, default=""))
    numbers = [number for number in map(_number_of, names) if number <= last_number]
    return len(numbers) - len(set(numbers))


def archived_segments(pg_wal: Path, before: int) -> list[str]:
    """Return the segments that PostgreSQL has marked as archived, and that end at or before the LSN `before`."""
    names = [mark.name.removesuffix(".done") for mark in (pg_wal / "archive_status").glob("*.done")]
    segments = [name for name in names if len(name) == _SEGMENT_NAME_LENGTH]
    return [name for name in segments if segment_start(name) + SEGMENT_SIZE <= before]


def remove_archived(pg_wal: Path, before: int) -> int:
    """Remove the archived segments that end at or before the LSN `before`, and return their number."""
    names = archived_segments(pg_wal, before)
    for name in sorted(names, key=segment_start):  # oldest first, so that an interruption leaves no gap
        (pg_wal / name).unlink(missing_ok=True)
        (pg_wal / "archive_status" / f"{name}.done").unlink(missing_ok=True)
    return len(names)


def write_tombstones(pg_wal: Path, own: int, claim: int) -> None:
    """Write the tombstones that make a promotion from timeline `own` choose `claim`.

    Also remove any tombstones numbered `claim` or higher.
    """
    present = histories(pg_wal)
    stale = [number for number, real in present.items() if number >= claim and not real]
    needed = tombstones_needed(own, claim, present)
    for number in stale:
        (pg_wal / history_file(number)).unlink()
    for number in needed:
        (pg_wal / history_file(number)).write_text(TOMBSTONE)
        (pg_wal / history_file(number)).chmod(0o600)
    if stale or needed:
        fsync(pg_wal)


def remove_tombstones(pg_wal: Path, newest_real: int | None = None) -> tuple[int, ...]:
    """Remove the tombstones above the newest real timeline, and return their numbers."""
    return remove_histories(pg_wal, tombstones_to_prune(histories(pg_wal), newest_real))


def remove_histories(pg_wal: Path, numbers: tuple[int, ...]) -> tuple[int, ...]:
    for number in numbers:
        (pg_wal / history_file(number)).unlink(missing_ok=True)
        (pg_wal / "archive_status" / f"{history_file(number)}.ready").unlink(missing_ok=True)
        (pg_wal / "archive_status" / f"{history_file(number)}.done").unlink(missing_ok=True)
    if numbers:
        fsync(pg_wal)
    return numbers


def page_address(file: Path, lsn: int) -> int | None:
    offset = lsn % SEGMENT_SIZE
    try:
        with file.open("rb") as segment:
            segment.seek(offset - offset % PAGE_SIZE)
            header = segment.read(_PAGE_HEADER.size)
    except FileNotFoundError:
        return None
    return _PAGE_HEADER.unpack(header)[3] if len(header) == _PAGE_HEADER.size else None
