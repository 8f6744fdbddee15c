"""A table that the spec names and the database lacks is a warning."""

from __future__ import annotations

import pytest

from matriarch.decide.topology.readiness import MemberFacts, TopologyFacts, topology_conditions
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.jobs.topology_spec import Table
from matriarch.topology.missing_tables import missing_tables

EXISTING = {("public", "inventory"), ("sales", "inventory"), ("sales", "Order")}


@pytest.mark.parametrize(
    ("name", "suggested"),
    [
        ("Inventory", ["public.inventory"]),
        ("inventroy", ["public.inventory"]),
        ("orders", ["sales.Order"]),
        ("sales.order", ["sales.Order"]),
        ("customer", []),
    ],
)
def test_a_similar_name_is_suggested(name: str, suggested: list[str]) -> None:
    (warning,) = missing_tables([Table(name=name)], EXISTING)
    assert [each for each in map(".".join, EXISTING) if each in warning.message] == suggested


def test_an_existing_table_needs_no_warning() -> None:
    assert missing_tables([Table(schema="sales", name="Order")], EXISTING) == ()


def test_a_warning_leaves_the_cluster_ready() -> None:
    ready = Verdict(Readiness.READY, "Ready", "")
    member = MemberFacts(name="w1", cluster="shop-w1", state="Active", verdict=ready, available=True)
    _, conditions = topology_conditions(TopologyFacts(members=(member,), warnings=(("TableMissing", "text"),)))
    true = {condition.type: condition.reason for condition in conditions if condition.status == "True"}
    assert true == {"Ready": "MembersReady", "Available": "PrimaryServes", "Advice": "TableMissing"}
