"""What a switchover does about the WAL segment in which PostgreSQL will stop.

At a promotion the heir copies what is in the present segment, and every replica asks for it anew from its start, all
while clients wait. So a new one is begun first. But the stop before it waits for every WAL sender, and what is left of
the old segment is sent as zeros: it is only worth it where all of them are voters that keep up.

With an archive PostgreSQL begins a segment by itself when it stops (ShutdownXLOG in xlog.c), and clients wait until the
heir has the zeros. So as much as possible of the segment is filled before.
"""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.voters import Stream
from matriarch.postgres.lsn import SEGMENT_SIZE

LITTLE = 1 << 20  # bytes of WAL
PIECE = LITTLE // 2
"""Commits that come behind a piece wait for it: some ten milliseconds."""
SPARED = 2 * LITTLE
"""Of a segment that is filled: room for what clients write until the stop. More of it goes into another segment."""


def end_of_segment(lsn: int) -> int:
    """Of the one that `lsn` is in or ends."""
    return lsn + -lsn % SEGMENT_SIZE


def filler(left: int) -> int:
    """How many bytes to write next into a segment of which `left` bytes are free; 0: none."""
    return max(0, min(PIECE, left - SPARED))


def begins_segment(lease: LeaseState, streams: Sequence[Stream], *, flushed: int, strangers: bool) -> bool:
    """Without an archive. `flushed`: LSN of the primary; `strangers`: WAL senders to others than members."""
    return (
        lease.mode == "quorum"
        and not strangers
        and flushed % SEGMENT_SIZE >= LITTLE
        and sorted(s.member for s in streams) == sorted(lease.voters)
        and all(s.streaming and s.lag_bytes < LITTLE for s in streams)
    )
