"""Record Kubernetes Events, deduplicated so that `kubectl describe` stays short.

There is one Event per object, type, reason and message, and a repeat increments its count. Recording never raises an
API error to the caller. The same Event is written at most every `INTERVAL` seconds, and repeats in between are added to
the next write. An Event that cannot be written in time is retried later, because the Events from an outage are the ones
that users look for.

Events expire after an hour, so each one is also logged.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import OrderedDict
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal

from matriarch.common.digests import short_digest
from matriarch.common.errors import Unavailable
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import ApiError, Conflict, NotFound

INTERVAL = 10.0  # seconds
LOG_INTERVAL = 300.0  # seconds before a repeated Event is logged again
WRITE_TIMEOUT = 10.0  # seconds per request, so that an unresponsive webhook does not block the caller for long
RETRY_DELAYS = (1.0, 5.0, 30.0, 120.0, 600.0)  # seconds before each retry
_MAX_PENDING_RETRIES = 100  # maximum Events awaiting a retry; any more are dropped until they recur
_MAX_CACHED = 1000  # maximum Events cached; older ones are looked up again

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Seen:
    count: int
    pending: int
    written: float
    logged: float = float("-inf")


class Recorder:
    """Writes Events as `component` (for example `matriarch-controller`)."""

    def __init__(self, kube: Kube, component: str, *, instance: str = "", logs: bool = True) -> None:
        self._logs = logs
        self._kube = kube
        self._source = {"component": component, **({"host": instance} if instance else {})}
        self._seen: OrderedDict[str, _Seen] = OrderedDict()
        self._late: dict[str, asyncio.Task[None]] = {}

    async def record(self, about: Object, reason: str, message: str, *, kind: Literal["Normal", "Warning"]) -> None:
        """Record an Event for the object `about`, using its kind, name, namespace and UID. `reason` is CamelCase."""
        event = _event(about, kind, reason, message, self._source)
        key = f"{event['metadata']['namespace']}/{event['metadata']['name']}"
        seen = self._seen.setdefault(key, _Seen(0, 0, float("-inf")))
        self._seen.move_to_end(key)
        while len(self._seen) > _MAX_CACHED:
            self._seen.popitem(last=False)
        if self._logs and time.monotonic() - seen.logged >= LOG_INTERVAL:
            seen.logged = time.monotonic()
            subject = "{kind} {namespace}/{name}".format_map(event["involvedObject"])
            log.log(logging.WARNING if kind == "Warning" else logging.INFO, "%s: %s", subject, event["message"])
        seen.pending += 1
        if time.monotonic() - seen.written < INTERVAL:
            return
        if not await self._try_write(event, seen) and key not in self._late and len(self._late) < _MAX_PENDING_RETRIES:
            self._late[key] = asyncio.get_running_loop().create_task(self._retry_write(key, event, seen))

    async def _retry_write(self, key: str, event: Object, seen: _Seen) -> None:
        try:
            for pause in RETRY_DELAYS:
                await asyncio.sleep(pause)
                if not seen.pending or await self._try_write(event, seen):
                    return
        finally:
            self._late.pop(key, None)

    async def _try_write(self, event: Object, seen: _Seen) -> bool:
        """Try to write the Event. Return False if that should be retried, and True if it was written or rejected."""
        try:
            await self._write(event, seen)
        except (ApiError, Unavailable) as e:
            log.debug("event %s about %s was not written: %s", event["reason"], event["involvedObject"]["name"], e)
            return not isinstance(e, Unavailable)
        return True

    async def _write(self, event: Object, seen: _Seen) -> None:
        namespace = event["metadata"]["namespace"]
        name = event["metadata"]["name"]
        now = event["lastTimestamp"]
        if seen.count == 0:
            try:
                await self._kube.create({**event, "count": seen.pending}, timeout=WRITE_TIMEOUT)
            except Conflict:  # written before this process restarted, so continue its count
                existing = await self._kube.get("Event", namespace, name)
                seen.count = int((existing or {}).get("count") or 0)
            else:
                seen.count = seen.pending
                seen.pending = 0
                seen.written = time.monotonic()
                return
        count = seen.count + seen.pending
        try:
            change = {"count": count, "lastTimestamp": now}
            await self._kube.patch("Event", namespace, name, change, timeout=WRITE_TIMEOUT)
        except NotFound:  # Events expire after an hour
            await self._kube.create({**event, "count": count}, timeout=WRITE_TIMEOUT)
        seen.count = count
        seen.pending = 0
        seen.written = time.monotonic()


def _event(about: Object, kind: str, reason: str, message: str, source: Object) -> Object:
    metadata = about["metadata"]
    namespace = metadata.get("namespace") or "default"
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    identity = "\0".join((str(metadata.get("uid")), kind, reason, message))
    return {
        "kind": "Event",
        "metadata": {
            "name": f"{metadata['name'][:200]}.{short_digest(identity)}",
            "namespace": namespace,
        },
        "involvedObject": {
            "apiVersion": about.get("apiVersion"),
            "kind": about.get("kind"),
            "name": metadata["name"],
            "namespace": metadata.get("namespace"),
            "uid": metadata.get("uid"),
        },
        "type": kind,
        "reason": reason,
        "message": message[:1024],  # the API server rejects longer messages
        "source": source,
        "firstTimestamp": now,
        "lastTimestamp": now,
    }
