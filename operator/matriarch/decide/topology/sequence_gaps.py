"""Decide where a coordinator's sequence continues after it may have lost WAL. Pure.

`topology/coordinator_sequences.py` explains the loss.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

_LOGGED_AHEAD = 32  # PostgreSQL's SEQ_LOG_VALS
_BLIND_STEPS = 1_000_000
_SEARCHED_STEPS = 100_000_000


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveredSequence:
    value: int
    increment: int
    end: int  # the maximum, or the minimum of a descending sequence
    cache: int

    @property
    def remaining_steps(self) -> int:
        return max((self.end - self.value) // self.increment, 0)


def limited_to_column(sequence: RecoveredSequence, column_bytes: int) -> RecoveredSequence:
    """End the sequence where an integer column does. CREATE SEQUENCE makes a bigint one, whatever it feeds."""
    limit = 1 << (8 * column_bytes - 1)
    end = min(sequence.end, limit - 1) if sequence.increment > 0 else max(sequence.end, -limit)
    return replace(sequence, end=end)


def search_range(sequence: RecoveredSequence) -> tuple[int, int]:
    """Return the lowest and highest id that may come from lost WAL.

    An id further ahead was chosen by the application, or drawn on a Citus shard. Following it could exhaust the
    sequence, or move it into that shard's range.
    """
    steps = min(_SEARCHED_STEPS, sequence.remaining_steps // 2)
    last = sequence.value + steps * sequence.increment
    return min(sequence.value, last), max(sequence.value, last)


def last_skipped(sequence: RecoveredSequence, furthest_id: int | None, max_connections: int) -> int:
    """Return the value after which the sequence continues. `furthest_id` is None if the shards could not be read."""
    # Rows do not show the ids that were deleted again, or whose commit is still under way. Each session can have
    # written a WAL record whose values the others have used.
    margin = max_connections * (_LOGGED_AHEAD + sequence.cache)
    if furthest_id is None:
        used_steps = 0
        margin = max(margin, _BLIND_STEPS)
    else:
        used_steps = (furthest_id - sequence.value) // sequence.increment
    # Failovers must not use up a narrow sequence.
    margin = min(margin, sequence.remaining_steps // 1000)
    return sequence.value + (used_steps + margin) * sequence.increment
