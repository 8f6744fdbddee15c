"""Choose the base backup for a recovery that does not name one.

For a time or an LSN, it is the newest backup that ended before the target. The WAL position of a transaction's commit
or of a restore point is not known in advance, so those targets have their own rules. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from matriarch.decide.restore.pitr import Archive, CoveringPosition, Route, Target, newest_before, route
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.postgres.lsn import SEGMENT_SIZE

_XID_WRAP = 1 << 32  # PostgreSQL's 32-bit transaction IDs, including those in the WAL, wrap around here


@dataclass(frozen=True, slots=True)
class BaseChoice:
    """The chosen base backup.

    `guessed` means that it is the oldest backup that may reach the target, and that a later one might be faster.
    """

    made: BaseBackup
    guessed: bool = False

    def explain(self, name: str, target: Target) -> str:
        """Return a message that explains a guessed choice, or an empty string. `name` is the backup's name."""
        if not self.guessed:
            return ""
        if target.kind == "name":
            subject = f"restore point {target.value}"
            note = " If several restore points have that name, the first one after the backup is used."
        else:
            subject = f"transaction {target.value}"
            note = ""
        return (
            f"No backup is known to have ended before {subject}, so the restore uses {name}, the oldest one that "
            f"may reach it.{note} For a faster restore, name the newest backup that ended before the target "
            "(a Backup, or its ID in the store)."
        )


def choose(bases: Iterable[BaseBackup], target: Target, archive: Archive) -> BaseChoice | None:
    """Return the newest backup that ended before `target`.

    If that is unknown, return the oldest backup from which WAL continues to the newest one. Recovery then reaches the
    target if it is in the archive at all.
    """
    bases = sorted(bases, key=lambda b: (b.finished, b.id))
    newest = newest_before(bases, target, archive)
    if newest is None or target.kind not in ("xid", "name"):
        return None if newest is None else BaseChoice(newest)
    earliest = min(bases, key=lambda b: b.timeline)
    if archive.history_error(earliest) is not None:  # it may be the right one, and routing it reports the problem
        return BaseChoice(earliest)
    newest_route = route(newest, archive, target)
    if not isinstance(newest_route, Route):
        return BaseChoice(newest)  # routing it reports the problem
    if target.kind == "xid":
        xid = full_xid(int(target.value), bases)
        for base in reversed(bases):
            ended_before = base.next_xid is not None and base.next_xid <= xid
            if ended_before and _reaches_timeline(base, newest_route.timeline, 0, archive, target):
                return BaseChoice(base)
    # The segment in which the newest backup ended may not be archived yet.
    until = newest.stop // SEGMENT_SIZE * SEGMENT_SIZE
    first = next((b for b in bases if _reaches_timeline(b, newest_route.timeline, until, archive, target)), newest)
    return BaseChoice(first, guessed=first != newest)


def choose_accepting(
    good: Iterable[BaseBackup], suspect: Iterable[BaseBackup], target: Target, archive: Archive
) -> BaseChoice | None:
    """Choose like `choose`, but also accept backups with bad pages if no good one is known to reach `target`."""
    good = list(good)
    all_bases = [*good, *suspect]
    choice = choose(good, target, archive)
    if choice is not None and _is_known_to_precede(choice.made, all_bases, target):
        return choice
    return choose(all_bases, target, archive)


def can_replace(earlier: BaseBackup, later: BaseBackup, target: Target, archive: Archive) -> bool:
    """Return whether a recovery from `earlier` to `target` has all the writes of `later`."""
    earlier_route = route(earlier, archive, target, torn=True)
    if target.kind == "immediate" or not isinstance(earlier_route, Route):
        return False
    was_idle = earlier_route.idle is not None and earlier_route.idle.covers(later.timeline, later.stop, later.finished)
    return was_idle or earlier_route.holds(CoveringPosition(later.timeline, later.stop), archive)


def _is_known_to_precede(base: BaseBackup, bases: Sequence[BaseBackup], target: Target) -> bool:
    """Return whether the backup is known to have ended before `target`. For a time or an LSN, `choose` ensures that."""
    if target.kind == "xid":
        bases = sorted(bases, key=lambda b: (b.finished, b.id))
        return base.next_xid is not None and base.next_xid <= full_xid(int(target.value), bases)
    return target.kind != "name"


def _reaches_timeline(base: BaseBackup, timeline: int, until: int, archive: Archive, target: Target) -> bool:
    """Return whether WAL continues from the backup to `timeline`, without a gap before the LSN `until`."""
    result = route(base, archive, target)
    return isinstance(result, Route) and result.timeline == timeline and result.end >= until


def full_xid(xid: int, bases: Sequence[BaseBackup]) -> int:
    """Return the full 64-bit transaction ID.

    A 32-bit ID, as in `xmin` or the server log, is extended to the value nearest to the newest backup. PostgreSQL
    compares transaction IDs in the same way.
    """
    reference = next((b.next_xid for b in reversed(bases) if b.next_xid is not None), None)
    if reference is None or xid >= _XID_WRAP:
        return xid
    signed_distance = (xid - reference + _XID_WRAP // 2) % _XID_WRAP - _XID_WRAP // 2
    nearest = reference + signed_distance
    return nearest if nearest >= 0 else xid
