"""Test how S3 errors are explained to the user."""

from __future__ import annotations

from botocore.exceptions import ClientError

from matriarch.common.errors import Refused, Unavailable
from matriarch.repository.stores.s3_errors import explain


def test_clock_skew_is_not_reported_as_bad_credentials() -> None:
    response = {
        "Error": {"Code": "RequestTimeTooSkewed", "Message": "The difference is too large."},
        "ResponseMetadata": {"HTTPStatusCode": 403},
    }
    error = explain(ClientError(response, "PutObject"), "s3://backups/orders")  # type: ignore[arg-type]  # partial response
    assert isinstance(error, Refused)
    assert error.reason == "ClockSkewed"
    assert "clock" in str(error)


def test_folder_deleted_during_put_is_retryable() -> None:
    """versitygw stores objects as files. A delete removes an emptied folder, even while a put is using it."""
    response = {
        "Error": {"Code": "ExistingObjectIsDirectory", "Message": "Existing Object is a directory."},
        "ResponseMetadata": {"HTTPStatusCode": 409},
    }
    error = explain(ClientError(response, "PutObject"), "s3://backups/orders")  # type: ignore[arg-type]  # partial response
    assert isinstance(error, Unavailable)
