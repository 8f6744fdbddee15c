"""The handlers of the REST API. Each calls the Kubernetes API server with the caller's own token."""

from __future__ import annotations

import asyncio
import logging
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from aiohttp import web

from matriarch.common.errors import MatriarchError, Refused
from matriarch.kube.client import Kube, Object
from matriarch.kube.cluster_backups import backups_of
from matriarch.kube.config import Connection
from matriarch.kube.errors import ApiError, Conflict, WebhookUnavailable
from matriarch.repository import records
from matriarch.resources import names
from matriarch.web import requests, responses
from matriarch.web.callers import bearer, token_namespace

MANAGER = "matriarch-web"
MAX_BODY = 64 << 10  # maximum size of a request body, in bytes
CALL_TIMEOUT = 10.0  # timeout of one call to the API server, in seconds
REQUEST_TIMEOUT = 25.0  # timeout of a whole request, in seconds
SLOTS = 4
"""The number of requests that may use the API server at once. Others wait, within their own timeout.

This bounds memory: a request that lists a thousand Backups takes 15 MiB.
"""
MAX_LIMIT = 500
_STATUS = {"NotFound": 404, "BackupNotFound": 404, "TargetExists": 409, "KeyReused": 422}
"""The HTTP status for each reason of a Refused error. The default is 400."""

log = logging.getLogger(__name__)


class Unauthorized(MatriarchError):  # noqa: N818 - named after the outcome
    """The request has no bearer token."""


@dataclass(frozen=True, slots=True)
class RequestScope:
    namespace: str
    cluster: str


@dataclass(frozen=True, slots=True)
class Api:
    """The request handlers. `where` locates the API server; its own credentials are never used."""

    where: Connection
    slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(SLOTS))

    def application(self) -> web.Application:
        app = web.Application(client_max_size=MAX_BODY, middlewares=[request_middleware])
        app.router.add_get("/healthz", _alive)
        app.router.add_post(responses.BACKUPS, self.order)
        app.router.add_get(responses.BACKUPS, self.look)
        app.router.add_get(f"{responses.BACKUPS}/{{name}}", self.watch("Backup", responses.backup))
        app.router.add_get(f"{responses.RESTORES}/{{name}}", self.watch("Restore", responses.restore))
        app.router.add_get(responses.MIGRATIONS, self.migrations)
        return app

    async def order(self, request: web.Request) -> web.Response:
        """Handle `POST`, which creates a Backup or a Restore."""
        token = _token(request)
        asked = requests.parse_request(await request.read(), request.query, request.headers.get("Idempotency-Key"))
        async with self._as(token) as kube:
            # Check for a repeated request first. The original may have created a second cluster in the namespace, which
            # would make the default cluster ambiguous.
            made = await find_earlier_request(kube, asked, self._namespace(token, asked.given))
            if made is None:
                made = await submit(kube, asked, await self._place(kube, token, asked.given))
        answer = responses.backup(made) if made["kind"] == "Backup" else responses.restore(made)
        return _json(answer, 202, {"Location": responses.address(made)})

    async def look(self, request: web.Request) -> web.Response:
        """Handle `GET` with `action=list` or `action=health`. The latter responds with 503 if backups are unhealthy."""
        token = _token(request)
        asked = requests.parse_query(request.query, (*requests.WHERE, "action", "limit"))
        action, most = asked.get("action", "list"), _limit(asked.get("limit", "100"))
        if action not in ("list", "health"):
            raise Refused("action must be list or health.", reason="BadRequest")
        async with self._as(token) as kube:
            place = await self._place(kube, token, asked)
            schedules = await _schedules(kube, place)
            if action == "health":
                cluster = await _cluster(kube, place)
                found = responses.health(cluster, schedules, datetime.now(UTC))
                return _json(found, 200 if found["healthy"] else 503)
            backups = await backups_of(kube, place.namespace, place.cluster)
            restores = await kube.list("Restore", place.namespace)
        return _json(responses.backups(backups, restores, schedules, most))

    async def migrations(self, request: web.Request) -> web.Response:
        """Handle `GET` of the migration status. It responds with 200 whether or not migrations are pending."""
        token = _token(request)
        asked = requests.parse_query(request.query, tuple(requests.WHERE))
        async with self._as(token) as kube:
            place = await self._place(kube, token, asked)
            cluster = await _cluster(kube, place)
            found = [m for m in await kube.list("Migration", place.namespace) if m["spec"]["cluster"] == place.cluster]
        return _json(responses.migrations(cluster, found))

    def watch(
        self, kind: str, render: Callable[[Object], dict[str, Any]]
    ) -> Callable[[web.Request], Awaitable[web.Response]]:
        """Return the handler for a `GET` of one Backup or Restore by name."""

        async def handler(request: web.Request) -> web.Response:
            token = _token(request)
            asked = requests.parse_query(request.query, ("namespace",))
            name, namespace = request.match_info["name"], self._namespace(token, asked)
            if not names.NAME.fullmatch(name):
                raise Refused(f"{name[:80]} is not a valid {kind} name.", reason="NotFound")
            async with self._as(token) as kube:
                found = await kube.get(kind, namespace, name)
            if found is None:
                raise Refused(f"There is no {kind} {name} in namespace {namespace}.", reason="NotFound")
            return _json(render(found))

        return handler

    @asynccontextmanager
    async def _as(self, token: str) -> AsyncIterator[Kube]:
        """Yield an API client that authenticates as the caller. Its connections serve only this request."""
        async with self.slots:
            kube = Kube(self.where.bearing(token), timeout=CALL_TIMEOUT, manager=MANAGER)
            try:
                yield kube
            finally:
                await kube.close()

    def _namespace(self, token: str, asked: Mapping[str, Any]) -> str:
        found = asked.get("namespace") or token_namespace(token) or self.where.namespace
        if not names.NAME.fullmatch(found):  # the token's claims are unverified
            raise Refused("The token's namespace is invalid: set the namespace parameter.", reason="BadRequest")
        return str(found)

    async def _place(self, kube: Kube, token: str, asked: Mapping[str, Any]) -> RequestScope:
        """Return the namespace and cluster of a request. The default cluster is the only one in the namespace."""
        namespace = self._namespace(token, asked)
        if (cluster := asked.get("cluster")) is not None:
            return RequestScope(namespace, cluster)
        found = sorted(c["metadata"]["name"] for c in await kube.list("DatabaseCluster", namespace))
        return RequestScope(namespace, only_cluster(found, namespace))


