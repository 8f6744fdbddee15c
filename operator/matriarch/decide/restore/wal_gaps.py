"""Holes in a WAL archive: the times between which no moment can be restored, for all that physical backups there hold.

WAL that was lost with a volume, or deleted, is missed by nobody until somebody restores. A backup that is made after a
hole begins anew, so only a hole behind the newest one wants something done; an earlier one is told for as long as a
backup from before it is kept. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from types import MappingProxyType

from matriarch.decide.conditions import Condition
from matriarch.decide.restore.recovery_window import BaseBackup, begin_of, leads, reach, timeline_at
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch, history_file

SETTLED = timedelta(minutes=10)
"""Several files are stored at a time: what lies before one that is older than this is not on its way any more."""

TYPE = "WalContinuous"
_TIME = "%Y-%m-%dT%H:%M:%SZ"


@dataclass(frozen=True, slots=True, kw_only=True)
class WalGap:
    since: datetime
    """What was committed until then can be restored."""
    until: datetime | None
    """The end of the first backup behind it; None: there is none yet."""
    lacking: str
    """The end of a sentence, by the names of the files."""


def holes(
    bases: Iterable[BaseBackup],
    stored: Mapping[tuple[int, int], datetime],
    histories: Mapping[int, tuple[Switch, ...]],
    now: datetime,
    unread: Mapping[int, str] = MappingProxyType({}),
) -> tuple[WalGap, ...] | str:
    """Along the newest timeline, oldest first; or why nobody can tell. `stored`: (timeline, number of the segment) →
    when; `unread`: timelines whose history is there and can't be read here, with why."""
    newest = max((at for at, when in stored.items() if now - when >= SETTLED), default=None)
    bases = sorted(bases, key=lambda b: b.stop)
    if not bases:
        return "There is no good physical backup beside the archive, and WAL alone restores nothing: make one."
    if newest is None:
        return ()
    timeline = max(newest[0], *(b.timeline for b in bases))
    if timeline in unread:
        return f"{history_file(timeline)} cannot be read ({unread[timeline]}), so nobody can tell what is missing."
    line = histories.get(timeline, ())
    led = [b for b in bases if b.timeline == timeline or leads(b, line)]
    if not led:
        own = reach(bases[-1], bases[-1].timeline, histories.get(bases[-1].timeline, ()), stored)
        why = f"no backup leads to timeline {timeline}." if line else f"{history_file(timeline)} is missing."
        return (WalGap(since=own.last_time, until=None, lacking=why),)
    found = [reach(b, timeline, line, stored) for b in led]
    begun = min(number for _, number in stored)
    ends: dict[int, WalGap] = {}
    for base, one in zip(led, found, strict=True):
        first = one.last // SEGMENT_SIZE  # that is missing, if one is
        if not one.gap or (timeline_at(begin_of(base, line), first), first) > newest:  # it may be on its way
            continue
        until = next((r.first_time for r in found if r.first > one.last), None)
        if until is None or first >= begun:  # before that there was no archive
            ends[one.last] = WalGap(since=one.last_time, until=until, lacking=one.gap)
    return tuple(ends.values())


def condition(found: Sequence[WalGap] | str) -> Condition:
    """WalContinuous; `found`: as holes() says it."""
    if isinstance(found, str):
        return Condition(TYPE, "Unknown", "NotKnown", found)
    if not found:
        return Condition(TYPE, "True", "NoGap", "The archive lacks no WAL that its physical backups go on with.")
    hole = found[-1]
    if hole.until is None:
        message = (
            f"Nothing that was written after {hole.since:{_TIME}} can be restored from physical backups and WAL: in "
            f"the archive {hole.lacking} Make a physical backup now; from its end on every moment can be restored "
            "again."
        )
        return Condition(TYPE, "False", "WalGap", message)
    message = (
        f"No moment between {hole.since:{_TIME}} and {hole.until:{_TIME}} can be restored from physical backups and "
        f"WAL: in the archive {hole.lacking} Every later one can be."
    )
    return Condition(TYPE, "True", "EarlierGap", message)
