"""One handler for each route in `routes.py`. A handler calls the backend and chooses the HTTP status."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from aiohttp import web

from matriarch.web import health, requests, waiting
from matriarch.web.backend import Backend, NodeAction, Selection
from matriarch.web.errors import json_response
from matriarch.web.routes import Route

WAITS_FOR_RESTORES = web.AppKey("waits_for_restores", bool)
IS_ANONYMOUS = web.RequestKey("is_anonymous", bool)
"""Set by a server that admits the caller without a key."""


@dataclass(frozen=True, slots=True)
class Call:
    """A request with valid parameters. `parameters` holds those of the path and the query, with their defaults."""

    parameters: Mapping[str, Any]
    body: bytes
    idempotency_key: str | None
    wait: float | None  # seconds, from the Prefer header
    waits_for_restores: bool  # the server's default
    is_anonymous: bool

    @property
    def selection(self) -> Selection:
        return _selection(self.parameters)


Handler = Callable[[Backend, Call], Awaitable[web.Response]]


async def read_call(route: Route, request: web.Request) -> Call:
    """Validate the parameters and read the body. Raises Refused."""
    body = await request.read() if route.bodies else b""
    query = requests.parse_query(request.query, route.query)
    path = requests.parse_query(request.match_info, route.path_parameters)
    wait = waiting.preferred_wait(",".join(request.headers.getall("Prefer", ())))
    return Call(
        parameters=query | path,
        body=body,
        idempotency_key=request.headers.get("Idempotency-Key"),
        wait=wait,
        waits_for_restores=request.app[WAITS_FOR_RESTORES],
        is_anonymous=request.get(IS_ANONYMOUS, False),
    )


def _selection(fields: Mapping[str, Any]) -> Selection:
    return Selection(fields.get("namespace"), fields.get("cluster"))


def _accepted(body: Mapping[str, Any]) -> web.Response:
    return json_response(body, 202, {"Location": body["watch"]})


def _health_response(body: Mapping[str, Any]) -> web.Response:
    return json_response(body, 200 if body["healthy"] else 503)


async def start_backup_or_restore(backend: Backend, call: Call) -> web.Response:
    request = requests.parse_request(call.body, call.parameters, call.idempotency_key)
    request = replace(request, is_anonymous=call.is_anonymous)
    started = await backend.submit(_selection(request.given), request)
    is_restore = request.kind == "Restore"
    # A script that did not choose to poll may take the 202 for the result.
    describe = waiting.with_restore_warning if is_restore and call.wait != 0 else dict
    response = _accepted(describe(started))
    default = waiting.MAX_WAIT if is_restore and call.waits_for_restores else 0
    if seconds := default if call.wait is None else call.wait:
        read = backend.restore if is_restore else backend.backup

        async def poll() -> Mapping[str, Any]:
            return describe(await read(started["namespace"], started["name"]))

        response.body = waiting.final_state(describe(started), poll, seconds)
        response.headers["X-Accel-Buffering"] = "no"  # nginx would hold back the white space
    return response


async def get_backups(backend: Backend, call: Call) -> web.Response:
    if call.parameters["action"] == "health":
        return _health_response(await backend.backup_health(call.selection))
    return json_response(await backend.backups(call.selection, call.parameters["limit"]))


async def get_backup(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.backup(call.selection.namespace, call.parameters["name"]))


async def get_restore(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.restore(call.selection.namespace, call.parameters["name"]))


async def get_recovery(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.recovery(call.selection))


async def start_drill(backend: Backend, call: Call) -> web.Response:
    request = requests.parse_drill_request(call.body, call.parameters, call.idempotency_key)
    return _accepted(await backend.start_drill(_selection(request.given), request))


async def get_migrations(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.migrations(call.selection))


async def get_overview(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.overview(call.selection))


async def get_health(backend: Backend, call: Call) -> web.Response:
    return _health_response(health.database_health(await backend.overview(call.selection)))


async def get_replication(backend: Backend, call: Call) -> web.Response:
    overview = await backend.overview(call.selection)
    health.require_replication(overview["summary"]["name"], overview["summary"]["engine"])
    return json_response(overview["replication"])


async def get_replication_health(backend: Backend, call: Call) -> web.Response:
    return _health_response(health.replication_health(await backend.overview(call.selection)))


async def start_promote(backend: Backend, call: Call) -> web.Response:
    return await _start_operation(backend, call, "promote")


async def start_sync(backend: Backend, call: Call) -> web.Response:
    return await _start_operation(backend, call, "sync")


async def _start_operation(backend: Backend, call: Call, action: NodeAction) -> web.Response:
    fields = requests.parse_node_request(call.body, call.parameters, action)
    return _accepted(await backend.start_operation(_selection(fields), action, fields["nodeId"]))


async def get_operation(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.operation(call.selection, call.parameters["id"]))


async def get_metrics(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.history(call.selection, call.parameters["seconds"]))


async def get_insights(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.report(call.selection))


async def get_queries(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.queries(call.selection, call.parameters["range"]))


async def get_activity(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.activity(call.selection))


async def cancel_statement(backend: Backend, call: Call) -> web.Response:
    fields = requests.parse_cancel_request(call.body, call.parameters)
    return json_response(await backend.cancel(_selection(fields), fields["id"]))


async def get_forecast(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.forecasts(call.selection))


async def get_inspection(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.inspect(call.selection, call.parameters["topic"]))


async def get_maintenance(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.maintenance(call.selection))


async def get_audit(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.audit(call.selection))


async def get_events(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.events(call.selection, call.parameters["limit"]))


async def get_permissions(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.permissions(call.selection))


async def get_fleet(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.fleet(call.selection.namespace))


async def get_deleted_clusters(backend: Backend, call: Call) -> web.Response:
    return json_response(await backend.deleted_clusters(call.selection.namespace))


async def get_session(backend: Backend, _: Call) -> web.Response:
    return json_response(await backend.session())
