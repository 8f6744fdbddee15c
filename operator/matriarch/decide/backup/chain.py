"""Chains of incremental backups: choosing a parent, finding the WAL range to cover, and checking a chain.

An incremental backup holds the pages that WAL has touched since its parent began. All other pages come from the parent,
and so on down to a full backup, so a chain is only as good as its weakest link. Whenever there is doubt, the decision
is a full backup, with a reason. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from matriarch.postgres.lsn import format_lsn, skip_page_header
from matriarch.postgres.timeline import Switch, WalPosition, follows

MAX_INCREMENTS = 6
"""The default number of incremental backups after a full one, which makes a week of nightly backups one chain."""
NEW_CHAIN_AFTER = 30
"""The same number for the first backup before a Migration or a Restore. It leaves full backups to the schedule."""
MAX_CHAIN_LENGTH = 100
"""The most increments that a Backup accepts, for a backup during which the application waits."""


@dataclass(frozen=True, slots=True, order=True)
class WalRange:
    """The WAL of one timeline from `start` (inclusive) to `end` (exclusive)."""

    timeline: int
    start: int
    end: int

    def __str__(self) -> str:
        return f"{format_lsn(self.start)} to {format_lsn(self.end)} on timeline {self.timeline}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ParentCandidate:
    """A physical backup that may become the parent. LSNs are byte positions."""

    id: str
    system: str
    timeline: int
    start: int
    stop: int
    increments: int
    """The number of incremental backups in the chain up to and including this one. 0 for a full backup."""
    encrypted: bool
    checksums: bool
    fault: str | None = None
    """Why it cannot be a parent, worded to end a sentence about it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceServer:
    """The server that is about to be backed up, already in backup mode."""

    system: str
    timeline: int
    line: tuple[Switch, ...]
    """Its timeline history."""
    start: int
    reached: int
    """The LSN that its files have at least reached. A standby replays ahead of its last restartpoint."""
    encrypted: bool
    checksums: bool


@dataclass(frozen=True, slots=True)
class FullBackup:
    """The decision to take a full backup. `because` gives the reason as a sentence."""

    because: str


def choose_parent(
    newest_first: Sequence[ParentCandidate], source: SourceServer, max_increments: int
) -> ParentCandidate | FullBackup:
    """Return the newest suitable parent, or else a full backup that explains why the newest one is unfit."""
    first: str | None = None
    for candidate in newest_first:
        cause = _rejection_reason(candidate, source)
        if cause is None:
            if candidate.increments >= max_increments:
                return FullBackup(
                    f"The chain of {candidate.id} has {candidate.increments} increments, which is the most."
                )
            return candidate
        first = first or f"{candidate.id} can't be built on: {cause}."
    return FullBackup(first or "There is no physical backup in the store to build on.")


def _rejection_reason(candidate: ParentCandidate, source: SourceServer) -> str | None:
    if candidate.fault is not None:
        return candidate.fault
    if candidate.system != source.system:
        return f"it is of system {candidate.system}"
    if candidate.encrypted != source.encrypted:
        return "it is encrypted" if candidate.encrypted else "it is not encrypted"
    if candidate.checksums != source.checksums:
        # pg_checksums rewrites every page without writing WAL.
        return "data checksums were switched on or off since"
    end = WalPosition(candidate.timeline, candidate.stop)
    if not follows(end, source.timeline, source.line):
        return f"it ends at {end}, which timeline {source.timeline} did not come out of"
    if source.start < candidate.start:
        return "the server's last checkpoint is older than it"
    if source.reached < candidate.stop:
        return f"it ends at {format_lsn(candidate.stop)}, the server has only replayed {format_lsn(source.reached)}"
    return None


def required_wal_ranges(parent: ParentCandidate, source: SourceServer) -> tuple[WalRange, ...]:
    """Return the WAL ranges from the parent's start to this backup's start, across timelines, oldest first."""
    bounds = {s.timeline: s for s in source.line}
    ranges: list[WalRange] = []
    timeline = source.timeline
    end = source.start
    while True:
        switch = bounds.get(timeline)
        begin = switch.lsn if switch is not None and timeline != parent.timeline else parent.start
        if begin < end:
            ranges.append(WalRange(timeline, begin, end))
        if timeline == parent.timeline or switch is None:
            return tuple(reversed(ranges))
        timeline = switch.parent
        end = switch.lsn


def covering_summaries(wanted: Iterable[WalRange], summaries: Iterable[WalRange]) -> tuple[WalRange, ...] | WalRange:
    """Return the WAL summaries that together cover `wanted`, or the first range that none of them covers."""
    known = sorted(summaries)
    used: list[WalRange] = []
    for piece in wanted:
        # A timeline starts at a page boundary if the promotion follows a segment switch, as on an idle server.
        # PostgreSQL then summarizes from the first record, and no summary covers the page header.
        at = skip_page_header(piece.start)
        for summary in known:
            if summary.timeline != piece.timeline or summary.end <= at or at >= piece.end:
                continue
            if summary.start > at:
                break
            used.append(summary)
            at = summary.end
        if at < piece.end:
            return WalRange(piece.timeline, at, piece.end)
    return tuple(dict.fromkeys(used))


def find_divergence(before: Mapping[WalRange, str], now: Mapping[WalRange, str]) -> WalRange | None:
    """Return a range in which two listings of one timeline's WAL summaries prove that the WAL differed, or None.

    Both arguments map each summary's range to its digest. Every summary ends at a checkpoint. It also begins at one,
    unless it is the first that its server wrote, and the previous summary then ends there.
    """
    for old, digest in sorted(before.items()):
        for new in now:
            if old == new:
                if digest != now[new]:
                    return old
            elif (
                old.start < new.end
                and new.start < old.end
                and _has_predecessor(old, before)
                and _has_predecessor(new, now)
            ):
                return old
    return None


def _has_predecessor(summary: WalRange, known: Iterable[WalRange]) -> bool:
    return any(other.end == summary.start for other in known)


def chain_of(backup: str, parents: Mapping[str, str | None]) -> tuple[str, ...] | str:
    """Return the IDs from `backup` down to its full backup, or the ID of the first missing parent.

    `parents` has an entry for every existing backup. A cycle cannot arise legitimately, and ends the walk at the first
    repeated ID.
    """
    chain = [backup]
    while (parent := parents[chain[-1]]) is not None:
        if parent not in parents or parent in chain:
            return parent
        chain.append(parent)
    return tuple(chain)


def restorable_backups(own: Mapping[str, bool], parents: Mapping[str, str | None]) -> frozenset[str]:
    """Return the backups that are good themselves (`own`) and whose whole chain is good."""
    restorable = set()
    for backup in own:
        chain = chain_of(backup, parents)
        if not isinstance(chain, str) and all(own[link] for link in chain):
            restorable.add(backup)
    return frozenset(restorable)


def children_first(backups: Sequence[str], parents: Mapping[str, str | None]) -> tuple[str, ...]:
    """Return `backups` in their given order, except that each comes after all backups that build on it.

    Deleting in this order never leaves a backup without its parent, wherever the deletion is interrupted.
    """
    children: dict[str, list[str]] = {}
    for backup in backups:
        if (parent := parents.get(backup)) is not None:
            children.setdefault(parent, []).append(backup)
    ordered: dict[str, None] = {}  # an ordered set
    for backup in backups:
        stack = [backup]
        while stack:
            unvisited = [child for child in children.get(stack[-1], ()) if child not in ordered and child not in stack]
            if unvisited:
                stack.append(unvisited[0])
            else:
                ordered.setdefault(stack.pop())
    return tuple(ordered)