def only_cluster(clusters: list[str], namespace: str) -> str:
    """Return the only cluster in the namespace. Raises Refused if there is none, or more than one."""
    if not clusters:
        raise Refused(f"There is no DatabaseCluster in namespace {namespace}.", reason="NotFound")
    if len(clusters) > 1:
        more = f" and {len(clusters) - 20} more" if len(clusters) > 20 else ""
        raise Refused(
            f"Namespace {namespace} has {len(clusters)} clusters ({', '.join(clusters[:20])}{more}): set the "
            "cluster parameter.",
            reason="ClusterAmbiguous",
        )
    return clusters[0]


async def find_earlier_request(kube: Kube, asked: requests.ResourceRequest, namespace: str) -> Object | None:
    """Return the resource that an earlier request with the same Idempotency-Key created, if there is one."""
    if asked.kept_name is None:
        return None
    found = await kube.get(asked.kind, namespace, asked.kept_name)
    return requests.check_same_request(found, asked) if found is not None else None


async def submit(kube: Kube, asked: requests.ResourceRequest, place: RequestScope) -> Object:
    """Create the Backup or Restore."""
    name = asked.kept_name or asked.new_name(place.cluster, datetime.now(UTC))
    if asked.action == "create":
        await _cluster(kube, place)
        spec = requests.backup_for(asked, place.cluster)
    else:
        spec = await _restore(kube, asked, place)
    try:
        return await kube.create(requests.resource(asked, place.namespace, name, spec), strict=True)
    except Conflict as error:
        found = await find_earlier_request(kube, asked, place.namespace) if error.exists else None
        if found is None:
            raise
        return found  # an identical concurrent request created it


