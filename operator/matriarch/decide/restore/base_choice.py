"""Which backup to replay onto when none was named.

For a moment or an LSN that is the newest one before it. Where in the WAL a transaction was committed or a restore point
was set nobody knows, so these have rules of their own. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from matriarch.decide.restore.pitr import Archive, Route, Target, newest_before, route
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.postgres.lsn import SEGMENT_SIZE

_WRAP = 1 << 32  # PostgreSQL's own numbers of transactions, and those in its WAL, begin again here


@dataclass(frozen=True, slots=True)
class BaseChoice:
    """`guessed`: it is the oldest that may lead there, and a later one that does would be quicker."""

    made: BaseBackup
    guessed: bool = False

    def says(self, name: str, target: Target) -> str:
        """For people, of a guess; `name`: the backup's."""
        if not self.guessed:
            return ""
        what = f"restore point {target.value}" if target.kind == "name" else f"transaction {target.value}"
        first = (
            " Of several restore points of that name the first one after it counts." if target.kind == "name" else ""
        )
        return (
            f"No backup says whether it ended before {what}, so {name} was taken, the oldest that may lead there."
            f"{first} One that is named (a Backup, or its id in the store) makes it faster: the newest that ended "
            "before."
        )


def choose(bases: Iterable[BaseBackup], target: Target, archive: Archive) -> BaseChoice | None:
    """The newest backup that ended before `target`; where that is not known the oldest from which WAL leads on to the
    newest, so that the target is met if it is in the archive at all."""
    bases = sorted(bases, key=lambda b: (b.finished, b.id))
    newest = newest_before(bases, target, archive)
    if newest is None or target.kind not in ("xid", "name"):
        return None if newest is None else BaseChoice(newest)
    earliest = min(bases, key=lambda b: b.timeline)
    if archive.hides(earliest) is not None:  # it may be the one, and says itself what is wrong
        return BaseChoice(earliest)
    way = route(newest, archive, target)
    if not isinstance(way, Route):
        return BaseChoice(newest)  # which says itself what is wrong
    if target.kind == "xid":
        began = _whole(int(target.value), bases)
        known = (b for b in reversed(bases) if b.next_xid is not None and b.next_xid <= began)
        if (found := next((b for b in known if _leads(b, way.timeline, 0, archive, target)), None)) is not None:
            return BaseChoice(found)
    # The segment in which the newest ended may not be archived yet.
    until = newest.stop // SEGMENT_SIZE * SEGMENT_SIZE
    first = next((b for b in bases if _leads(b, way.timeline, until, archive, target)), newest)
    return BaseChoice(first, guessed=first != newest)


def choose_accepting(
    good: Iterable[BaseBackup], suspect: Iterable[BaseBackup], target: Target, archive: Archive
) -> BaseChoice | None:
    """As `choose`, for who also takes backups whose pages were bad: where no good one is known to lead to `target`."""
    good = list(good)
    every = [*good, *suspect]
    choice = choose(good, target, archive)
    if choice is not None and _surely(choice.made, every, target):
        return choice
    return choose(every, target, archive)


def _surely(made: BaseBackup, bases: Sequence[BaseBackup], target: Target) -> bool:
    """Whether it ended before `target`. Of what `choose` took for a moment or an LSN that is so."""
    if target.kind == "xid":
        bases = sorted(bases, key=lambda b: (b.finished, b.id))
        return made.next_xid is not None and made.next_xid <= _whole(int(target.value), bases)
    return target.kind != "name"


def _leads(made: BaseBackup, timeline: int, until: int, archive: Archive, target: Target) -> bool:
    """Whether its WAL goes on to the timeline that counts, and without a hole to that LSN."""
    found = route(made, archive, target)
    return isinstance(found, Route) and found.timeline == timeline and found.end >= until


def _whole(xid: int, bases: Sequence[BaseBackup]) -> int:
    """All 64 bits of a transaction's number. Of 32 (`xmin`, the server's log) it is the one nearest to the newest
    backup: so PostgreSQL compares them too."""
    near = next((b.next_xid for b in reversed(bases) if b.next_xid is not None), None)
    if near is None or xid >= _WRAP:
        return xid
    nearest = near + (xid - near + _WRAP // 2) % _WRAP - _WRAP // 2
    return nearest if nearest >= 0 else xid
