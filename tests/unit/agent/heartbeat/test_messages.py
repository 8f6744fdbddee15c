"""Encoding and validation of the heartbeat's state and view messages."""

from __future__ import annotations

import json
from typing import Any

import pytest

from matriarch.agent.heartbeat.messages import (
    HeartbeatState,
    HeartbeatView,
    PeerView,
    decode_view,
    encode_state,
    parse_state,
    view_fields,
)
from matriarch.decide.ha.member import Member

A = Member("orders-1", "aa")
B = Member("orders-2", "bb")
STATE = HeartbeatState(
    sequence=7,
    role="holder",
    me=A,
    epoch=3,
    holder=A,
    voters=(B,),
    k=1,
    addresses={"orders-2": "10.0.0.2"},
    promised=2,
    fence=True,
    lease_renewed=9,
)
VIEW = HeartbeatView(
    sequence=7,
    started=5,
    peers=(PeerView("orders-2", heard=5, presence="refused", closed_at=4),),
    granted_until=10,
    granted_epoch=3,
    deadline=11,
    promise_heard=4,
)


def test_state_and_view_round_trip() -> None:
    assert parse_state(json.loads(encode_state(STATE))) == STATE
    bare = HeartbeatState(sequence=1, role="none", me=A)
    assert parse_state(json.loads(encode_state(bare))) == bare
    assert decode_view(json.dumps(view_fields(VIEW, 123)).encode()) == (VIEW, 123)


@pytest.mark.parametrize(
    "change",
    [
        {"role": "king"},
        {"epoch": -1},
        {"epoch": "3"},
        {"epoch": 2**63},
        {"k": None},
        {"k": True},
        {"me": {"instance": "ü", "incarnation": "aa"}},
        {"me": {"instance": "x" * 128, "incarnation": "aa"}},
        {"me": None},
        {"me": {"instance": "x"}},
        {"voters": [1]},
        {"surplus": 1},
        {"addresses": {"orders-2": 5}},
        {"addresses": []},
        {"lease_renewed": "now"},
    ],
)
def test_invalid_state_is_rejected(change: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="not a HeartbeatState"):
        parse_state({**json.loads(encode_state(STATE)), **change})


@pytest.mark.parametrize("raw", [b"", b"[]", b"{}", b"{", b'{"at": 1, "peers": [{}], "sequence": 1}'])
def test_invalid_view_is_rejected(raw: bytes) -> None:
    with pytest.raises(ValueError, match=r".+"):
        decode_view(raw)