async def _restore(kube: Kube, asked: requests.ResourceRequest, place: RequestScope) -> Object:
    target = asked.given.get("target")
    if target is None:
        await _cluster(kube, place)
    elif await kube.get("DatabaseCluster", place.namespace, target) is not None:
        raise Refused(
            f"DatabaseCluster {target} already exists: choose another name, or omit target to replace the "
            f"data of {place.cluster}.",
            reason="TargetExists",
        )
    backup = records.find_backup(asked.given["backupId"], await backups_of(kube, place.namespace, place.cluster))
    return requests.restore_for(asked, place.cluster, backup["metadata"]["name"])


async def _cluster(kube: Kube, place: RequestScope) -> Object:
    found = await kube.get("DatabaseCluster", place.namespace, place.cluster)
    if found is None:
        raise Refused(f"There is no DatabaseCluster {place.cluster} in namespace {place.namespace}.", reason="NotFound")
    return found


async def _schedules(kube: Kube, place: RequestScope) -> list[Object]:
    return [s for s in await kube.list("BackupSchedule", place.namespace) if s["spec"]["cluster"] == place.cluster]


@web.middleware
async def request_middleware(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Give every request a timeout, a JSON error response, and a log line that omits its headers and query."""
    began = time.monotonic()
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT):
            answer = await handler(request)
    except web.HTTPException as error:  # raised by aiohttp: unknown path, wrong method, or oversized body
        allowed = {"Allow": error.headers["Allow"]} if "Allow" in error.headers else {}
        answer = _problem(error.status, error.reason.replace(" ", ""), f"{error.reason}.", allowed)
    except TimeoutError:
        answer = _problem(504, "Timeout", f"The request timed out after {REQUEST_TIMEOUT:.0f} s.{_unknown(request)}")
    except MatriarchError as error:
        answer = error_response(error, _unknown(request))
    except Exception:  # a bug: send a response, but keep the exception's text from the caller
        log.exception("%s %s failed", request.method, request.path)
        answer = _problem(500, "InternalError", f"Internal error: see the server's log for details.{_unknown(request)}")
    if request.path != "/healthz":
        taken = (time.monotonic() - began) * 1000
        log.info("%s %s: %s, %.0f ms", request.method, request.path, answer.status, taken)
    return answer


def error_response(error: MatriarchError, unknown: str = "") -> web.Response:
    """Convert an error into a response, passing on the API server's own message if it rejected the call.

    `unknown` is appended to the message if the outcome of the call is unknown.
    """
    match error:
        case Unauthorized():
            return _problem(401, "Unauthorized", str(error), {"WWW-Authenticate": "Bearer"})
        case ApiError(status=401):
            message = "The token is invalid or has expired: get a new one."
            return _problem(401, "Unauthorized", message, {"WWW-Authenticate": 'Bearer error="invalid_token"'})
        case WebhookUnavailable():
            return _problem(502, "Unavailable", error.said)
        case ApiError():
            return _problem(error.status, error.reason or "Refused", error.said)
        case Refused():
            return _problem(_STATUS.get(error.reason, 400), error.reason, str(error))
        case _:
            return _problem(502, "Unavailable", f"The Kubernetes API server is unavailable: {error}.{unknown}")


def _unknown(request: web.Request) -> str:
    if request.method != "POST":
        return ""
    return " The request may have taken effect: check the list, or retry with the same Idempotency-Key."


def _problem(status: int, reason: str, message: str, headers: Mapping[str, str] | None = None) -> web.Response:
    return _json({"reason": reason, "message": message}, status, headers)


def _json(body: Mapping[str, Any], status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    return web.json_response(body, status=status, headers={"Cache-Control": "no-store", **(headers or {})})


def _token(request: web.Request) -> str:
    found = bearer(request.headers.get("Authorization"))
    if found is None:
        raise Unauthorized(
            "Send a Kubernetes token in the header Authorization: Bearer. Get one with `kubectl create token`."
        )
    return found


def _limit(text: str) -> int:
    if not re.fullmatch("[0-9]{1,9}", text) or not 1 <= int(text) <= MAX_LIMIT:
        raise Refused(f"limit must be a number from 1 to {MAX_LIMIT}.", reason="BadRequest")
    return int(text)


async def _alive(_: web.Request) -> web.Response:
    return web.Response(text="ok")
