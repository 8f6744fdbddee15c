"""Endpoints name their Pod by namespace and uid, which is how service meshes look it up."""

from __future__ import annotations

from typing import Any

from matriarch.agent.clock import boottime
from matriarch.agent.config import Environment
from matriarch.agent.primary.routing import EPOCH, Routing, endpoints

ENV = Environment("orders", "shop", "orders-1", "192.0.2.1", "uid-1", "node", "claim")
ADDRESSES = {"orders-1": "192.0.2.1", "orders-2": "192.0.2.2"}


class RecordingKube:
    def __init__(self) -> None:
        self.written: list[dict[str, Any]] = []

    async def replace(self, obj: dict[str, Any], *, timeout: float) -> dict[str, Any]:
        self.written.append(obj)
        return obj

    @property
    def references(self) -> list[list[dict[str, str]]]:
        return [[endpoint["targetRef"] for endpoint in obj["endpoints"]] for obj in self.written]


def old_slice(name: str, instance: str, **reference: str) -> dict[str, Any]:
    """Return a slice as release 0.3.0 wrote it."""
    endpoint = {"addresses": [ADDRESSES[instance]], "targetRef": {"kind": "Pod", "name": instance, **reference}}
    return {"metadata": {"name": name, "annotations": {EPOCH: "4"}}, "endpoints": [endpoint]}


def pod(name: str, uid: str) -> dict[str, str]:
    return {"kind": "Pod", "namespace": "shop", "name": name, "uid": uid}


def routing_with(*slices: dict[str, Any]) -> tuple[Routing, RecordingKube]:
    kube = RecordingKube()
    routing = Routing(kube, ENV)  # type: ignore[arg-type]
    for slice_ in slices:
        routing.observe(slice_)
    return routing, kube


async def test_old_slice_is_rewritten_once_without_counting_as_route_change() -> None:
    routing, kube = routing_with(old_slice("orders-rw", "orders-1"))
    await routing.route_writes_here(4)
    await routing.route_writes_here(4)
    assert kube.references == [[pod("orders-1", "uid-1")]]
    assert routing.is_idle(boottime())


async def test_a_replica_is_named_by_the_uid_that_it_announced_last() -> None:
    routing, kube = routing_with(old_slice("orders-ro", "orders-2"), old_slice("orders-2", "orders-2", uid="uid-2"))
    readers = {"ro": endpoints(["orders-2"], ADDRESSES)}
    await routing.write(4, readers)
    routing.observe({"metadata": {"name": "orders-2"}})  # deleted, and recreated empty
    await routing.write(4, readers)
    routing.observe(old_slice("orders-2", "orders-2", uid="uid-3"))  # a new Pod with the same address
    await routing.write(4, readers)
    assert kube.references == [[pod("orders-2", "uid-2")], [pod("orders-2", "uid-3")]]


async def test_a_member_rewrites_its_own_slice_once() -> None:
    routing, kube = routing_with(old_slice("orders-1", "orders-1", uid="uid-1"))
    await routing.announce()
    await routing.announce()
    assert kube.references == [[pod("orders-1", "uid-1")]]
