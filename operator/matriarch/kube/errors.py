"""Exceptions for error responses from the Kubernetes API server.

    ApiError        a MatriarchError: the server understood the request and rejected it
    ├── NotFound    404
    ├── Conflict    409: already exists, changed since it was read, or a precondition failed
    ├── Forbidden   403, or 401 after the credentials were reloaded
    ├── Invalid     400, 422: the object is invalid
    └── Gone        410: the resource version is too old (watches and paginated lists only)

Any failure with an unknown outcome (no connection, timeout, 429, 5xx) raises `matriarch.common.errors.Unavailable`. Its
subclass `Initializing` does not occur for a list without selectors. `WebhookUnavailable` is both an `ApiError` and
`Unavailable`: nothing was written, but the request was not at fault.
"""

from __future__ import annotations

import json
from typing import Any

from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.common.text_limits import MAX_ERROR_EXCERPT


class ApiError(MatriarchError):
    """A rejected request. `status` is the HTTP code. `reason` and `server_message` come from the Status object."""

    def __init__(self, message: str, *, status: int, reason: str = "", server_message: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.reason = reason
        self.server_message = server_message or message

    @property
    def lacks_dry_run(self) -> bool:
        """Whether a webhook has rejected the request because it does not support dry runs."""
        return "dry run" in self.server_message


class NotFound(ApiError):  # noqa: N818 - named after the outcome
    """The object or its kind does not exist."""


class Conflict(ApiError):  # noqa: N818
    """The object already exists, was modified by another client, or has a different UID than expected."""

    @property
    def exists(self) -> bool:
        """Whether a create failed because the object already exists."""
        return self.reason == "AlreadyExists"


class Forbidden(ApiError):  # noqa: N818
    """The caller is not authenticated, or lacks permission for the request."""


class Invalid(ApiError):  # noqa: N818
    """The schema, a CEL rule or an admission plugin rejected the object. The message explains which."""


class Gone(ApiError):  # noqa: N818
    """The resource version has expired. List again."""


class Initializing(Unavailable):
    """The server cannot serve selectors yet. This lasts up to 30 s after it starts or a CRD is added or changed."""


class WebhookUnavailable(ApiError, Unavailable):  # noqa: N818
    """A required admission webhook is not responding, which may affect only this kind of object."""


_BY_STATUS: dict[int, type[ApiError]] = {
    400: Invalid,
    401: Forbidden,
    403: Forbidden,
    404: NotFound,
    409: Conflict,
    410: Gone,
    422: Invalid,
}


def from_response(status: int, body: bytes | dict[str, Any], *, doing: str) -> ApiError | Unavailable:
    """Convert a non-2xx response, or the Status object of a watch's ERROR event, into an exception."""
    details: dict[str, Any] = {}
    if isinstance(body, dict):
        details = body
    else:
        try:
            parsed = json.loads(body)
        except ValueError:
            parsed = None
        if isinstance(parsed, dict):
            details = parsed
    reason = str(details.get("reason") or "")
    message = str(details.get("message") or "") or (
        body.decode(errors="replace").strip()[:MAX_ERROR_EXCERPT] if isinstance(body, bytes) else ""
    )
    text = f"{doing}: {message or 'no reason given'} ({status})"
    if status == 500 and "not declared in schema" in message:
        # The API server reports a field that is missing from the CRD in this way (kubernetes#139253).
        text += "; apply the CRDs of this version: kubectl apply --server-side -f crds/"
        return Invalid(text, status=status, reason=reason, server_message=message)
    if status == 500 and "failed calling webhook" in message:
        return WebhookUnavailable(text, status=status, reason=reason, server_message=message)
    if status == 429 and "(re)initializing" in message:
        return Initializing(text)
    if status == 429 or status >= 500:
        return Unavailable(text)
    return _BY_STATUS.get(status, ApiError)(text, status=status, reason=reason, server_message=message)
