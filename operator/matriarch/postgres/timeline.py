"""Parse and compare timeline histories, and reserve timeline numbers.

A promotion starts a new timeline at its switch LSN. A timeline's history file lists all its ancestors, and the code
calls this sequence of switches its "line". WAL does not record election epochs, so elections compare `WalPosition`
values.

The winner makes PostgreSQL use the timeline number that it claimed by writing tombstones. A tombstone is a history file
without entries, which makes `findNewestTimeLine` skip that number. All other timelines are called "real". Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from matriarch.postgres.lsn import format_lsn, parse_lsn

TOMBSTONE = "# this number was claimed or passed over by an election and has no timeline\n"
HISTORY_SUFFIX = ".history"


@dataclass(frozen=True, slots=True, order=True)
class WalPosition:
    """The end of a member's WAL. Positions are ordered by the timeline of the last WAL, then by LSN."""

    timeline: int
    lsn: int

    def __str__(self) -> str:
        return f"{format_lsn(self.lsn)} on timeline {self.timeline}"


@dataclass(frozen=True, slots=True)
class Switch:
    """A timeline switch: `timeline` forked from `parent` at `lsn`."""

    timeline: int
    parent: int
    lsn: int


def history_file(timeline: int) -> str:
    return f"{timeline:08X}{HISTORY_SUFFIX}"


def history_number(file_name: str) -> int | None:
    """Return the timeline number of a history file name, or None for any other file."""
    stem = file_name.removesuffix(HISTORY_SUFFIX)
    if stem == file_name or len(stem) != 8:
        return None
    try:
        return int(stem, 16)
    except ValueError:
        return None


def parse_history(timeline: int, text: str) -> tuple[Switch, ...]:
    """Parse the history file of `timeline` into switches, oldest first. A tombstone yields none.

    Each entry is `<parent> <switch LSN> <reason>`. Its child is the next entry's parent, or `timeline` for the last
    entry. Raise ValueError if PostgreSQL would reject the file.
    """
    points: list[tuple[int, int]] = []
    for line in text.splitlines():
        words = line.split("#", 1)[0].split(maxsplit=2)
        if not words:
            continue
        if len(words) < 2 or not words[0].isdecimal():
            msg = f"history of timeline {timeline}: invalid line: {line!r}"
            raise ValueError(msg)
        points.append((int(words[0]), parse_lsn(words[1])))
    if not points:
        return ()
    children = [parent for parent, _ in points[1:]] + [timeline]
    line_of = tuple(Switch(child, parent, lsn) for child, (parent, lsn) in zip(children, points, strict=True))
    if any(s.timeline <= s.parent for s in line_of):
        msg = f"history of timeline {timeline}: timeline numbers do not increase"
        raise ValueError(msg)
    return line_of


def canonical(position: WalPosition, line_of: Iterable[Switch]) -> WalPosition:
    """Return `position` with the timeline that its last byte of WAL actually belongs to.

    A standby that attaches to a new timeline reports that number well before it has any record from it. Without this
    correction it would win an election against a member with more of the old timeline, and that WAL would be lost.
    """
    switches = {s.timeline: s for s in line_of}
    timeline = position.timeline
    while (switch := switches.get(timeline)) is not None and position.lsn <= switch.lsn:
        timeline = switch.parent
    return WalPosition(timeline, position.lsn)


def follows(position: WalPosition, timeline: int, line_of: Iterable[Switch]) -> bool:
    """Return whether WAL that ends at `position` is a prefix of `timeline`, so that it can stream without a rewind.

    `line_of` is the history of `timeline`, and `position` must be canonical.
    """
    if position.timeline == timeline:
        return True
    switch = next((s for s in line_of if s.parent == position.timeline), None)
    return switch is not None and position.lsn <= switch.lsn


def tombstones_needed(own: int, claim: int, present: Iterable[int]) -> tuple[int, ...]:
    """Return the numbers that need a tombstone so that a promotion from timeline `own` chooses `claim`.

    Raise ValueError unless `claim` is greater than `own`.
    """
    if claim <= own:
        msg = f"timeline {claim} cannot be claimed from timeline {own}"
        raise ValueError(msg)
    have = set(present)
    return tuple(n for n in range(own + 1, claim) if n not in have)


def tombstones_to_prune(histories: Mapping[int, bool], newest_real: int | None = None) -> tuple[int, ...]:
    """Return the tombstones above the newest real timeline, which would keep a server from becoming consistent.

    `histories` maps each timeline in pg_wal to whether it is real. Lower tombstones must stay, because a replica that
    switches timelines fetches the history of every intermediate number from this server.
    """
    newest = max((n for n, real in histories.items() if real), default=1)
    newest = max(newest, newest_real or 1)
    return tuple(sorted(n for n, real in histories.items() if not real and n > newest))


def dead_branches(histories: Mapping[int, bool], position: WalPosition, line_of: Iterable[Switch]) -> tuple[int, ...]:
    """Return the real timelines that are newer than `position` and not part of the history to be followed.

    A standby may have fetched such a history file without any of its WAL. If promoted, it would include that timeline
    in its own history, with a switch point that goes backwards. If pointed at another timeline, it would reject that
    one as "not a child".
    """
    followed_timelines = {s.timeline for s in line_of}
    return tuple(
        sorted(n for n, real in histories.items() if real and n > position.timeline and n not in followed_timelines)
    )
