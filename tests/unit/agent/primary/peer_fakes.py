"""Fake peers and their replication connections."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

from matriarch.agent.primary.destinations import ReadableReplicas
from matriarch.postgres.conninfo import STREAM_ROLE

ADDRESSES = {"orders-1": "192.0.2.1", "orders-2": "192.0.2.2", "orders-3": "192.0.2.3"}


class FakePeers:
    """A peer client that gives `response` to every request, and records in `asked` which instances were queried."""

    def __init__(self) -> None:
        self.response: dict[str, Any] | Exception = {"lets_in": False}
        self.asked: list[str] = []

    async def get(self, name: str, path: str, *, timeout: float) -> dict[str, Any]:
        self.asked.append(name)
        if isinstance(self.response, Exception):
            raise self.response
        return self.response


def fake_sender(name: str, state: str = "streaming") -> Any:
    return SimpleNamespace(role=STREAM_ROLE, state=state, application_name=f"{name}-{'a' * 12}")


async def readable_after(replicas: ReadableReplicas, *senders: Any) -> frozenset[str]:
    """Return the readable replicas, after the background requests that a first call starts have finished."""
    replicas.readable(senders)
    await asyncio.sleep(0.01)
    return replicas.readable(senders)
