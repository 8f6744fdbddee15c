"""An instance that was removed from the spec but is still a voter, possibly the only available one."""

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
from tests.unit.support.cluster_world import instance_names, new_cluster
from tests.unit.support.herd import QUORUM, A, B, C

LEASE = replace(QUORUM, holder=A, voters=(C,), k=1, promoting=Promotion(2, 1, 100))
"""After scaling from three instances to two, orders-3 handed over to orders-1. orders-2 is unavailable."""


async def noop(*_: object, **__: object) -> Any:
    return SimpleNamespace(timeline=2, switch_lsn=100)


def world(monkeypatch: pytest.MonkeyPatch, number: str = "1") -> tuple[Any, list[set[str]]]:
    """Return the instance, and a list that records each set of slots that it keeps."""
    instance = Cluster(monkeypatch, LEASE, "primary").members[number]
    kept = []
    assert instance.config is not None
    instance.config = replace(instance.config, instances=("orders-1", "orders-2"))

    async def ensure_slots(wanted: Mapping[str, int | None], **_: object) -> None:
        kept.append(set(wanted))

    async def no_answer(*_: object, **__: object) -> Any:
        raise Unavailable("no answer")

    instance.server = FakeServer(  # type: ignore[assignment]
        ensure_slots=ensure_slots,
        promote=noop,
        set_standby_names=noop,
        end_client_sessions=noop,
        summarizer_failed=noop,
        write_record=noop,
        wake_slot_worker=noop,
        drop_leftovers=no_answer,
    )
    instance.peers = SimpleNamespace(get=no_answer)  # type: ignore[assignment]
    instance.routing = SimpleNamespace(route_writes_here=noop)  # type: ignore[assignment]
    return instance, kept


async def test_primary_keeps_slot_for_leaving_voter(monkeypatch: pytest.MonkeyPatch) -> None:
    instance, kept = world(monkeypatch)
    await Leadership(instance, 1)._slots()
    instance.leases.state = replace(LEASE, mode="alone", voters=(), k=0, leaving=("orders-3",))
    await Leadership(instance, 1)._slots()
    instance.leases.state = replace(LEASE, mode="alone", voters=(), k=0)
    await Leadership(instance, 1)._slots()
    both = {"matriarch_2", "matriarch_3"}
    assert kept == [both, both, {"matriarch_2"}], "until its volume is gone"


async def test_promotion_creates_slot_for_previous_primary(monkeypatch: pytest.MonkeyPatch) -> None:
    instance, kept = world(monkeypatch)
    monkeypatch.setattr(promotion, "apply_config", noop)
    monkeypatch.setattr(promotion, "Leadership", lambda *_: SimpleNamespace(open_gate_promptly=noop))
    await Holder(instance).promote()
    assert kept == [{"matriarch_2", "matriarch_3"}]


async def test_a_standby_keeps_wal_for_a_primary_that_leaves(monkeypatch: pytest.MonkeyPatch) -> None:
    """The standby may become that primary's switchover target."""
    instance, kept = world(monkeypatch)
    instance.leases.state = replace(LEASE, holder=C, voters=(A,), promoting=None)
    await Follower(instance)._keep_slots(C)
    assert kept == [{"matriarch_2", "matriarch_3"}]


async def test_cloning_another_instance_keeps_slot_of_leaving_voter(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leaving voter cannot be re-cloned: a new incarnation could neither vote nor be elected."""
    instance, kept = world(monkeypatch)
    api = object.__new__(Api)
    api._instance = instance
    await api.join(SimpleNamespace(), {"member": ["orders-2", "new"]})  # type: ignore[arg-type]
    assert kept == [{"matriarch_2", "matriarch_3"}]
    with pytest.raises(Refused, match="not an instance of the cluster's spec"):
        await api.join(SimpleNamespace(), {"member": ["orders-3", "new"]})  # type: ignore[arg-type]


async def test_volume_is_kept_if_primary_has_switched_to_alone_mode(monkeypatch: pytest.MonkeyPatch) -> None:
    """The Lease is read once more before a volume is deleted."""
    deleted = []

    async def delete(kind: str, _: str, name: str, **__: object) -> None:
        deleted.append((kind, name))

    async def none(*_: object) -> list[object]:
        return []

    lease = replace(LEASE, voters=(B,), leaving=("orders-3",))
    monkeypatch.setattr(actions.lease_codec, "from_manifest", lambda _: SimpleNamespace(state=lease))
    facts = replace(new_cluster(2).facts(), lease=lease)
    assert facts.desired.instances == instance_names(2)
    view: Any = SimpleNamespace(facts=facts, blueprint=SimpleNamespace(namespace="shop", name="orders"), resource={})
    env: Any = SimpleNamespace(
        kube=SimpleNamespace(get=noop, list=none, delete=delete), recorder=SimpleNamespace(record=noop)
    )
    lease = replace(lease, mode="alone", voters=(), k=0)
    with pytest.raises(Unavailable, match="kept for now"):
        await actions._delete_claim("orders-3", "uid", view, env)
    lease = replace(lease, mode="quorum", voters=(B,), k=1)
    await actions._delete_claim("orders-3", "uid", view, env)
    assert deleted == [("PersistentVolumeClaim", "orders-3")]
