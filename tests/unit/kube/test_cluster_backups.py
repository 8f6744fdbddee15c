"""A namespace with 20,000 Backups: what is read of one cluster holds no more than a page of the others' at a time."""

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
from matriarch.kube.errors import from_answer
from matriarch.kube.listing import backups_of

PAGES = 40
PAGE = 500
UNKNOWN = from_answer(400, {"message": "field label not supported: spec.cluster"}, doing="GET")
EARLY = from_answer(429, {"message": "storage is (re)initializing"}, doing="GET")
BUSY = from_answer(429, {"message": "too many requests, please try again later"}, doing="GET")


class Item(dict[str, Any]):
    """An object as it was parsed; one can see whether it is still in memory."""


def backup(number: int, cluster: str, phase: str = "Complete") -> Item:
    metadata = {
        "name": f"b-{number:05d}",
        "namespace": "prod",
        "creationTimestamp": "2026-03-01T02:00:00Z",
        "managedFields": [{"manager": "matriarch-controller"}],
    }
    return Item(metadata=metadata, spec={"cluster": cluster}, status={"phase": phase})


class Server(Kube):
    """Two Backups on each page are of `orders`: one that is over and one that is not."""

    def __init__(self, refusal: Exception | None = None) -> None:
        self.refusal = refusal
        self.calls = 0
        self.most = 0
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
        self.most = max(self.most, sum(1 for i in self.sent if i() is not None))
        more = {"continue": str(page + 1)} if page + 1 < PAGES else {}
        return {"items": items, "metadata": {"resourceVersion": "1", **more}}

    async def get(self, *_: Any, **__: Any) -> None:
        return None


def env(kube: Kube, **more: Any) -> Any:
    return SimpleNamespace(kube=kube, now=lambda: datetime(2026, 3, 2, tzinfo=UTC), **more)


@pytest.mark.parametrize("refusal", [UNKNOWN, EARLY])
async def test_a_look_at_one_cluster_holds_a_page_at_most(refusal: Exception) -> None:
    """Where the server can't select by the cluster, or not yet."""
    kube = Server(refusal)
    around = await gather("prod", "orders", env(kube))
    assert len(around.backups) == 2 * PAGES
    assert kube.most == PAGE
    assert all(b["kind"] == "Backup" and "managedFields" not in b["metadata"] for b in around.backups)


async def test_the_server_selects_where_it_can() -> None:
    kube = Server()
    found = await backups_of(kube, "prod", "orders")
    assert ([b["metadata"]["name"] for b in found], kube.calls) == (["b-00001"], 1)


async def test_a_busy_server_is_not_asked_for_all() -> None:
    kube = Server(BUSY)
    with pytest.raises(Unavailable):
        await backups_of(kube, "prod", "orders")
    assert kube.calls == 1


async def test_a_resync_holds_a_page_at_most(monkeypatch: pytest.MonkeyPatch) -> None:
    kube = Server()
    put = list[Key]()
    begun = asyncio.Event()
    monkeypatch.setattr(reconcile, "RECONCILERS", {"Backup": None})

    def add_after(key: Key, _: float) -> None:
        put.append(key)
        begun.set()

    queue = SimpleNamespace(add_after=add_after)
    looked = asyncio.create_task(reconcile.resync(env(kube, queue=queue, settings=Settings(postgres_images={}))))
    await begun.wait()
    looked.cancel()
    assert put == [Key("Backup", "prod", f"b-{page * PAGE + PAGE - 1:05d}") for page in range(PAGES)]
    assert kube.most == PAGE
