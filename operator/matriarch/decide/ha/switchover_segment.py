"""Prepare the WAL segment in which the primary will stop for a switchover.

At promotion the target copies the used part of the current segment, and every replica requests that segment again from
its start, all while clients wait. The primary therefore switches to a new segment first. However, the shutdown waits
for every WAL sender, and the rest of the old segment is sent as zeros. The switch only pays off if all senders serve
voters that keep up.

With archiving enabled, PostgreSQL switches segments by itself at shutdown (ShutdownXLOG in xlog.c), and clients wait
until the target has received the zeros. In that case the primary fills as much of the segment as possible beforehand.
"""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.voters import Stream
from matriarch.postgres.lsn import SEGMENT_SIZE

SMALL_WAL_BYTES = 1 << 20  # bytes of WAL
PIECE = SMALL_WAL_BYTES // 2
"""Bytes of filler per write. Commits that queue behind one piece wait for some tens of milliseconds."""
RESERVED_BYTES = 2 * SMALL_WAL_BYTES
"""Bytes left free in a filled segment for client writes until the stop. Any more would spill into another segment."""


def end_of_segment(lsn: int) -> int:
    """Return the end of the segment that contains `lsn`, or `lsn` itself if it is on a segment boundary."""
    return lsn + -lsn % SEGMENT_SIZE


def filler(left: int) -> int:
    """Return how many filler bytes to write next into a segment with `left` bytes free, or 0 to stop."""
    return max(0, min(PIECE, left - RESERVED_BYTES))


def begins_segment(lease: LeaseState, streams: Sequence[Stream], *, flushed: int, strangers: bool) -> bool:
    """Return whether a primary without archiving should switch to a new segment before it stops.

    `flushed` is the primary's flush LSN. `strangers` is whether any WAL sender serves a client that is not a member.
    """
    return (
        lease.mode == "quorum"
        and not strangers
        and flushed % SEGMENT_SIZE >= SMALL_WAL_BYTES
        and sorted(s.member for s in streams) == sorted(lease.voters)
        and all(s.streaming and s.lag_bytes < SMALL_WAL_BYTES for s in streams)
    )
