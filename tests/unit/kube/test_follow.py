"""The watch that keeps no objects resumes where it ended, and lists again only when it may have missed events."""

from __future__ import annotations

import asyncio
import json

import pytest

from matriarch.common.errors import Unavailable
from matriarch.kube import watch


def event(kind: str, **obj: object) -> bytes:
    return json.dumps({"type": kind, "object": obj}).encode()


async def test_it_resumes_after_a_disconnect_and_lists_after_a_gap(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch, "_MIN_RETRY_DELAY", 0.0)
    connections = iter(
        [
            [event("MODIFIED", metadata={"resourceVersion": "2"})],
            [event("BOOKMARK", metadata={"resourceVersion": "3"}), Unavailable("dropped")],
            [event("ERROR", code=410)],
            [Unavailable("silent")],
            [asyncio.CancelledError()],
        ]
    )
    seen = []

    class Server:
        async def list_with_version(self, *_, keep, **__):
            keep({"metadata": {}})
            return [], "1"

        async def stream(self, _kind, _namespace, query, **_):
            seen.append(query["resourceVersion"])
            for item in next(connections):
                if isinstance(item, BaseException):
                    raise item
                yield item

    with pytest.raises(asyncio.CancelledError):
        await watch.follow_objects(Server(), "Pod", None, {}, lambda kind, _: seen.append(kind))
    assert seen == ["LISTED", "1", "MODIFIED", "2", "3", "LISTED", "1", "LISTED", "1"]
