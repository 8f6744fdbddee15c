"""A self-healing watch: it lists, watches, reconnects with backoff, and relists when its version expires.

After any gap, the differences from the previously reported state are delivered as events, including missed deletions. A
connection that delivers nothing for `INACTIVITY_TIMEOUT` seconds, not even a bookmark, is abandoned, because behind a
load balancer a dead watch looks like a quiet one.
"""

from __future__ import annotations

import asyncio
import json
import logging
import random
import re
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing
from typing import Any, Protocol

from matriarch.common.backoff import backoff
from matriarch.common.errors import Refused, Unavailable
from matriarch.kube.errors import ApiError, Gone, from_response

Object = dict[str, Any]

INACTIVITY_TIMEOUT = 90.0  # seconds; the API server sends a bookmark every 60 s, with up to 25% jitter
_WATCH_LIFETIME = 290  # seconds after which the server ends a watch; the next one starts with a list
_MIN_RETRY_DELAY = 0.1  # seconds
_MAX_RETRY_DELAY = 5.0
_RELIST_AFTER_FAILURES = 3
_STABLE_AFTER = 10.0  # seconds; a connection that lasted this long is retried without backoff
_LABEL_VALUE = re.compile(r"([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?")

log = logging.getLogger(__name__)


class WatchClient(Protocol):
    """The two API client methods that a watch needs."""

    async def list_with_version(
        self,
        kind: str,
        namespace: str | None,
        *,
        labels: Mapping[str, str] | None,
        name: str | None = None,
        keep: Callable[[Object], Object | None] | None = None,
    ) -> tuple[list[Object], str]: ...

    def stream(
        self, kind: str, namespace: str | None, query: Mapping[str, str], *, inactivity: float
    ) -> AsyncGenerator[bytes]: ...


async def watch_objects(
    kube: WatchClient,
    kind: str,
    namespace: str | None,
    *,
    labels: Mapping[str, str] | None = None,
    name: str | None = None,
) -> AsyncIterator[tuple[str, Object]]:
    """Implement `Kube.watch`."""
    known: dict[tuple[str, str], Object] = {}  # the last reported metadata, by namespace and name

    async def relist() -> tuple[list[tuple[str, Object]], str]:
        items, version = await kube.list_with_version(kind, namespace, labels=labels, name=name)
        return _differences(known, items), version

    async with aclosing(_events(kube, kind, namespace, selectors(labels, name), relist, is_cheap=True)) as events:
        async for event, obj in events:
            _remember(known, event, obj)
            yield event, obj


async def follow_objects(
    kube: WatchClient,
    kind: str,
    namespace: str | None,
    labels: Mapping[str, str],
    handle: Callable[[str, Object], None],
) -> None:
    """Call `handle` with every event until cancelled, and keep nothing in memory. This suits very many objects.

    At the start and after a gap, every object is reported as `LISTED`. A deletion during a gap is not reported.
    """

    def listed(obj: Object) -> None:
        handle("LISTED", {**obj, "kind": kind})

    async def relist() -> tuple[list[tuple[str, Object]], str]:
        _, version = await kube.list_with_version(kind, namespace, labels=labels, keep=listed)
        return [], version

    async with aclosing(_events(kube, kind, namespace, selectors(labels, None), relist, is_cheap=False)) as events:
        async for event, obj in events:
            handle(event, obj)


