"""Reads are routed to streaming replicas, after checking that they accept clients."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.config import Environment
from matriarch.agent.primary import destinations
from matriarch.agent.primary.destinations import Destinations, ReadableReplicas
from matriarch.agent.primary.routing import EPOCH, LED_BEFORE, Routing, Superseded, endpoints
from matriarch.common.errors import Unavailable
from matriarch.decide.instance.routing import PROXY_IDLE_AFTER
from tests.unit.agent.primary.peer_fakes import ADDRESSES, FakePeers, fake_sender, readable_after
from tests.unit.support.agent_fakes import FakeInstance


def _slice(addresses: list[str], before: str = "") -> dict[str, Any]:
    ends = [{"addresses": [a], "targetRef": {"kind": "Pod", "name": a}} for a in addresses]
    return {"metadata": {"name": "orders-rw", "annotations": {LED_BEFORE: before}}, "endpoints": ends}


def _routing(pod_ip: str = "192.0.2.1", kube: Any = None) -> Routing:
    return Routing(kube, Environment("orders", "n", "orders-1", pod_ip, "uid", "node", "claim"))


@pytest.fixture
def peers() -> FakePeers:
    return FakePeers()


def _readers(peers: FakePeers) -> ReadableReplicas:
    config = SimpleNamespace(instances=("orders-1", "orders-2", "orders-3", "orders-4"), delays={"orders-3": 60})
    instance = FakeInstance(config=config, addresses=ADDRESSES, peers=peers, is_frozen=lambda _: False)
    return ReadableReplicas(instance)  # type: ignore[arg-type]


async def test_only_streaming_replicas_that_accept_clients_are_readable(peers: FakePeers) -> None:
    peers.response = {"lets_in": True}
    replicas = _readers(peers)
    delayed, no_address = fake_sender("orders-3"), fake_sender("orders-4")
    assert await readable_after(replicas, fake_sender("orders-2"), delayed, no_address) == {"orders-2"}
    assert await readable_after(replicas, fake_sender("orders-2"), delayed, no_address) == {"orders-2"}
    assert peers.asked == ["orders-2"], "once for each stream"
    assert replicas.readable([fake_sender("orders-2", "catchup")]) == frozenset()
    peers.response = {"lets_in": False}
    assert await readable_after(replicas, fake_sender("orders-2")) == frozenset(), "its server was started again"


async def test_replica_with_closed_gate_is_asked_again(peers: FakePeers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(destinations, "ASK_INTERVAL", 0)
    replicas = _readers(peers)
    for reply in ({"lets_in": False}, Unavailable("no answer")):
        peers.response = reply
        assert await readable_after(replicas, fake_sender("orders-2")) == frozenset()
    await asyncio.sleep(0.01)
    peers.response = {"lets_in": True}
    assert await readable_after(replicas, fake_sender("orders-2")) == {"orders-2"}


async def test_a_new_stream_does_not_wait_for_the_next_round(peers: FakePeers) -> None:
    replicas = _readers(peers)
    assert await readable_after(replicas, fake_sender("orders-2")) == frozenset()
    peers.response = {"lets_in": True}
    assert await readable_after(replicas, fake_sender("orders-2"), fake_sender("orders-1")) == {"orders-1", "orders-2"}


def test_a_pod_knows_when_the_write_service_left_it() -> None:
    routing = _routing()
    assert routing.last_routed_here(5) == 0
    routing.observe(_slice(["192.0.2.1"]))
    assert routing.last_routed_here(5) == 5
    routing.observe(_slice(["192.0.2.2"], "192.0.2.1"))
    last_routed = routing.last_routed_here(5)
    assert last_routed > 5
    routing.observe(_slice(["192.0.2.2"], "192.0.2.1"))
    assert routing.last_routed_here(5) == last_routed


def test_new_agent_treats_unobserved_route_change_as_recent() -> None:
    routing = _routing()
    routing.observe(_slice(["192.0.2.2"], "192.0.2.3,192.0.2.1"))
    assert routing.last_routed_here(5) > 5
    other = _routing("192.0.2.9")
    other.observe(_slice(["192.0.2.2"], "192.0.2.3,192.0.2.1"))
    assert other.last_routed_here(5) == 0


@pytest.mark.parametrize(
    ("reader", "epoch", "waits"), [("192.0.2.1", "5", False), ("192.0.2.1", "3", True), ("192.0.2.3", "5", True)]
)
def test_new_agent_does_not_wait_again_once_it_serves_readers(reader: str, epoch: str, waits: bool) -> None:
    routing = _routing()
    routing.observe(_slice([reader]) | {"metadata": {"name": "orders-ro", "annotations": {EPOCH: epoch}}})
    write_slice = _slice(["192.0.2.2"], "192.0.2.1")
    write_slice["metadata"]["annotations"][EPOCH] = "5"
    routing.observe(write_slice)
    assert bool(routing.last_routed_here(5)) == waits


class _Kube:
    def __init__(self) -> None:
        self.written: list[dict[str, Any]] = []

    async def replace(self, obj: dict[str, Any], *, timeout: float) -> dict[str, Any]:
        self.written.append(obj)
        return obj

    async def patch(self, *_: object, timeout: float) -> None: ...


async def test_route_change_records_previous_addresses() -> None:
    kube = _Kube()
    routing = _routing(kube=kube)
    routing.observe(_slice(["192.0.2.1"], "192.0.2.3,192.0.2.2,192.0.2.7,192.0.2.8"))
    await routing.write(4, {"rw": endpoints(["orders-2"], ADDRESSES)})
    annotations = kube.written[0]["metadata"]["annotations"]
    assert annotations == {EPOCH: "4", LED_BEFORE: "192.0.2.1,192.0.2.3,192.0.2.7,192.0.2.8"}


async def test_target_of_aborted_switchover_leaves_the_read_service(peers: FakePeers) -> None:
    routing = _routing(kube=_Kube())
    for name in ("orders-r", "orders-ro", "orders-rw"):
        routing.observe({"metadata": {"name": name}})
    instance = FakeInstance(
        config=SimpleNamespace(instances=("orders-1", "orders-2"), delays={}, cascading={}),
        env=SimpleNamespace(instance="orders-1", pod_ip="192.0.2.1"),
        lease=SimpleNamespace(epoch=4),
        other_instances=["orders-2"],
        addresses=ADDRESSES,
        peers=peers,
        routing=routing,
        is_frozen=lambda _: False,
    )
    instance.gate.state = "open"
    services = Destinations(instance, None, leads=lambda _: True, due=lambda *_: False)  # type: ignore[arg-type]

    async def serves_readers() -> bool:
        for _ in range(2):
            await services.reconcile([fake_sender("orders-2")])
            await asyncio.sleep(0.01)
        return routing.routes_to("ro", "orders-2")

    peers.response = {"lets_in": True}
    assert await serves_readers()
    await routing.write(4, {"rw": endpoints(["orders-2"], ADDRESSES)})
    peers.response = {"lets_in": False}
    assert not await serves_readers()
    assert routing.routes_to("rw", "orders-1")


async def test_new_primary_updates_only_the_write_service() -> None:
    kube = _Kube()
    routing = Routing(kube, Environment("orders", "n", "orders-2", "192.0.2.2", "uid", "node", "claim"))  # type: ignore[arg-type]
    routing.observe(_slice(["192.0.2.1"]))
    await routing.route_writes_here(4)
    (written,) = kube.written
    assert written["metadata"]["name"] == "orders-rw"
    assert [e["addresses"] for e in written["endpoints"]] == [["192.0.2.2"]]
    routing.observe(written)
    await routing.route_writes_here(4)
    assert len(kube.written) == 1, "the route is already correct"
    routing.observe({**written, "metadata": {**written["metadata"], "annotations": {EPOCH: "5"}}})
    with pytest.raises(Superseded):
        await routing.route_writes_here(4)


async def test_routing_becomes_idle_some_time_after_last_change() -> None:
    routing = _routing()
    routing.observe(_slice(["192.0.2.1"]))
    assert routing.is_idle(boottime()), "the first observation is not a change"
    assert not routing.busy(boottime())
    routing.observe(_slice(["192.0.2.2"], "192.0.2.1"))
    now = boottime()
    assert not routing.is_idle(now)
    assert not routing.is_idle(now + PROXY_IDLE_AFTER - SECOND)
    assert routing.busy(now)
    assert not routing.busy(now + SECOND), "a recreated Pod is announced two seconds before it accepts clients"
    assert routing.is_idle(now + PROXY_IDLE_AFTER)
    routing.observe(_slice(["192.0.2.2"], "192.0.2.1"))
    assert routing.is_idle(now + PROXY_IDLE_AFTER), "an identical slice is not a change"


async def test_wait_for_kube_proxy_times_out() -> None:
    routing = _routing()
    async with asyncio.timeout(1):
        await routing.wait_until_idle(timeout=9)
    routing.observe(_slice(["192.0.2.1"]))
    routing.observe(_slice(["192.0.2.2"]))
    before = boottime()
    async with asyncio.timeout(3):
        await routing.wait_until_idle(timeout=0.2)
    assert boottime() - before >= SECOND // 5
    async with asyncio.timeout(9):
        await routing.wait_until_idle(timeout=9)
    assert boottime() - before >= PROXY_IDLE_AFTER - SECOND // 10


@pytest.mark.parametrize(
    ("status", "readers"), [({}, set()), ({"indexes": "unaffected"}, set()), ({"indexes": "current"}, {"orders-2"})]
)
async def test_after_a_rebuild_only_replicas_with_the_same_icu_serve_reads(
    peers: FakePeers, status: dict[str, str], readers: set[str]
) -> None:
    peers.response = {"lets_in": True, **status}
    replicas = _readers(peers)
    replicas._instance.collations.rebuilt = True
    assert await readable_after(replicas, fake_sender("orders-2")) == readers
