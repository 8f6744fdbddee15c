"""What the API server answers when it does not answer with an object.

ApiError (a MatriarchError: the server understood the request and said no)
├── NotFound    404
├── Conflict    409: exists already, changed since it was read, or a precondition failed
├── Forbidden   403, and 401 after the credentials were read again
├── Invalid     400, 422: the object itself is wrong
└── Gone        410: the resource version is too old (only watches and paged lists see it)

Everything after which the outcome is unknown (no connection, time-out, 429, 5xx) is
`matriarch.common.errors.Unavailable`; Initializing is one that a list without a selection does not meet. WebhookAway is
both: nothing was written, and it is nobody's fault who asked.
"""

from __future__ import annotations

import json
from typing import Any

from matriarch.common.errors import MatriarchError, Unavailable

__all__ = [
    "ApiError",
    "Conflict",
    "Forbidden",
    "Gone",
    "Initializing",
    "Invalid",
    "NotFound",
    "WebhookUnavailable",
    "from_answer",
]


class ApiError(MatriarchError):
    """`status` is the HTTP code, `reason` the CamelCase word of the server's Status object, `said` its own sentence."""

    def __init__(self, message: str, *, status: int, reason: str = "", said: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.reason = reason
        self.said = said or message


class NotFound(ApiError):  # noqa: N818 - reads as the outcome it is
    """The object, or its kind, is not there."""


class Conflict(ApiError):  # noqa: N818
    """Exists already, was changed by another, or is not the one (uid) that was meant."""

    @property
    def exists(self) -> bool:
        """True after a create of something that is there already."""
        return self.reason == "AlreadyExists"


class Forbidden(ApiError):  # noqa: N818
    """The account may not do this."""


class Invalid(ApiError):  # noqa: N818
    """The schema, a CEL rule or an admission plugin refused the object; the message says which."""


class Gone(ApiError):  # noqa: N818
    """The resource version is no longer known; list again."""


class Initializing(Unavailable):
    """For up to half a minute after its start, or after a definition came or changed, the server selects nothing."""


class WebhookUnavailable(ApiError, Unavailable):  # noqa: N818
    """An admission webhook that has to be asked does not answer, perhaps only for this kind of object."""


_BY_STATUS: dict[int, type[ApiError]] = {
    400: Invalid,
    401: Forbidden,
    403: Forbidden,
    404: NotFound,
    409: Conflict,
    410: Gone,
    422: Invalid,
}


def from_answer(status: int, body: bytes | dict[str, Any], *, doing: str) -> ApiError | Unavailable:
    """Turn an answer that is not 2xx, or the Status object of a watch's ERROR event, into an exception."""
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
        body.decode(errors="replace").strip()[:300] if isinstance(body, bytes) else ""
    )
    text = f"{doing}: {message or 'no reason given'} ({status})"
    if status == 500 and "not declared in schema" in message:
        # As the API server says of a field that its definitions do not know (kubernetes#139253).
        text += "; apply the definitions of this version: kubectl apply --server-side -f crds/"
        return Invalid(text, status=status, reason=reason, said=message)
    if status == 500 and "failed calling webhook" in message:
        return WebhookUnavailable(text, status=status, reason=reason, said=message)
    if status == 429 and "(re)initializing" in message:
        return Initializing(text)
    if status == 429 or status >= 500:
        return Unavailable(text)
    return _BY_STATUS.get(status, ApiError)(text, status=status, reason=reason, said=message)
