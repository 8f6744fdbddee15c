"""Turn errors into JSON responses of the form `{"reason", "message"}`."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import partial

import msgspec
from aiohttp import web

from matriarch.common.errors import MatriarchError, Refused
from matriarch.kube.errors import ApiError, WebhookUnavailable

_REASONS = {
    403: ("Forbidden", "RestoreDisabled", "CancelDisabled"),
    404: ("NotFound", "BackupNotFound"),
    409: (
        *("TargetExists", "OperationRunning", "AlreadyPrimary", "NeverPrimary", "NotReplica", "ReplicaNotReady"),
        *("StatementEnded", "StatementNotVisible", "NotCancellable"),
    ),
    415: ("UnsupportedMediaType",),
    422: ("KeyReused",),
}
_STATUS = {reason: status for status, reasons in _REASONS.items() for reason in reasons}
"""The HTTP status for each reason of a Refused error. The default is 400."""
_dumps = partial(json.dumps, default=msgspec.to_builtins)


class Unauthorized(MatriarchError):  # noqa: N818 - named after the outcome
    """The request has no bearer token, or not one that `matriarch serve` or `matriarch dashboard` accepts."""

    def __init__(self, message: str, *, reason: str = "Unauthorized") -> None:
        super().__init__(message)
        self.reason = reason


class TooManyRequests(MatriarchError):  # noqa: N818
    """The caller or the server is over its limit."""


def error_response(error: MatriarchError, unknown: str = "") -> web.Response:
    """Convert an error into a response, passing on the API server's own message if it rejected the call.

    `unknown` is appended to the message if the outcome of the call is unknown.
    """
    match error:
        case Unauthorized():
            return problem(401, error.reason, str(error), {"WWW-Authenticate": "Bearer"})
        case TooManyRequests():
            return problem(429, "TooManyRequests", str(error), {"Retry-After": "1"})
        case ApiError(status=401):
            message = "The token is invalid or has expired: get a new one."
            return problem(401, "Unauthorized", message, {"WWW-Authenticate": 'Bearer error="invalid_token"'})
        case WebhookUnavailable():
            return problem(502, "Unavailable", error.server_message)
        case ApiError():
            return problem(error.status, error.reason or "Refused", error.server_message)
        case Refused():
            return problem(_STATUS.get(error.reason, 400), error.reason, str(error))
        case _:
            return problem(502, getattr(error, "reason", "Unavailable"), f"{error}{unknown}")


def problem(status: int, reason: str, message: str, headers: Mapping[str, str] | None = None) -> web.Response:
    return json_response({"reason": reason, "message": message}, status, headers)


def json_response(body: object, status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    fixed = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
    return web.json_response(body, status=status, headers={**fixed, **(headers or {})}, dumps=_dumps)
