"""Which slots a source keeps for its replica clusters."""

from __future__ import annotations

import re

import pytest

from matriarch.decide.replica_cluster.wal_retention import MARGIN, MAX_SLOTS, SiteSlot, SlotChanges, plan, slot_for

HOUR = 3600.0


def test_the_instances_of_one_replica_cluster_share_a_valid_slot_name() -> None:
    long = "replica " + "n" * 47 + "/orders"
    assert slot_for("replica prod/orders-1") == slot_for("replica prod/orders-12") != slot_for("replica dr/orders-1")
    assert slot_for("replica a-b/c-1") != slot_for("replica a/b-c-1")
    assert slot_for(f"{long}-1"[:63]) == slot_for(f"{long}-2"[:63])
    assert re.fullmatch(r"[a-z0-9_]{1,63}", slot_for(f"{long}É'") or "")
    assert slot_for("clone replica prod/orders-1") is slot_for("pg_receivewal") is None


@pytest.mark.parametrize(
    ("slot", "connected", "hours", "expected"),
    [
        (None, True, 0, {}),
        (None, True, 2, {"create": ("a",)}),
        (SiteSlot("a", False, 3 * HOUR), True, 2, {"advance": {"a": 5}}),
        (SiteSlot("a", True, 0), True, 2, {"drop": ("a",), "create": ("a",)}),
        (SiteSlot("a", False, HOUR), False, 2, {}),
        (SiteSlot("a", True, HOUR), False, 2, {"lost": ("a",)}),
        (SiteSlot("a", False, 2 * HOUR), False, 2, {"drop": ("a",)}),
        (SiteSlot("a", True, 2 * HOUR), False, 2, {"drop": ("a",)}),
        (SiteSlot("a", False, 0), True, 0, {"drop": ("a",)}),
    ],
)
def test_plan(slot: SiteSlot | None, connected: bool, hours: int, expected: dict) -> None:
    nothing = {"drop": (), "create": (), "advance": {}, "lost": (), "refused": ()}
    changes = plan([slot] if slot else [], {"a": MARGIN + 5} if connected else {}, hours)
    assert changes == SlotChanges(**nothing | expected)


def test_the_number_of_slots_is_limited() -> None:
    slots = [SiteSlot(f"old{n}", False, 0) for n in range(MAX_SLOTS - 1)]
    changes = plan(slots, {"a": 1, "b": 1}, 1)
    assert (changes.drop, changes.create, changes.refused) == ((), ("a",), ("b",))
