"""Classify Azure Blob Storage errors by message, reason and whether a retry can help.

A SAS token is part of every URL, and the libraries' exceptions quote URLs. So each exception is reduced to a
`RequestFailed` without the token, and is dropped instead of being chained.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TypeVar

from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.repository.stores.errors import access_denied, clock_skewed, operation_of, tls_failed, unavailable

T = TypeVar("T")

_RETRYABLE = {404, 408, 429}  # as is every status from 500 up; a missing blob or container has its own code
_RETRYABLE_CODES = {"Md5Mismatch", "InvalidMd5", "Crc64Mismatch"}
_SAS_SIGNATURE = re.compile(r"(?i)\bsig(=|%3D)[^&\s'\"]*")
_TOKEN_REFUSED = re.compile(r"AADSTS\d+")  # an error code of Microsoft Entra ID
_PERMISSIONS = {
    "listing": "the role Storage Blob Data Reader, or list in a SAS token",
    "reading": "the role Storage Blob Data Reader, or read in a SAS token",
    "writing": "the role Storage Blob Data Contributor, or write in a SAS token",
    "deleting": "the role Storage Blob Data Contributor, or delete in a SAS token",
}


class RequestFailed(Exception):  # noqa: N818 - named for the outcome
    """A failed request. `status` is None if there was no complete error response. Signing in has no `operation`."""

    def __init__(self, text: str, status: int | None = None, code: str = "", operation: str = "") -> None:
        super().__init__(text)
        self.status = status
        self.code = code
        self.operation = operation


def redact(text: str) -> str:
    """Remove the signature of any SAS token, without which the token is useless."""
    return _SAS_SIGNATURE.sub("sig=REDACTED", text)


def attempt(request: Callable[[], T]) -> T:
    """Call the client library. Raises RequestFailed, or a MatriarchError that `request` raised."""
    try:
        return request()
    except (MatriarchError, RequestFailed):
        raise
    except Exception as error:  # noqa: BLE001 - the library reports a malformed response with any type of exception
        failure = _reduce(error)
    raise failure  # outside the handler, so that it has no __context__


def _reduce(error: Exception) -> RequestFailed:
    text = " ".join(redact(str(error)).split())
    if refused := _TOKEN_REFUSED.search(text):
        status = getattr(error, "status_code", None) or 401
        return RequestFailed(f"Microsoft Entra ID returned {refused[0]}", 401 if status == 400 else status)
    response = getattr(error, "response", None)
    if response is None or response.status_code < 400:
        return RequestFailed(f"{type(error).__name__}: {text[:MAX_ERROR_EXCERPT]}")
    # The body is not quoted, because it can repeat parts of the request.
    code = re.sub(r"\W", "", response.headers.get("x-ms-error-code", ""))[:64]
    if re.search("date header too (old|far)", text, re.IGNORECASE):
        code = "RequestDateSkewed"
    operation = operation_of(response.request.method, is_listing="comp=list" in response.request.url)
    return RequestFailed(f"{response.status_code} {code}".strip(), response.status_code, code, operation)


def _explain_denial(error: RequestFailed, where: str) -> Refused:
    if not error.operation:
        message = f"Authentication to {where} failed ({error}); check the identity and its federation."
        return Refused(message, reason=Reason.CREDENTIALS_REFUSED)
    denial = access_denied(where, error.operation, str(error), _PERMISSIONS)
    # Azure returns the same status for these causes.
    others = "Also check the credentials, a SAS token's expiry and the account's firewall."
    return Refused(f"{denial} {others}", reason=denial.reason)


def explain(error: Exception, where: str) -> MatriarchError:
    """Convert a RequestFailed. Other exceptions are programming errors, and are re-raised."""
    if not isinstance(error, RequestFailed):
        raise error
    status = error.status
    code = error.code
    if code == "ContainerNotFound":
        return Refused(
            f"The container of {where} does not exist; create it or specify another one.", reason=Reason.BUCKET_MISSING
        )
    if status is None and "CERTIFICATE_VERIFY_FAILED" in str(error):
        return tls_failed(where, str(error))
    if status is None or status >= 500 or status in _RETRYABLE or code in _RETRYABLE_CODES:
        return unavailable(where, str(error))
    if code == "RequestDateSkewed":
        return clock_skewed(where)
    if status in (401, 403) or code == "InvalidAuthenticationInfo":
        return _explain_denial(error, where)
    if code.startswith("BlobImmutable"):
        return Refused(
            f"{where} does not allow replacing or deleting blobs ({error}), which marker objects require; use a "
            "container without an immutability policy.",
            reason=Reason.STORE_REFUSED,
        )
    if code in ("BlobArchived", "BlobBeingRehydrated"):
        return Refused(
            f"A blob in {where} is in the archive tier ({error}); rehydrate it and try again.",
            reason=Reason.STORE_REFUSED,
        )
    return Refused(f"{where} rejected the request ({error}).", reason=Reason.STORE_REFUSED)
