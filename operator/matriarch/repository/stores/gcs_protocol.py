"""Interpret responses from Google Cloud Storage, including missing and cut-off ones."""

from __future__ import annotations

import base64
from typing import Any

BINARY = "application/octet-stream"


class UploadSessionExpired(Exception):  # noqa: N818 - named for the outcome
    """This upload cannot be finished, but a new one may succeed. The store handles this internally."""


def status_of(error: BaseException) -> int | None:
    """Return the HTTP error status, or None if the response was missing or cut off.

    The library also raises an error for a successful response that lacks its headers.
    """
    code = getattr(error, "code", None)
    return int(code) if isinstance(code, int) and code >= 400 else None


def may_have_worked(error: BaseException) -> bool:
    """Return whether the failed request may have taken effect."""
    status = status_of(error)
    return status is None or status >= 500 or status == 408


def is_missing(error: BaseException) -> bool:
    """Return whether the object or upload session is missing. A missing bucket differs only in its message."""
    return status_of(error) in (404, 410) and "bucket does not exist" not in str(error).lower()


def is_precondition_failed(error: BaseException) -> bool:
    return status_of(error) == 412


def require_status(response: Any, *accepted: int) -> None:
    """Raise unless the response has one of the `accepted` statuses. HTTP errors raise the library's exception."""
    if response.status_code in accepted:
        return
    if response.status_code < 400:
        raise ConnectionError(f"unexpected response status {response.status_code}")
    from google.api_core.exceptions import from_http_response

    raise from_http_response(response)


def header(response: Any, name: str) -> str:
    """Return a required header. Raises ConnectionError, because a cut-off response just lacks headers."""
    value: str | None = response.headers.get(name)
    if value is None:
        raise ConnectionError(f"the response ended before its {name}")
    return value


def length(response: Any) -> int:
    return int(header(response, "content-length"))


def stored_crc(response: Any) -> str | None:
    """Return the CRC-32C of the whole object, even for a ranged request."""
    for part in (response.headers.get("x-goog-hash") or "").split(","):
        name, _, value = part.strip().partition("=")
        if name == "crc32c" and value:
            return str(value)
    return None


class Crc:
    """An incremental CRC-32C in the store's format: four big-endian bytes in base64."""

    def __init__(self) -> None:
        import google_crc32c

        self._sum = google_crc32c.Checksum()

    def update(self, data: bytes) -> None:
        self._sum.update(data)

    def value(self) -> str:
        return base64.b64encode(self._sum.digest()).decode()

    @classmethod
    def of(cls, data: bytes) -> str:
        crc = cls()
        crc.update(data)
        return crc.value()
