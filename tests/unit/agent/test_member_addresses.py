"""A member's address is kept while its EndpointSlice is missing.

Otherwise its stream would be terminated as foreign, and heartbeats to it would stop.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.watches import watch_slices
from tests.unit.support.agent_fakes import FakeInstance


def endpoint_slice(name: str, *addresses: str) -> dict[str, Any]:
    metadata = {"name": name, "labels": {"matriarch.dev/instance": name}}
    return {"metadata": metadata, "endpoints": [{"addresses": [a]} for a in addresses]}


@pytest.mark.parametrize(
    ("events", "known"),
    [
        pytest.param(
            [("DELETED", endpoint_slice("orders-2", "2"))], {"orders-2": "2", "orders-3": "3"}, id="deleted by hand"
        ),
        pytest.param(
            [
                ("DELETED", endpoint_slice("orders-2", "2")),
                ("ADDED", endpoint_slice("orders-2")),
                ("MODIFIED", endpoint_slice("orders-2", "22")),
            ],
            {"orders-2": "22", "orders-3": "3"},
            id="made again, and filled by its Pod",
        ),
        pytest.param([("DELETED", endpoint_slice("orders-3", "3"))], {"orders-2": "2"}, id="the instance was removed"),
    ],
)
async def test_address_is_forgotten_only_when_member_is_removed(
    events: list[tuple[str, dict[str, Any]]], known: dict[str, str]
) -> None:
    async def watch(*_: object, **__: object) -> AsyncIterator[tuple[str, dict[str, Any]]]:
        for event in [("ADDED", endpoint_slice("orders-2", "2")), ("ADDED", endpoint_slice("orders-3", "3")), *events]:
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
