"""After a promotion, a voter helps to open the connection gate only if it has the start of the new timeline."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.ha.fork import confirms_fork
from matriarch.postgres.lsn import SEGMENT_SIZE

FORK = 7 * SEGMENT_SIZE - 5000
RECORD = FORK + 400
NEXT = 7 * SEGMENT_SIZE


def test_flush_within_the_fork_segment_confirms_immediately() -> None:
    assert confirms_fork(record=RECORD, fork=FORK, sent=RECORD + 50, flushed=RECORD, replayed=0)
    assert not confirms_fork(record=RECORD, fork=FORK, sent=RECORD + 50, flushed=RECORD - 1, replayed=RECORD)


def test_flush_in_a_later_segment_confirms_once_replay_passes_the_fork() -> None:
    stuck = {"record": RECORD, "fork": FORK, "sent": NEXT + 100, "flushed": NEXT + 100}
    assert not confirms_fork(**stuck, replayed=FORK), "the voter lacks the WAL before that segment"
    assert confirms_fork(**stuck, replayed=FORK + 1), "replay past the fork proves that the voter has it"
    assert not confirms_fork(record=NEXT + 60, fork=FORK, sent=NEXT + 100, flushed=NEXT + 100, replayed=FORK)


def test_flush_alone_confirms_without_a_promotion() -> None:
    assert confirms_fork(record=RECORD, fork=0, sent=NEXT + 100, flushed=NEXT + 100, replayed=0)


LSN = st.integers(min_value=1, max_value=20 * SEGMENT_SIZE)


@given(
    fork=LSN, after=st.integers(1, 3 * SEGMENT_SIZE), start=st.integers(0, 20), more=st.integers(0, 3 * SEGMENT_SIZE)
)
def test_stream_that_started_after_the_fork_never_confirms(fork: int, after: int, start: int, more: int) -> None:
    """However far such a stream gets, nothing past the fork can be replayed."""
    began = start * SEGMENT_SIZE
    if began <= fork:
        return
    received = began + more
    assert not confirms_fork(record=fork + after, fork=fork, sent=received, flushed=received, replayed=fork)
