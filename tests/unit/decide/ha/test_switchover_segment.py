"""A switchover first starts a new WAL segment if that shortens the clients' wait and does not delay shutdown."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.switchover_segment import (
    PIECE,
    RESERVED_BYTES,
    SMALL_WAL_BYTES,
    begins_segment,
    end_of_segment,
    filler,
)
from matriarch.decide.ha.voters import Stream
from matriarch.postgres.lsn import SEGMENT_SIZE

A, B, C, D = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3, 4))
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1, opened=True)
HERE = 7 * SEGMENT_SIZE + 9 * SMALL_WAL_BYTES
BOTH = [Stream(C, True, 0), Stream(B, True, SMALL_WAL_BYTES - 1)]


def begins(lease: LeaseState = LEASE, streams: list[Stream] = BOTH, **change: Any) -> bool:
    return begins_segment(lease, streams, **{"flushed": HERE, "strangers": False} | change)


def test_new_segment_starts_when_all_voters_keep_up() -> None:
    assert begins()


@pytest.mark.parametrize("mode", ["alone", "async", "follow"])
def test_no_new_segment_outside_quorum_mode(mode: Any) -> None:
    assert not begins(replace(LEASE, mode=mode))


def test_no_new_segment_if_the_current_one_is_nearly_empty() -> None:
    assert not begins(flushed=7 * SEGMENT_SIZE + SMALL_WAL_BYTES - 1)


def test_no_new_segment_if_a_replica_cluster_or_clone_would_receive_the_padding() -> None:
    assert not begins(strangers=True)


@pytest.mark.parametrize(
    "streams",
    [
        pytest.param([*BOTH, Stream(D, True, 0)], id="nonvoting member"),
        pytest.param([Stream(B, True, 0)], id="unavailable voter"),
        pytest.param([Stream(B, True, 0), Stream(C, False, 0)], id="voter catching up"),
        pytest.param([Stream(B, True, 0), Stream(C, True, SMALL_WAL_BYTES)], id="lagging voter"),
        pytest.param([Stream(B, True, 0), Stream(B, True, 0)], id="same voter twice"),
    ],
)
def test_no_new_segment_if_shutdown_would_wait_for_the_padding(streams: list[Stream]) -> None:
    assert not begins(streams=streams)


@pytest.mark.parametrize(
    "left", [SEGMENT_SIZE, SEGMENT_SIZE // 2 + 1, RESERVED_BYTES + 1, RESERVED_BYTES, 1, 0, -SMALL_WAL_BYTES]
)
def test_segment_is_filled_in_pieces_leaving_a_reserve_for_clients(left: int) -> None:
    pieces = []
    while piece := filler(left - sum(pieces)):
        pieces.append(piece)
    assert all(0 < piece <= PIECE for piece in pieces)
    assert left - sum(pieces) == min(left, RESERVED_BYTES)


def test_a_segment_ends_where_the_next_begins() -> None:
    ends = [end_of_segment(7 * SEGMENT_SIZE + more) for more in (0, 1, SEGMENT_SIZE)]
    assert ends == [7 * SEGMENT_SIZE, 8 * SEGMENT_SIZE, 8 * SEGMENT_SIZE]
