"""Decide which WAL segments a standby replays from another site's archive, and when it has replayed all of them.

LSNs are byte positions, and times are in seconds.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from matriarch.postgres.timeline import Switch

ARCHIVE_TIMEOUT = 60.0
"""How long a forced promotion waits for an unresponsive archive, which may have been lost with the source."""
WAY_OUT = "remove replica.source.archive from the spec"


def is_in_history(timeline: int, end: int, newest: int, line: Iterable[Switch]) -> bool:
    """Return whether the segment of `timeline` that ends at `end` belongs to the history of timeline `newest`.

    PostgreSQL requests the newer timeline's segment first. If that is not archived yet, it falls back to the older
    timeline's segment with the same number. It would then replay WAL that was abandoned with that timeline, and could
    never return.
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
    """How far a standby has followed the source's archive.

    - `streams`: the standby streams directly from the source.
    - `asked`: seconds since the promotion was requested.
    - `ended`: seconds since the store reported no more WAL, with all earlier WAL replayed. None while it delivers.
    - `failing`: seconds since the store became unreadable.
    - `refusal`: a problem that keeps the archive unreadable until a user corrects it.
    - `diverged`: the archive's history forked before the end of the local WAL.
    """

    streams: bool
    asked: float
    ended: float | None = None
    failing: float | None = None
    refusal: str = ""
    diverged: bool = False


def promotion_wait_reason(f: FollowerProgress) -> str:
    """Return why a forced promotion must wait for the archive, or an empty string if it need not."""
    if f.streams or (f.ended is not None and f.ended < f.asked):
        return ""
    if f.refusal:
        return (
            f"the source's archive must be replayed first, but cannot be read: {f.refusal.removesuffix('.')}. "
            f"Fix that or, to promote without the archived WAL, {WAY_OUT}"
        )
    if f.failing is not None and min(f.failing, f.asked) > ARCHIVE_TIMEOUT:
        return ""
    if f.diverged:
        return (
            "the local WAL has diverged from the source, so this cluster is first re-cloned from the "
            f"source's archive; to promote with the local data instead, {WAY_OUT}"
        )
    return "the source's archive is being replayed first"
