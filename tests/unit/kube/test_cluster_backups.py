"""Reading one cluster's Backups among 20,000 keeps at most one page of the others in memory."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Mapping
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.common.errors import Unavailable
from matriarch.controller import reconcile
from matriarch.controller.backup.context import gather
from matriarch.controller.queue import Key
from matriarch.controller.settings import Settings
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import from_response
from matriarch.kube.listing import backups_of

PAGES = 40
PAGE = 500
UNKNOWN = from_response(400, {"message": "field label not supported: spec.cluster"}, doing="GET")
EARLY = from_response(429, {"message": "storage is (re)initializing"}, doing="GET")
BUSY = from_response(429, {"message": "too many requests, please try again later"}, doing="GET")


class Item(dict[str, Any]):
    """A parsed object that supports weak references, which show whether it is still in memory."""


def backup(number: int, cluster: str, phase: str = "Complete") -> Item:
    metadata = {
        "name": f"b-{number:05d}",
        "namespace": "prod",
        "creationTimestamp": "2026-03-01T02:00:00Z",
        "managedFields": [{"manager": "matriarch-controller"}],
    }
    return Item(metadata=metadata, spec={"cluster": cluster}, status={"phase": phase})


class Server(Kube):
    """Each page has two Backups of `orders`: one complete and one running."""

    def __init__(self, refusal: Exception | None = None) -> None:
        self.refusal = refusal
        self.calls = 0
        self.peak_in_memory = 0
        self.sent: list[weakref.ref[Item]] = []

    async def _call(self, method: str, path: str, *, query: Mapping[str, str] | None = None, **_: Any) -> Object:
        self.calls += 1
        if method != "GET" or not path.endswith("/backups"):
            return {"items": [], "metadata": {"resourceVersion": "1"}, "spec": {}}
        assert query is not None
        if "fieldSelector" in query:
            if self.refusal is not None:
                raise self.refusal
            assert query["fieldSelector"] == "spec.cluster=orders"
            return {"items": [backup(1, "orders")], "metadata": {"resourceVersion": "1"}}
        page = int(query.get("continue", "0"))
        items = [backup(page * PAGE + i, f"other-{i}") for i in range(PAGE - 2)]
        items += [backup(page * PAGE + PAGE - 2, "orders"), backup(page * PAGE + PAGE - 1, "orders", "Running")]
        self.sent += [weakref.ref(i) for i in items]
        self.peak_in_memory = max(self.peak_in_memory, sum(1 for i in self.sent if i() is not None))
        more = {"continue": str(page + 1)} if page + 1 < PAGES else {}
        return {"items": items, "metadata": {"resourceVersion": "1", **more}}

    async def get(self, *_: Any, **__: Any) -> None:
        return None


def env(kube: Kube, **more: Any) -> Any:
    return SimpleNamespace(kube=kube, now=lambda: datetime(2026, 3, 2, tzinfo=UTC), **more)


@pytest.mark.parametrize("refusal", [UNKNOWN, EARLY])
async def test_gathering_one_cluster_holds_at_most_one_page(refusal: Exception) -> None:
    """This is the fallback when the server does not support the field selector, or is still initializing."""
    kube = Server(refusal)
    snapshot = await gather("prod", "orders", env(kube))
    assert len(snapshot.backups) == 2 * PAGES
    assert kube.peak_in_memory == PAGE
    assert all(b["kind"] == "Backup" and "managedFields" not in b["metadata"] for b in snapshot.backups)


async def test_field_selector_is_used_when_supported() -> None:
    kube = Server()
    found = await backups_of(kube, "prod", "orders")
    assert ([b["metadata"]["name"] for b in found], kube.calls) == (["b-00001"], 1)


async def test_busy_server_does_not_trigger_full_listing() -> None:
    kube = Server(BUSY)
    with pytest.raises(Unavailable):
        await backups_of(kube, "prod", "orders")
    assert kube.calls == 1


async def test_a_resync_holds_a_page_at_most(monkeypatch: pytest.MonkeyPatch) -> None:
    kube = Server()
    queued = list[Key]()
    begun = asyncio.Event()
    monkeypatch.setattr(reconcile, "RECONCILERS", {"Backup": None})

    def add_after(key: Key, _: float) -> None:
        queued.append(key)
        begun.set()

    queue = SimpleNamespace(add_after=add_after)
    resync = asyncio.create_task(reconcile.resync(env(kube, queue=queue, settings=Settings(postgres_images={}))))
    await begun.wait()
    resync.cancel()
    assert queued == [Key("Backup", "prod", f"b-{page * PAGE + PAGE - 1:05d}") for page in range(PAGES)]
    assert kube.peak_in_memory == PAGE
