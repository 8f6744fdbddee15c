"""The HTTP application: the routes of `routes.py` over a backend, with limits, timeouts and JSON errors."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable

from aiohttp import web
from aiohttp.http import HttpProcessingError
from aiohttp.typedefs import Handler, Middleware

from matriarch.common.errors import MatriarchError
from matriarch.web import dashboard, handlers
from matriarch.web.backend import Backend
from matriarch.web.callers import bearer
from matriarch.web.errors import error_response, problem
from matriarch.web.limits import Limiter
from matriarch.web.routes import ACTIVITY, BACKUPS, DRILLS, ROUTES, Route

MAX_BODY = 64 << 10  # bytes
REQUEST_TIMEOUT = 55.0  # seconds for several calls to a slow API server; proxies commonly give up after 60
LIVENESS = "/healthz"

BackendFactory = Callable[[web.Request], Backend]
"""Returns the backend that acts for the request's caller. Raises MatriarchError to reject the request."""

log = logging.getLogger(__name__)
# aiohttp answers malformed HTTP with 400, but also logs a traceback that quotes the header, which may hold a token.
_protocol_log = log.getChild("protocol")
_MALFORMED = (HttpProcessingError, web.RequestPayloadError)
_protocol_log.addFilter(lambda record: not (record.exc_info and isinstance(record.exc_info[1], _MALFORMED)))


def application(backend_for: BackendFactory, *guards: Middleware, waits_for_restores: bool = False) -> web.Application:
    """Build the application. `guards` see every request first, and raise MatriarchError to reject it."""
    app = web.Application(
        client_max_size=MAX_BODY, middlewares=[_log, _json_errors, *guards], handler_args={"logger": _protocol_log}
    )
    app[handlers.WAITS_FOR_RESTORES] = waits_for_restores
    app.router.add_get(LIVENESS, _liveness)
    dashboard.add_routes(app)
    limiter = Limiter()
    for route in ROUTES:
        add = app.router.add_get if route.method == "GET" else app.router.add_post
        add(route.path, _handler(route, backend_for, limiter))
    return app


def _handler(route: Route, backend_for: BackendFactory, limiter: Limiter) -> Handler:
    respond: handlers.Handler = getattr(handlers, route.handler)

    async def handle(request: web.Request) -> web.Response:
        with limiter.admit(bearer(request.headers.get("Authorization")) or request.remote or ""):
            backend = backend_for(request)
            if (request.content_length or 0) > MAX_BODY:  # do not wait for the upload
                raise web.HTTPRequestEntityTooLarge(MAX_BODY, request.content_length or 0)
            return await respond(backend, await handlers.read_call(route, request))

    return handle


@web.middleware
async def _log(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Log each request, without its headers and query."""
    started = time.monotonic()
    response = await handler(request)
    if request.path != LIVENESS:
        log.info(
            "%s %s: %s, %.0f ms", request.method, request.path, response.status, (time.monotonic() - started) * 1e3
        )
    return response


@web.middleware
async def _json_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Give every request a timeout, and every failure a JSON response."""
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT):
            return await handler(request)
    except web.HTTPException as error:
        return _http_error(error)
    except web.RequestPayloadError:
        return problem(400, "BadRequest", "The body is incomplete, or does not match its Content-Encoding.")
    except TimeoutError:
        return problem(504, "Timeout", f"The request timed out after {REQUEST_TIMEOUT:.0f} s.{_retry_advice(request)}")
    except MatriarchError as error:
        return error_response(error, _retry_advice(request))
    except Exception:  # a bug: send a response, but keep the exception's text from the caller
        log.exception("%s %s failed", request.method, request.path)
        message = f"Internal error: see the server's log for details.{_retry_advice(request)}"
        return problem(500, "InternalError", message)


def _http_error(error: web.HTTPException) -> web.Response:
    """Convert aiohttp's own errors: an unknown path, a wrong method or an oversized body."""
    allowed = {"Allow": error.headers["Allow"]} if "Allow" in error.headers else {}
    messages = {
        404: f"There is no such path. The paths are: {', '.join(f'{r.method} {r.path}' for r in ROUTES)}.",
        405: f"This path accepts only {allowed.get('Allow')}.",
        413: f"The body exceeds {MAX_BODY >> 10} KiB.",
    }
    return problem(error.status, error.reason.replace(" ", ""), messages.get(error.status, f"{error.reason}."), allowed)


def _retry_advice(request: web.Request) -> str:
    if request.method != "POST":
        return ""
    if request.path.startswith(ACTIVITY):
        return " The request may have taken effect, and is safe to repeat."
    if request.path in (BACKUPS, DRILLS):
        return " The request may have taken effect: check the list, or retry with the same Idempotency-Key."
    return " The request may have taken effect: check the replication status before you retry."


async def _liveness(_: web.Request) -> web.Response:
    return web.Response(text="ok")
