"""An instance that the spec wants no more and that is still a voter: the only one, perhaps, that is there."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.api import Api
from matriarch.agent.primary import promotion
from matriarch.agent.primary.leadership import Leadership
from matriarch.agent.primary.promotion import Holder
from matriarch.agent.standby.follow import Follower
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.cluster import actions
from matriarch.decide.ha.lease import Promotion
from tests.unit.agent.primary.cluster_fakes import Cluster
from tests.unit.support.agent_fakes import FakeServer
from tests.unit.support.cluster_world import names
from tests.unit.support.cluster_world import world as cluster
from tests.unit.support.herd import QUORUM, A, B, C

LEASE = replace(QUORUM, holder=A, voters=(C,), k=1, promoting=Promotion(2, 1, 100))
"""Three instances, orders-2 is away, and orders-3 was primary: scaled to two it handed over to orders-1."""


async def nothing(*_: object, **__: object) -> Any:
    return SimpleNamespace(timeline=2, switch_lsn=100)


def world(monkeypatch: pytest.MonkeyPatch, of: str = "1") -> tuple[Any, list[set[str]]]:
    """The instance, and each set of slots that its PostgreSQL was asked to keep."""
    made = Cluster(monkeypatch, LEASE, "primary").members[of]
    kept = []
    assert made.config is not None
    made.config = replace(made.config, instances=("orders-1", "orders-2"))

    async def ensure_slots(wanted: Mapping[str, int | None], **_: object) -> None:
        kept.append(set(wanted))

    async def no_answer(*_: object, **__: object) -> Any:
        raise Unavailable("no answer")

    made.server = FakeServer(  # type: ignore[assignment]
        ensure_slots=ensure_slots, promote=nothing, set_standby_names=nothing, end_client_sessions=nothing,
        summarizer_failed=nothing, write_record=nothing, wake_slot_worker=nothing, drop_leftovers=no_answer,
    )  # fmt: skip
    made.peers = SimpleNamespace(get=no_answer)  # type: ignore[assignment]
    made.routing = SimpleNamespace(route_writes_here=nothing)  # type: ignore[assignment]
    return made, kept


async def test_the_holder_keeps_a_slot_for_a_voter_that_leaves(monkeypatch: pytest.MonkeyPatch) -> None:
    made, kept = world(monkeypatch)
    await Leadership(made, 1)._slots()
    made.leases.state = replace(LEASE, mode="alone", voters=(), k=0, leaving=("orders-3",))
    await Leadership(made, 1)._slots()
    made.leases.state = replace(LEASE, mode="alone", voters=(), k=0)
    await Leadership(made, 1)._slots()
    both = {"matriarch_2", "matriarch_3"}
    assert kept == [both, both, {"matriarch_2"}], "until its volume is gone"


async def test_a_winner_has_the_slot_of_its_predecessor_before_it_leads(monkeypatch: pytest.MonkeyPatch) -> None:
    made, kept = world(monkeypatch)
    monkeypatch.setattr(promotion, "apply_config", nothing)
    monkeypatch.setattr(promotion, "Leadership", lambda *_: SimpleNamespace(open_gate_promptly=nothing))
    await Holder(made).promote()
    assert kept == [{"matriarch_2", "matriarch_3"}]


async def test_a_standby_keeps_wal_for_a_primary_that_leaves(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may be the one that this primary hands over to."""
    made, kept = world(monkeypatch)
    made.leases.state = replace(LEASE, holder=C, voters=(A,), promoting=None)
    await Follower(made)._keep_slots(C)
    assert kept == [{"matriarch_2", "matriarch_3"}]


async def test_a_copy_for_another_instance_costs_it_no_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    """It gets no copy itself: as a new incarnation it would not vote any more, and could not be elected."""
    made, kept = world(monkeypatch)
    api = object.__new__(Api)
    api._instance = made
    await api.join(SimpleNamespace(), {"member": ["orders-2", "new"]})  # type: ignore[arg-type]
    assert kept == [{"matriarch_2", "matriarch_3"}]
    with pytest.raises(Refused, match="not an instance of the cluster's spec"):
        await api.join(SimpleNamespace(), {"member": ["orders-3", "new"]})  # type: ignore[arg-type]


async def test_its_volume_stays_when_the_primary_went_on_alone_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    """The Lease is read once more before a volume is deleted."""
    deleted = []

    async def delete(kind: str, _: str, name: str, **__: object) -> None:
        deleted.append((kind, name))

    async def none(*_: object) -> list[object]:
        return []

    lease = replace(LEASE, voters=(B,), leaving=("orders-3",))
    monkeypatch.setattr(actions.lease_codec, "from_manifest", lambda _: SimpleNamespace(state=lease))
    facts = replace(cluster(2).facts(), lease=lease)
    assert facts.desired.instances == names(2)
    view: Any = SimpleNamespace(facts=facts, blueprint=SimpleNamespace(namespace="shop", name="orders"), resource={})
    env: Any = SimpleNamespace(
        kube=SimpleNamespace(get=nothing, list=none, delete=delete), recorder=SimpleNamespace(record=nothing)
    )
    lease = replace(lease, mode="alone", voters=(), k=0)
    with pytest.raises(Unavailable, match="kept for now"):
        await actions._delete_claim("orders-3", "uid", view, env)
    lease = replace(lease, mode="quorum", voters=(B,), k=1)
    await actions._delete_claim("orders-3", "uid", view, env)
    assert deleted == [("PersistentVolumeClaim", "orders-3")]
