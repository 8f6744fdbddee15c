"""Where a member was stays known while its EndpointSlice is away: streams from nowhere are cut, and beats end."""

from __future__ import annotations

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.watches import watch_slices
from tests.unit.support.agent_fakes import FakeInstance


def of(name: str, *addresses: str) -> dict[str, Any]:
    metadata = {"name": name, "labels": {"matriarch.dev/instance": name}}
    return {"metadata": metadata, "endpoints": [{"addresses": [a]} for a in addresses]}


@pytest.mark.parametrize(
    ("events", "known"),
    [
        pytest.param([("DELETED", of("orders-2", "2"))], {"orders-2": "2", "orders-3": "3"}, id="deleted by hand"),
        pytest.param(
            [("DELETED", of("orders-2", "2")), ("ADDED", of("orders-2")), ("MODIFIED", of("orders-2", "22"))],
            {"orders-2": "22", "orders-3": "3"},
            id="made again, and filled by its Pod",
        ),
        pytest.param([("DELETED", of("orders-3", "3"))], {"orders-2": "2"}, id="the instance was removed"),
    ],
)
async def test_an_address_goes_with_its_member(events: list[tuple[str, dict[str, Any]]], known: dict[str, str]) -> None:
    async def watch(*_: object, **__: object) -> AsyncIterator[tuple[str, dict[str, Any]]]:
        for event in [("ADDED", of("orders-2", "2")), ("ADDED", of("orders-3", "3")), *events]:
            yield event

    async def sync_beats() -> None: ...

    instance: Any = FakeInstance(
        env=SimpleNamespace(namespace="prod", cluster="orders"),
        kube=SimpleNamespace(watch=watch),
        addresses={},
        poolers={},
        config=SimpleNamespace(instances=("orders-1", "orders-2")),
        sync_heartbeat=sync_beats,
        wake_loop=lambda: None,
        routing=SimpleNamespace(observe=lambda _: None),
    )
    await watch_slices(instance)
    assert instance.addresses == known