async def _events(
    kube: WatchClient,
    kind: str,
    namespace: str | None,
    selection: Mapping[str, str],
    relist: Callable[[], Awaitable[tuple[list[tuple[str, Object]], str]]],
    *,
    is_cheap: bool,
) -> AsyncGenerator[tuple[str, Object]]:
    """Yield the events from `relist`, and then those after the version that it returns.

    A restored etcd has lower resource versions, and a watch from one that it has not reached is rejected or receives
    nothing. So the list is repeated after three attempts without an event and, if it `is_cheap`, after every timeout.
    """
    version: str | None = None  # where to resume; None means that a list is needed
    failures = 0  # attempts since the last event or bookmark
    while True:
        started = time.monotonic()
        try:
            if version is None:
                differences, version = await relist()
                for difference in differences:
                    yield difference
            lines = kube.stream(kind, namespace, _query(selection, version), inactivity=INACTIVITY_TIMEOUT)
            async with aclosing(lines):
                async for line in lines:
                    event, obj = _parse(line, kind)
                    version = obj["metadata"]["resourceVersion"]
                    failures = 0
                    if event != "BOOKMARK":
                        yield event, obj

            # The server has ended the watch.
            if is_cheap and time.monotonic() - started > 1.0:
                version = None
                failures = 0
                continue
            if is_cheap:
                raise Unavailable(f"watch {kind}: ended immediately")
        except Gone:
            version = None
        except (Unavailable, ApiError) as e:
            if failures in {2, 10, 100}:  # one or two failures are normal when the API server restarts
                log.warning("watch of %s in %s: %s; retrying", kind, namespace or "all namespaces", e)

        failures += 1
        if failures >= _RELIST_AFTER_FAILURES:
            version = None
        was_stable = time.monotonic() - started > _STABLE_AFTER
        pause = backoff(1 if was_stable else failures, _MIN_RETRY_DELAY, _MAX_RETRY_DELAY)
        await asyncio.sleep(pause * random.uniform(0.5, 1.0))  # noqa: S311 - jitter, not security


def selectors(
    labels: Mapping[str, str] | None, name: str | None, fields: Mapping[str, str] | None = None
) -> dict[str, str]:
    """Return the query parameters for label and field selectors.

    A Role that is limited to one resource name allows list and watch only with the matching field selector.
    """
    query: dict[str, str] = {}
    for value in (labels or {}).values():
        if not _LABEL_VALUE.fullmatch(value):  # a comma would inject another selector
            raise Refused(f"{value!r} is not a valid label value.", reason="BadName")
    if labels:
        query["labelSelector"] = ",".join(f"{k}={v}" if v else k for k, v in sorted(labels.items()))
    wanted = {**({"metadata.name": name} if name is not None else {}), **(fields or {})}
    if wanted:
        query["fieldSelector"] = ",".join(f"{k}={v}" for k, v in wanted.items())
    return query


def _query(selection: Mapping[str, str], version: str) -> dict[str, str]:
    return {
        **selection,
        "resourceVersion": version,
        "allowWatchBookmarks": "true",
        "timeoutSeconds": str(_WATCH_LIFETIME + random.randrange(20)),  # noqa: S311 - jitter, not security
    }


def _parse(line: bytes, kind: str) -> tuple[str, Object]:
    try:
        document = json.loads(line)
        event = document["type"]
        obj = document["object"]
    except (ValueError, KeyError, TypeError) as e:
        raise Unavailable(f"watch {kind}: received a line that is not an event") from e
    if event == "ERROR":
        raise from_response(int(obj.get("code") or 500), obj, doing=f"watch {kind}")
    return event, obj


def _key(obj: Object) -> tuple[str, str]:
    return obj["metadata"].get("namespace", ""), obj["metadata"]["name"]


def _remember(known: dict[tuple[str, str], Object], event: str, obj: Object) -> None:
    if event == "DELETED":
        known.pop(_key(obj), None)
    else:
        # managedFields is by far the largest part of the metadata.
        metadata = {k: v for k, v in obj["metadata"].items() if k != "managedFields"}
        known[_key(obj)] = {"apiVersion": obj.get("apiVersion"), "kind": obj.get("kind"), "metadata": metadata}


def _differences(known: dict[tuple[str, str], Object], items: list[Object]) -> list[tuple[str, Object]]:
    """Return the events that turn `known` into the fresh list `items`, and drop the deleted objects from it.

    An object whose UID has changed was deleted and recreated, so it produces both events.
    """
    events: list[tuple[str, Object]] = []
    current = {_key(i): i for i in items}
    for key, old in list(known.items()):
        new = current.get(key)
        if new is None or new["metadata"].get("uid") != old["metadata"].get("uid"):
            events.append(("DELETED", known.pop(key)))
    for key, new in current.items():
        old_version = known[key]["metadata"].get("resourceVersion") if key in known else None
        if old_version == new["metadata"].get("resourceVersion"):
            continue
        events.append(("ADDED" if key not in known else "MODIFIED", new))
    return events
