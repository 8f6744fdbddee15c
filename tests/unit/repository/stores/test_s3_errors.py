"""What an S3 store's answer means for a person."""

from __future__ import annotations

from botocore.exceptions import ClientError

from matriarch.common.errors import Refused, Unavailable
from matriarch.repository.stores.s3_errors import explain


def test_a_clock_that_is_wrong_is_named_and_not_the_credentials() -> None:
    answer = {
        "Error": {"Code": "RequestTimeTooSkewed", "Message": "The difference is too large."},
        "ResponseMetadata": {"HTTPStatusCode": 403},
    }
    found = explain(ClientError(answer, "PutObject"), "s3://backups/orders")  # type: ignore[arg-type]  # not all of it
    assert isinstance(found, Refused)
    assert found.reason == "ClockSkewed"
    assert "clock" in str(found)


def test_a_folder_that_went_in_the_middle_of_a_put_is_worth_another_try() -> None:
    """versitygw keeps objects as files: a delete that empties a folder takes it, also from under a put."""
    answer = {
        "Error": {"Code": "ExistingObjectIsDirectory", "Message": "Existing Object is a directory."},
        "ResponseMetadata": {"HTTPStatusCode": 409},
    }
    found = explain(ClientError(answer, "PutObject"), "s3://backups/orders")  # type: ignore[arg-type]  # not all of it
    assert isinstance(found, Unavailable)
