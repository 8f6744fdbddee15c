"""Which writer joins or leaves next."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.jobs.topology_spec import Member, Table, Topology
from matriarch.topology.engine import Operation
from matriarch.topology.pglogical.decide import clock_skew, next_operation, skew_problems
from matriarch.topology.pglogical.facts import Slot, Subscription, Writer
from matriarch.topology.pglogical.links import link_name

TWO = ["w1", "w2"]
THREE = ["w1", "w2", "w3"]


def topology(*, leaving: str = "", tables: tuple[Table, ...] = ()) -> Topology:
    members = tuple(Member(name=name, role="writer", host=name, leaving=name == leaving) for name in THREE)
    return Topology(engine="pglogical", database="app", owner="app", members=members, tables=tables)


def writers(active: list[str], **changes: dict[str, object]) -> dict[str, Writer]:
    linked = {
        name: Writer(
            name=name,
            state="active",
            slots={link_name(name, other): Slot(sender_age=9) for other in active if other != name},
            subscriptions={link_name(other, name): Subscription("", "r", 9) for other in active if other != name},
        )
        for name in active
    }
    return {name: replace(linked.get(name, Writer()), **changes.get(name, {})) for name in THREE}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, Operation("join", "w3")),
        ({"w3": {"loaded": False}}, None),
        ({"w3": {"clock_offset": -1.5}}, None),
        ({"w1": {"slots": {"pgl_w1_to_w2": Slot()}}}, None),
        ({"w1": {"problems": (("events", "no key"),)}}, None),
        ({"w1": {"slots": {"pgl_w1_to_w2": Slot(lost=True)}}}, Operation("leave", "w2")),
        ({"w1": {"slots": {}}, "w2": {"unreplicated": ("mine",)}}, None),
        ({"w1": {"slots": {}}, "w2": {"slots": {}}}, None),
        ({"w1": {"name": None, "state": None, "slots": {}}}, Operation("leave", "w1")),
        ({"w1": {"version": 1}, "w2": {"required_version": 1}}, Operation("leave", "w2")),
    ],
)
def test_a_stale_writer_leaves_first_and_a_join_needs_healthy_writers(changes, expected) -> None:
    assert next_operation(topology(), TWO, writers(TWO, **changes)) == expected


def test_a_writer_leaves_only_if_all_respond_and_no_table_has_its_home_there() -> None:
    found = writers(THREE)
    assert next_operation(topology(leaving="w3"), THREE, found) == Operation("leave", "w3")
    assert next_operation(topology(leaving="w3", tables=(Table(name="t", home_writer="w3"),)), THREE, found) is None
    del found["w3"]
    assert next_operation(topology(leaving="w3"), THREE, found) is None


@pytest.mark.parametrize(("offset", "error", "skew"), [(0.2, 0.3, 0.0), (2.0, 0.5, 1.5), (-2.0, 0.5, -1.5), (3, 2, 1)])
def test_the_round_trip_is_not_counted_as_clock_skew(offset: float, error: float, skew: float) -> None:
    other = Writer(clock_offset=offset, clock_error=error)
    assert clock_skew(other, Writer()) == skew
    assert len(skew_problems({"w1": Writer(), "w2": other})) == (abs(skew) > 1)
