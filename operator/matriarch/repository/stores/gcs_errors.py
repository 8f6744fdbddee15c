"""Classify Google Cloud Storage errors by message, reason and whether a retry can help."""

from __future__ import annotations

import ssl
from urllib.parse import urlsplit

from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.repository.stores.errors import (
    access_denied,
    bucket_missing,
    clock_skewed,
    operation_of,
    tls_failed,
    unavailable,
)

_RETRYABLE = {408, 429}  # retried, as is every status from 500 up
_RATE_LIMITED = {"rateLimitExceeded", "userRateLimitExceeded"}  # returned with both 403 and 429
_ALTERED = ("crc32c", "md5")  # in the text of a 400, these mean a checksum mismatch
_PERMISSIONS = {
    "listing": "storage.objects.list there (role Storage Object Viewer)",
    "reading": "storage.objects.get there (role Storage Object Viewer)",
    # Google counts the replacement of an object, such as a marker, as a deletion too.
    "writing": "storage.objects.create there, and storage.objects.delete to replace markers (role Storage Object User)",
    "deleting": "storage.objects.delete there (role Storage Object User)",
}


def explain(error: BaseException, where: str) -> MatriarchError:
    """Convert an exception from the client library, requests, urllib3 or the socket layer.

    Programming errors are re-raised.
    """
    import requests
    from google.api_core import exceptions as api
    from google.auth import exceptions as auth

    if isinstance(error, MatriarchError):
        return error
    text = " ".join(str(error).split())[:MAX_ERROR_EXCERPT]
    if isinstance(error, api.GoogleAPICallError):
        return _explain_response(error, int(error.code or 0), text, where)
    if isinstance(error, auth.GoogleAuthError):
        return _explain_credentials(error, text, where)
    if isinstance(error, requests.exceptions.SSLError | ssl.SSLError):
        return tls_failed(where, text)
    if isinstance(error, requests.exceptions.RequestException):
        # An invalid URL is a ValueError. So is invalid JSON, but that means a cut-off response.
        if isinstance(error, ValueError) and not isinstance(error, requests.exceptions.InvalidJSONError):
            return Refused(f"The settings of {where} are invalid: {text}", reason=Reason.STORE_REFUSED)
        return unavailable(where, text)
    if isinstance(error, OSError) or type(error).__module__.startswith(("urllib3", "http.client")):
        return unavailable(where, text)
    if type(error).__name__ in ("InvalidResponse", "DataCorruption"):  # by name: the library defines them twice
        return unavailable(where, text)
    raise error


def _reasons(error: BaseException) -> set[str]:
    details = getattr(error, "errors", None) or ()
    return {str(e.get("reason", "")) for e in details if isinstance(e, dict)}


def _operation(error: BaseException) -> str:
    request = getattr(getattr(error, "response", None), "request", None)
    if request is None:
        return "a request"
    return operation_of(request.method, is_listing=urlsplit(request.url).path.endswith("/o"))


def _explain_response(error: BaseException, status: int, text: str, where: str) -> MatriarchError:
    reasons = _reasons(error)
    if status < 400:  # a successful response that was cut off
        return unavailable(where, text)
    if status in _RETRYABLE or status >= 500 or reasons & _RATE_LIMITED:
        return unavailable(where, text)
    if status == 401:
        return Refused(
            f"{where} rejected the credentials ({text}); check the service account's key.",
            reason=Reason.CREDENTIALS_REFUSED,
        )
    if status == 403 and ("retentionPolicyNotMet" in reasons or "retention" in text.lower()):
        return Refused(
            f"{where} does not allow replacing or deleting objects ({text}), which marker objects require; "
            "use a bucket without a retention policy.",
            reason=Reason.STORE_REFUSED,
        )
    if status == 403:
        return access_denied(where, _operation(error), text, _PERMISSIONS)
    if status == 404 and "bucket" in text.lower():
        return bucket_missing(where)
    if status == 404:  # a proxy cannot find the store at the moment
        return unavailable(where, text)
    if status == 400 and any(word in text.lower() for word in _ALTERED):
        return unavailable(where, f"the data was corrupted in transit: {text}")
    return Refused(f"{where} rejected the request ({status}: {text}).", reason=Reason.STORE_REFUSED)


def _explain_credentials(error: BaseException, text: str, where: str) -> MatriarchError:
    from google.auth import exceptions as auth

    if isinstance(error, auth.DefaultCredentialsError):
        return Refused(
            f"There are no credentials for {where}; set GOOGLE_APPLICATION_CREDENTIALS to a service account's "
            "key file, or use Workload Identity or the instance's service account.",
            reason=Reason.CREDENTIALS_MISSING,
        )
    if isinstance(error, auth.TransportError) or getattr(error, "retryable", False) or _is_outage(error.__cause__):
        return unavailable(where, text)
    if "short-lived token" in text:  # the token service's message when the clock is hours off
        return clock_skewed(where)
    return Refused(
        f"Authentication to {where} failed ({text}); check the service account and its key.",
        reason=Reason.CREDENTIALS_REFUSED,
    )


def _is_outage(cause: BaseException | None) -> bool:
    """Return whether a token refresh failed because the metadata server was unavailable.

    The library reports a refusal by that server as a TransportError too, but then attaches the response.
    """
    from google.auth import exceptions as auth

    return isinstance(cause, auth.TransportError) and not any(
        getattr(argument, "status", None) in (400, 401, 403, 404) for argument in cause.args
    )
