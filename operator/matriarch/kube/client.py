"""An asynchronous Kubernetes API client that takes and returns plain manifests, with a timeout on every call.

It is built on aiohttp, which the controller and the agent load anyway. See docs/decisions/kubernetes-client.md for the
measurements.

Calls raise the exceptions in `kube/errors.py`, or `Unavailable` whenever the outcome is unknown. Lists are consistent
reads, because no resourceVersion is sent. A delete can have a UID precondition.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Any, Self

import aiohttp

from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import Unavailable
from matriarch.kube.config import Connection, connection
from matriarch.kube.errors import ApiError, Gone, NotFound, WebhookUnavailable, from_response
from matriarch.kube.kinds import Kind, kind_named
from matriarch.kube.watch import selectors, watch_objects

Object = dict[str, Any]
_Objects = list[Object]  # inside the class, `list` refers to the method
Keep = Callable[[Object], Object | None]

CALL_TIMEOUT = 15.0  # seconds; an overloaded API server takes several for each response
_CLOCK: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # the CLI also runs on systems other than Linux
_WATCH_DROP_GRACE = 1_000_000_000  # ns; a dropped watch counts as an outage if no response follows within this time
_PAGE_SIZE = 100  # objects per page of a list, which bounds the size of a response
_PACED_PAGE, _PACED_PAUSE = 25, 0.5  # objects, seconds
MAX_LINE_BYTES = 64 << 10
_LOG_INACTIVITY = 60.0  # seconds; a dead connection looks like a quiet log
_APPLY = "application/apply-patch+yaml"  # JSON is valid YAML
_MERGE = "application/merge-patch+json"


class Kube:
    """A client for one API server. Concurrent tasks can share it, but only on the event loop of its first call."""

    def __init__(
        self,
        server_connection: Connection,
        *,
        timeout: float = CALL_TIMEOUT,
        writes: float | None = None,
        manager: str = "matriarch",
    ) -> None:
        self._connection = server_connection
        self._manager = {"fieldManager": manager}
        self._timeout = timeout
        self._write_timeout = writes or timeout
        self._session: aiohttp.ClientSession | None = None
        self._unavailable_at = 0
        self._cut_at = 0  # when a watch was first dropped since the last successful response
        self._answered_at = 0
        self._date = ""  # the Date header of the last successful response

    @classmethod
    def connect(
        cls,
        *,
        timeout: float = CALL_TIMEOUT,
        writes: float | None = None,
        manager: str = "matriarch",
        kubeconfig: str | Path | None = None,
        context: str | None = None,
    ) -> Self:
        """Create a client from the Pod's service account, or otherwise from a kubeconfig.

        `timeout` limits a whole call, in seconds. `writes` overrides it for mutating calls, which can take longer.
        `manager` is the field manager for creates, replaces and patches.

        Raises:
            Refused: There is no service account and no usable kubeconfig.
            Unavailable: The kubeconfig's credential plugin failed.
        """
        return cls(connection(kubeconfig, context), timeout=timeout, writes=writes, manager=manager)

    @property
    def unavailable_at(self) -> int:
        """The CLOCK_BOOTTIME time in nanoseconds at which a call or watch last got no response, or 0 if none has.

        A dropped watch is disregarded if the server responds within a second, because load balancers drop idle
        connections.
        """
        return max(self._unavailable_at, self._cut_at)

    @property
    def is_unavailable(self) -> bool:
        """Whether the API server is unreachable: no call has succeeded since the last one that got no response."""
        return self.unavailable_at > self._answered_at

    @property
    def server_time(self) -> datetime:
        """The API server's time at its last response. Unlike a laptop's clock, it can be compared with a Lease."""
        try:
            return parsedate_to_datetime(self._date).astimezone(UTC)
        except ValueError:
            return datetime.now(UTC)

    @property
    def impersonates(self) -> bool:
        """Whether the kubeconfig impersonates a user other than the authenticated one."""
        return bool(self._connection.credentials.impersonation)

    @property
    def namespace(self) -> str:
        """The namespace of the Pod, or of the kubeconfig's context."""
        return self._connection.namespace

    async def get(self, kind: str, namespace: str | None, name: str, *, timeout: float | None = None) -> Object | None:
        """Return the object from a consistent read, or None if it does not exist."""
        try:
            return await self._call("GET", kind_named(kind).path(namespace, name), timeout=timeout)
        except NotFound:
            return None

    async def list(
        self,
        kind: str,
        namespace: str | None = None,
        labels: Mapping[str, str] | None = None,
        *,
        fields: Mapping[str, str] | None = None,
        keep: Keep | None = None,
        timeout: float | None = None,
        paced: bool = False,
    ) -> _Objects:
        """Return all objects with these labels, from a consistent read. An empty label value matches any value.

        `fields` adds a field selector, and raises Invalid if the server does not support it. `keep` maps each object to
        the part that the caller needs, or to None to drop it, so at most one page of full objects is in memory. `paced`
        reads small pages with pauses, so that a long list in the background does not delay other calls.
        """
        items, _ = await self.list_with_version(
            kind, namespace, labels=labels, fields=fields, keep=keep, timeout=timeout, paced=paced
        )
        return items

    async def list_with_version(
        self,
        kind: str,
        namespace: str | None = None,
        *,
        labels: Mapping[str, str] | None = None,
        name: str | None = None,
        fields: Mapping[str, str] | None = None,
        keep: Keep | None = None,
        timeout: float | None = None,
        paced: bool = False,
    ) -> tuple[_Objects, str]:
        """Like `list`, but also return the resource version from which a watch can start."""
        row = kind_named(kind)
        selection = selectors(labels, name, fields)
        for attempt in range(3):
            items: _Objects = []
            query = {**selection, "limit": str(_PACED_PAGE if paced else _PAGE_SIZE)}
            try:
                while True:
                    page = await self._call("GET", row.path(namespace), query=query, timeout=timeout)
                    items += _page_items(row, page, keep)
                    more = page["metadata"].get("continue")
                    version = page["metadata"]["resourceVersion"]
                    del page  # free this page before fetching the next
                    if not more:
                        return items, version
                    query["continue"] = more
                    if paced:
                        await asyncio.sleep(_PACED_PAUSE)
            except Gone:  # the continue token expired because paging took minutes
                if attempt == 2:
                    raise
        raise AssertionError("unreachable")

    async def served(self, group: str, version: str) -> frozenset[str]:
        """Return the plural resource names that the server currently serves for this API group and version."""
        try:
            response = await self._call("GET", f"/apis/{group}/{version}", timeout=None)
        except NotFound:
            return frozenset()
        return frozenset(r["name"] for r in response.get("resources") or ())

    async def create(
        self, obj: Object, *, dry_run: bool = False, strict: bool = False, timeout: float | None = None
    ) -> Object:
        """Create an object. Raise Conflict, with `.exists` set, if the name is taken.

        `dry_run` validates the object without storing it. `strict` rejects unknown fields instead of dropping them.
        """
        row = kind_named(obj["kind"])
        path = row.path(_namespace(row, obj))
        query = {
            **self._manager,
            **({"dryRun": "All"} if dry_run else {}),
            **({"fieldValidation": "Strict"} if strict else {}),
        }
        return await self._call("POST", path, body=_with_kind(row, obj), query=query, timeout=timeout)

    async def replace(self, obj: Object, *, timeout: float | None = None) -> Object:
        """Replace an object, as a compare-and-swap on `metadata.resourceVersion`.

        Raises:
            Conflict: The object has changed since it was read. After a broken connection, this same call may have
                made that change, so read the object before drawing conclusions.
            ValueError: The object has no resourceVersion, so the write would be unconditional.
        """
        row = kind_named(obj["kind"])
        name = obj["metadata"]["name"]
        if not obj["metadata"].get("resourceVersion"):
            raise ValueError(f"cannot replace {row.name} {name} without a resourceVersion")
        path = row.path(_namespace(row, obj), name)
        return await self._call("PUT", path, body=_with_kind(row, obj), query=self._manager, timeout=timeout)

    async def apply(self, obj: Object, *, manager: str, force: bool = True, timeout: float | None = None) -> Object:
        """Create or update an object by server-side apply. Fields that `manager` no longer sets are removed."""
        return await self._apply(obj, manager, None, force=force, timeout=timeout)

    async def apply_new(self, obj: Object, *, manager: str) -> Object:
        """Like `apply`, but raise Conflict if the object already exists.

        `create` is not a substitute, because a later apply could not remove the fields that it set.
        """
        # This version matches no existing object, and a new object is assigned its own.
        never = {**obj["metadata"], "resourceVersion": "1"}
        try:
            return await self.apply({**obj, "metadata": never}, manager=manager)
        except WebhookUnavailable:  # a second attempt would wait for the same timeout
            raise
        except ApiError:
            if await self.get(obj["kind"], obj["metadata"].get("namespace"), obj["metadata"]["name"]) is not None:
                raise
        return await self.apply(obj, manager=manager)  # this server rejects a resourceVersion on a new object

    async def apply_status(self, obj: Object, *, manager: str, timeout: float | None = None) -> Object:
        """Apply only the `status` subresource. Raise NotFound if the object no longer exists."""
        return await self._apply(obj, manager, "status", force=True, timeout=timeout)

    async def patch(
        self,
        kind: str,
        namespace: str | None,
        name: str,
        merge: Object,
        *,
        subresource: str | None = None,
        timeout: float | None = None,
    ) -> Object:
        """Apply a JSON merge patch. Include `metadata.resourceVersion` to make it a compare-and-swap."""
        path = kind_named(kind).path(namespace, name, subresource)
        return await self._call("PATCH", path, body=merge, content_type=_MERGE, query=self._manager, timeout=timeout)

    async def delete(
        self,
        kind: str,
        namespace: str | None,
        name: str,
        *,
        uid: str | None = None,
        grace: int | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Delete an object, and return False if it did not exist.

        `grace` is a Pod's grace period in seconds. Dependents are deleted in the background.

        Raises:
            Conflict: An object with this name exists, but has a different UID.
        """
        options: Object = {"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"}
        if uid is not None:
            options["preconditions"] = {"uid": uid}
        if grace is not None:
            options["gracePeriodSeconds"] = grace
        try:
            await self._call("DELETE", kind_named(kind).path(namespace, name), body=options, timeout=timeout)
        except NotFound:
            return False
        return True

    def watch(
        self, kind: str, namespace: str | None, *, labels: Mapping[str, str] | None = None, name: str | None = None
    ) -> AsyncIterator[tuple[str, Object]]:
        """Yield `("ADDED" | "MODIFIED" | "DELETED", object)` events until cancelled or closed with `aclose()`.

        The watch starts with a list, and reconnects and relists automatically. A missed deletion is reported with the
        last known metadata.
        """
        return watch_objects(self, kind, namespace, labels=labels, name=name)

    async def stream(
        self, kind: str, namespace: str | None, query: Mapping[str, str], *, inactivity: float
    ) -> AsyncGenerator[bytes]:
        """Yield the raw lines of one watch request. Raise Unavailable after `inactivity` seconds without data."""
        path = kind_named(kind).path(namespace)
        limits = aiohttp.ClientTimeout(total=None, sock_connect=self._timeout, sock_read=inactivity)
        try:
            async with await self._send("GET", path, query={**query, "watch": "true"}, limits=limits) as response:
                rest = b""
                async for chunk in response.content.iter_any():
                    *lines, rest = (rest + chunk).split(b"\n")
                    for line in lines:
                        yield line
        except aiohttp.ClientPayloadError as e:  # the response had already started
            self._cut_at = self._cut_at or time.clock_gettime_ns(_CLOCK)
            raise Unavailable(f"watch {path}: {e}") from e
        except (aiohttp.ClientError, TimeoutError, OSError) as e:
            raise self._record_unavailable(f"watch {path}: {connection_error_text(e)}") from e

    async def log_lines(self, namespace: str, pod: str, query: Mapping[str, str]) -> AsyncGenerator[str]:
        """Yield the lines of a container's log, each cut to MAX_LINE_BYTES. Raise ApiError or Unavailable."""
        path = kind_named("Pod").path(namespace, pod, "log")
        limits = aiohttp.ClientTimeout(total=None, connect=self._timeout, sock_read=_LOG_INACTIVITY)
        try:
            async with await self._send("GET", path, query=query, limits=limits) as response:
                rest = b""
                async for chunk in response.content.iter_any():
                    *lines, rest = (rest + chunk).split(b"\n")
                    rest = rest[:MAX_LINE_BYTES]
                    for line in lines:
                        yield line[:MAX_LINE_BYTES].decode(errors="replace")
                if rest:
                    yield rest.decode(errors="replace")
        except (aiohttp.ClientError, OSError) as error:
            raise Unavailable(f"GET {path}: {connection_error_text(error)}") from error

    async def close(self) -> None:
        """Close all connections. Running watches end with an error."""
        if self._session is not None:
            await self._session.close()

    async def _apply(
        self, obj: Object, manager: str, subresource: str | None, *, force: bool, timeout: float | None
    ) -> Object:
        row = kind_named(obj["kind"])
        path = row.path(_namespace(row, obj), obj["metadata"]["name"], subresource)
        query = {"fieldManager": manager, "force": "true" if force else "false"}
        return await self._call(
            "PATCH", path, body=_with_kind(row, obj), content_type=_APPLY, query=query, timeout=timeout
        )

    async def _call(
        self,
        method: str,
        path: str,
        *,
        body: Object | None = None,
        content_type: str = "application/json",
        query: Mapping[str, str] | None = None,
        timeout: float | None,
    ) -> Object:
        if timeout is None:
            timeout = self._timeout if method == "GET" else self._write_timeout
        try:
            # Unlike aiohttp's own timeout, this also covers credential plugins and DNS.
            async with asyncio.timeout(timeout):
                async with await self._send(
                    method,
                    path,
                    query=query or {},
                    body=body,
                    content_type=content_type,
                    limits=aiohttp.ClientTimeout(total=None),
                ) as response:
                    parsed: Object = json.loads(await response.read())
                    return parsed
        except TimeoutError as e:
            raise self._record_unavailable(f"{method} {path}: no answer within {timeout:g} s") from e
        except (aiohttp.ClientError, OSError, ValueError) as e:
            raise self._record_unavailable(f"{method} {path}: {connection_error_text(e)}") from e

    def _record_unavailable(self, reason: str) -> Unavailable:
        self._unavailable_at = time.clock_gettime_ns(_CLOCK)
        return Unavailable(reason)

    async def _send(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str],
        limits: aiohttp.ClientTimeout,
        body: Object | None = None,
        content_type: str = "application/json",
    ) -> aiohttp.ClientResponse:
        """Send a request and return a successful response with its body unread. Raise for any other status."""
        server_connection = self._connection
        if self._session is None or self._session.closed:
            connector = aiohttp.TCPConnector(
                ssl=server_connection.tls if server_connection.tls is not None else False, limit=0
            )
            headers = {"User-Agent": "matriarch", "Accept": "application/json"}
            self._session = aiohttp.ClientSession(connector=connector, headers=headers, proxy=server_connection.proxy)
        data = None if body is None else json.dumps(body, separators=(",", ":")).encode()
        response: aiohttp.ClientResponse
        for attempt in range(2):
            identity = await server_connection.credentials.headers(fresh=attempt > 0)
            response = await self._session.request(
                method,
                server_connection.server + path,
                params=query,
                data=data,
                headers=identity if data is None else [*identity, ("Content-Type", content_type)],
                timeout=limits,
                server_hostname=server_connection.server_name,
                allow_redirects=False,
            )
            if response.status < 300:
                self._answered_at = time.clock_gettime_ns(_CLOCK)
                if self._answered_at - self._cut_at > _WATCH_DROP_GRACE:
                    self._unavailable_at = self.unavailable_at
                self._cut_at, self._date = 0, response.headers.get("Date", "")
                return response
            async with response:
                problem = from_response(response.status, await response.read(), doing=f"{method} {path}")
            if response.status != 401 or attempt > 0:  # retry a 401 once, in case the token was rotated
                raise problem
        raise AssertionError("unreachable")


def _namespace(row: Kind, obj: Object) -> str | None:
    if not row.namespaced:
        return None
    namespace: str | None = obj["metadata"].get("namespace")
    if not namespace:
        raise ValueError(f"{row.name} {obj['metadata'].get('name')} needs a namespace")
    return namespace


def _page_items(row: Kind, page: Object, keep: Keep | None) -> list[Object]:
    items = page.get("items") or ()
    return [_with_kind(row, o) for o in (map(keep, items) if keep is not None else items) if o is not None]


def _with_kind(row: Kind, obj: Object) -> Object:
    """Add `apiVersion` and `kind`, which list items lack, so that every object from this module has them."""
    return {"apiVersion": row.api_version, "kind": row.name, **{k: v for k, v in obj.items() if k not in _TYPE}}


_TYPE = frozenset({"apiVersion", "kind"})
