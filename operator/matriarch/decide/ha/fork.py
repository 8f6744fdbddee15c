"""Decide whether a standby's flush position can be trusted just after a promotion.

A standby can flush WAL of the new timeline without having the start of that timeline. A primary that dies may leave the
first part of a record, and the standby then waits for the page that continues it. If that page starts a new segment,
PostgreSQL (17.12) requests the new timeline from that segment onwards, although the timeline begins earlier. Once the
new primary has written that far, the standby receives, flushes and reports WAL, but lacks the part in between. It
cannot replay past the fork, and only notices some seconds later.

Until then, its flush reports would open the connection gate and release commits on the strength of a copy with a gap. A
standby therefore does not count for commits, or become a voter, until `confirms_fork` returns True. Pure;
model/halves.pml checks the rules.
"""

from __future__ import annotations

from matriarch.postgres.lsn import SEGMENT_SIZE


def confirms_fork(*, record: int, fork: int, sent: int, flushed: int, replayed: int) -> bool:
    """Return whether a standby has all WAL up to `record`, the first record that counts after a promotion at `fork`.

    All arguments are LSNs, and `fork` is 0 if there was no promotion. Streams start at segment boundaries, so a stream
    that has not been sent anything beyond the fork's segment started no later than the beginning of that segment. Any
    other standby must have replayed past the fork.
    """
    if flushed < record:
        return False
    return not fork or sent < (fork // SEGMENT_SIZE + 1) * SEGMENT_SIZE or replayed > fork
