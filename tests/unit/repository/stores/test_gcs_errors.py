"""Test the classification of errors from Google's client library. The messages come from Google's documentation."""

from __future__ import annotations

import ssl
from typing import Any

import pytest
import requests
from google.api_core.exceptions import from_http_response
from google.auth import exceptions as auth
from requests.exceptions import (
    ChunkedEncodingError,
    InvalidURL,
    JSONDecodeError,
    ReadTimeout,
    SSLError,
)
from requests.exceptions import (
    ConnectionError as RequestFailed,
)

from matriarch.common.errors import Refused, Unavailable
from matriarch.repository.stores.gcs_errors import explain
from matriarch.repository.stores.gcs_protocol import is_missing, is_precondition_failed, may_have_worked, status_of

ADDRESS = "gs://backups/orders"


def failure(status: int, message: str = "", reason: str = "", method: str = "GET", path: str = "o") -> Exception:
    import json

    response = requests.Response()
    response.status_code = status
    response.request = requests.Request(method, f"https://storage.googleapis.com/storage/v1/b/backups/{path}").prepare()
    response._content = json.dumps({"error": {"message": message, "errors": [{"reason": reason}]}}).encode()
    return from_http_response(response)  # type: ignore[no-any-return]


@pytest.mark.parametrize(
    ("error", "kind", "reason", "expected_text"),
    [
        (failure(401, "Invalid Credentials", "authError"), Refused, "CredentialsRefused", "service account's key"),
        (failure(403, "x has no storage.objects.list", "forbidden"), Refused, "CredentialsRefused", "role"),
        (failure(403, "Rate Limit Exceeded", "rateLimitExceeded"), Unavailable, "StoreUnavailable", "is unavailable"),
        (
            failure(403, "Object is subject to bucket's retention policy", "retentionPolicyNotMet"),
            Refused,
            "StoreRefused",
            "without a retention policy",
        ),
        (failure(404, "The specified bucket does not exist.", "notFound"), Refused, "BucketMissing", "bucket backups"),
        (failure(429, "rate of requests", "rateLimitExceeded"), Unavailable, "StoreUnavailable", "rate of requests"),
        (failure(408), Unavailable, "StoreUnavailable", ""),
        (failure(500), Unavailable, "StoreUnavailable", ""),
        (failure(503, "backendError"), Unavailable, "StoreUnavailable", "backendError"),
        (failure(400, "Invalid argument.", "invalid"), Refused, "StoreRefused", "400"),
        (failure(400, "Provided CRC32C does not match", "invalid"), Unavailable, "StoreUnavailable", "corrupted"),
        (auth.DefaultCredentialsError("none"), Refused, "CredentialsMissing", "GOOGLE_APPLICATION_CREDENTIALS"),
        (auth.RefreshError("invalid_grant: Invalid JWT Signature."), Refused, "CredentialsRefused", "Signature"),
        (auth.RefreshError("away", retryable=True), Unavailable, "StoreUnavailable", "away"),
        (
            auth.RefreshError("Invalid JWT: Token must be a short-lived token (60 minutes)"),
            Refused,
            "ClockSkewed",
            "clock",
        ),
        (auth.TransportError("no route"), Unavailable, "StoreUnavailable", "no route"),
        (SSLError("CERTIFICATE_VERIFY_FAILED"), Refused, "StoreRefused", "not trusted"),
        (SSLError("EOF in the handshake"), Unavailable, "StoreUnavailable", "handshake"),
        (ssl.SSLError("CERTIFICATE_VERIFY_FAILED"), Refused, "StoreRefused", "not trusted"),
        (RequestFailed("refused"), Unavailable, "StoreUnavailable", "refused"),
        (ReadTimeout("read"), Unavailable, "StoreUnavailable", "read"),
        (ChunkedEncodingError("cut"), Unavailable, "StoreUnavailable", "cut"),
        (JSONDecodeError("Expecting value", "", 0), Unavailable, "StoreUnavailable", "Expecting"),
        (InvalidURL("no host"), Refused, "StoreRefused", "settings"),
        (OSError("network down"), Unavailable, "StoreUnavailable", "network down"),
    ],
)
def test_error_maps_to_type_reason_and_message(
    error: Exception, kind: type[Any], reason: str, expected_text: str
) -> None:
    found = explain(error, ADDRESS)
    assert (type(found), getattr(found, "reason", "")) == (kind, reason)
    assert expected_text in str(found)


def test_unexpected_exception_is_reraised() -> None:
    with pytest.raises(ZeroDivisionError):
        explain(ZeroDivisionError(), ADDRESS)


@pytest.mark.parametrize(
    ("error", "missing", "exists", "uncertain"),
    [
        (failure(404, "No such object: backups/a"), True, False, False),
        (failure(404, "The specified bucket does not exist."), False, False, False),
        (failure(410), True, False, False),
        (failure(412, "conditionNotMet"), False, True, False),
        (failure(429), False, False, False),
        (failure(503), False, False, True),
        (ReadTimeout(), False, False, True),
    ],
)
def test_request_outcome_is_classified(error: Exception, missing: bool, exists: bool, uncertain: bool) -> None:
    assert (is_missing(error), is_precondition_failed(error), may_have_worked(error)) == (missing, exists, uncertain)
    assert status_of(error) == getattr(error, "code", None)


@pytest.mark.parametrize(
    ("method", "path", "permission"),
    [
        ("GET", "o?prefix=a/", "list"),
        ("GET", "o/a%2Fo?alt=media", "get"),
        ("POST", "o", "create"),
        ("DELETE", "o/a", "delete"),
    ],
)
def test_a_denial_advises_the_permission_of_its_operation(method: str, path: str, permission: str) -> None:
    message = str(explain(failure(403, "Forbidden", "forbidden", method, path), ADDRESS))
    assert f"grant storage.objects.{permission} " in message
    assert method != "GET" or "delet" not in message
