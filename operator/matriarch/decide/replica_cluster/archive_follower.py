"""What a standby that follows another site's WAL archive is given, and when it has all that there is.

LSNs in bytes, times in seconds.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from matriarch.postgres.timeline import Switch

GIVE_UP = 60.0
"""A forced promotion waits so long for an archive that does not answer: it may have gone with the source."""
WAY_OUT = "take replica.source.archive out of the spec"


def carries(timeline: int, end: int, newest: int, line: Iterable[Switch]) -> bool:
    """Whether the segment of `timeline` that ends at `end` is a part of the line that leads to `newest`.

    PostgreSQL asks for the younger timeline's segment first, and where that is not stored yet takes the older one's of
    the same number: with it, it would replay what was given up with that timeline, and never come back.
    """
    owner = newest
    for number, switch in enumerate(sorted(line, key=lambda s: s.timeline)):
        if number == 0:
            owner = switch.parent
        if switch.lsn < end:
            owner = switch.timeline
    return owner == timeline


@dataclass(frozen=True, slots=True)
class FollowerProgress:
    """`streams`: the source sends by itself. `ended`: seconds since the store said that it has no more, after all that
    it had was replayed; None while it gives. `failing`: since it can't be read. `asked`: since the promotion was asked
    for. `refusal`: what keeps it from being read until a person corrects it. `left`: its line left the WAL here before
    its end."""

    streams: bool
    asked: float
    ended: float | None = None
    failing: float | None = None
    refusal: str = ""
    left: bool = False


def rest(f: FollowerProgress) -> str:
    """Why a forced promotion waits for the archive; empty when it need not."""
    if f.streams or (f.ended is not None and f.ended < f.asked):
        return ""
    if f.refusal:
        return (
            "what the source's archive holds is to be replayed first, and it can't be read:"
            f" {f.refusal.removesuffix('.')}. Correct that, or, to go without what the archive holds, {WAY_OUT}"
        )
    if f.failing is not None and min(f.failing, f.asked) > GIVE_UP:
        return ""
    if f.left:
        return (
            "the source went on without the end of the WAL here, so this cluster is copied anew from the source's"
            f" archive first; to go with what is here instead, {WAY_OUT}"
        )
    return "what the source's archive holds is replayed first"
