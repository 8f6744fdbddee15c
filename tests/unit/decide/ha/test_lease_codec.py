"""Lease encoding: states survive a round trip, and damaged text is rejected."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import CleanStop, LeaseState, Loss, Promotion, RestoreHold
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import Switch, WalPosition

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
QUORUM = LeaseState(
    epoch=5,
    holder=A,
    bootstrap="orders-1",
    mode="quorum",
    voters=(B, C),
    k=1,
    nonce="x",
    system_identifier="7",
    opened=True,
    lineage=(Switch(2, 1, 100),),
    claimed=2,
)

members = st.builds(Member, st.sampled_from(["a-1", "a-2", "a-3", "a-4", "a-5"]), st.sampled_from(["x1", "x2"]))
positions = st.builds(WalPosition, st.integers(1, 9), st.integers(0, 99))
states = st.builds(
    LeaseState,
    epoch=st.integers(0, 9),
    holder=st.none() | members,
    bootstrap=st.just("a-1"),
    mode=st.sampled_from(["alone", "quorum", "async"]),
    voters=st.lists(members, unique=True).map(tuple),
    k=st.integers(0, 4),
    nonce=st.text("abc", max_size=3),
    system_identifier=st.just("7"),
    opened=st.booleans(),
    lineage=st.lists(st.builds(Switch, st.integers(2, 9), st.integers(1, 8), st.integers(0, 99))).map(tuple),
    claimed=st.integers(1, 9),
    promoting=st.none() | st.builds(Promotion, st.integers(2, 9), st.integers(1, 8), st.integers(0, 99)),
    switchover_target=st.none() | members,
    clean_stop=st.none() | st.builds(CleanStop, st.integers(1, 9), st.integers(0, 99)),
    leaving=st.lists(st.sampled_from(["a-4", "a-5"]), unique=True).map(tuple),
    no_voters=st.booleans(),
    replaced=st.lists(st.sampled_from(["1", "2"]), unique=True).map(tuple),
    wal=st.none() | positions,
    loss=st.none() | st.builds(Loss, st.integers(1, 9), members, positions, positions),
)


@given(states, st.none() | st.booleans(), st.integers(0, 3))
def test_lease_state_survives_a_round_trip(state: LeaseState, done: bool | None, later: int) -> None:
    filling = None if done is None else RestoreHold("r1", done, state.epoch)
    state = replace(state, filling=filling)
    assert lease_codec.decode(lease_codec.encode(state)) == state
    read = lease_codec.decode(lease_codec.encode(replace(state, epoch=state.epoch + later)))
    assert read.filling == (filling if not later else None), "a later epoch had a primary, which voids the hold"


def test_write_by_an_older_agent_voids_the_restore_hold() -> None:
    """An older agent writes the hold back without its epoch, or advances to another epoch."""
    held = json.loads(lease_codec.encode(lease_changes.suspended(QUORUM, "r1")))
    assert held["filling"] == ["r1", False, 5]
    assert lease_codec.decode(json.dumps(held | {"filling": ["r1", False]})).filling is None
    assert lease_codec.decode(json.dumps(held | {"epoch": 6})).filling is None
    lifted = json.loads(lease_codec.encode(lease_changes.mark_restored(lease_changes.suspended(QUORUM, "r1"), "r1")))
    assert lease_codec.decode(json.dumps(lifted | {"epoch": 6})).filling is None
    reclaimed = lease_changes.reclaimed(lease_changes.suspended(QUORUM, "r1"), [], "n")
    assert lease_codec.decode(lease_codec.encode(reclaimed)).filling is None


@given(states, st.data())
def test_lease_without_a_required_key_is_rejected(state: LeaseState, data: st.DataObject) -> None:
    doc = json.loads(lease_codec.encode(state))
    # The excluded keys are optional.
    key = data.draw(st.sampled_from(sorted(doc.keys() - {"wal", "loss", "filling", "replaced"})))
    del doc[key]
    with pytest.raises(ValueError, match="can't be read"):
        lease_codec.decode(json.dumps(doc))


def test_the_object_keeps_the_holder_and_the_epoch_visible() -> None:
    manifest = lease_codec.to_manifest(
        QUORUM,
        cluster="orders",
        namespace="prod",
        renew_time="2026-01-01T00:00:00.000000Z",
        labels={"a": "b"},
        resource_version="17",
    )
    assert manifest["spec"]["holderIdentity"] == "orders-1"
    assert manifest["spec"]["leaseTransitions"] == 5
    assert manifest["metadata"]["resourceVersion"] == "17"
    assert lease_codec.from_manifest(manifest).state == QUORUM
