"""Classify S3 errors.

Each error gets a message, a reason and a type that shows whether a retry can help. The predicates report what may have
happened to the object.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from functools import partial
from typing import Any

from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.repository.stores.errors import access_denied, bucket_missing, clock_skewed, tls_failed, unavailable

_RETRYABLE = {
    "SlowDown", "ServiceUnavailable", "InternalError", "RequestTimeout", "RequestTimeoutException", "Throttling",
    "ThrottlingException", "TooManyRequests", "OperationAborted", "ConditionalRequestConflict", "BadDigest",
    "KMS.ThrottlingException", "KMS.KMSInternalException", "KMS.DependencyTimeoutException",
    "500", "502", "503", "504", "429", "409",
    "404",  # no S3 error code: a proxy cannot find the store at the moment
    "ExistingObjectIsDirectory",  # versitygw also returns this when a delete removes the folder during a put
}  # fmt: skip
_REFUSED_KEYS = {
    "InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "ExpiredToken", "TokenRefreshRequired",
    "AuthorizationHeaderMalformed", "InvalidAccessKey", "XAdminUserNotFound",
}  # fmt: skip
_DENIED = {"AccessDenied", "403", "Forbidden", "AllAccessDisabled", "AccountProblem"}
_PERMISSIONS = {
    **dict.fromkeys(("ListObjectsV2", "HeadBucket"), "s3:ListBucket there"),
    "ListObjectVersions": "s3:ListBucketVersions there",
    "GetBucketVersioning": "s3:GetBucketVersioning there",
    **dict.fromkeys(("GetObject", "HeadObject"), "s3:GetObject there, or s3:GetObjectVersion for `as-of`"),
    **dict.fromkeys(
        ("PutObject", "CreateMultipartUpload", "UploadPart", "CompleteMultipartUpload"),
        "s3:PutObject there. If the bucket's policy requires an encryption header, set serverSideEncryption",
    ),
    **dict.fromkeys(("DeleteObject", "DeleteObjects"), "s3:DeleteObject there, or delete with other credentials"),
    "ListMultipartUploads": "s3:ListBucketMultipartUploads there, or run retention with other credentials",
    "AbortMultipartUpload": "s3:AbortMultipartUpload there",
}


def explain(error: BaseException, where: str) -> MatriarchError:
    """Convert an exception from boto3, urllib3 or the socket layer. Programming errors are re-raised."""
    from botocore import exceptions as boto

    if isinstance(error, MatriarchError):
        return error
    if isinstance(error, boto.ClientError):
        return _explain_response(error, where)
    tls = partial(tls_failed, ca_variable="AWS_CA_BUNDLE")
    table: tuple[tuple[type[BaseException], Callable[[str, str], MatriarchError]], ...] = (
        (boto.NoCredentialsError, _no_credentials),
        (boto.PartialCredentialsError, _partial_credentials),
        (boto.NoRegionError, _no_region),
        (boto.SSLError, tls),
        (ssl.SSLError, tls),
        (boto.ParamValidationError, _refused),
        (boto.InvalidRegionError, _refused),
        (ValueError, _refused),
        (boto.BotoCoreError, unavailable),
        (OSError, unavailable),
    )
    text = " ".join(str(error).split())[:MAX_ERROR_EXCERPT]
    if "header value" in text:  # http.client quotes the value, which may be a credential
        text = "a value is not valid in an HTTP header"
    for kind, make in table:
        if isinstance(error, kind):
            return make(where, text)
    if type(error).__module__.startswith("urllib3"):
        return unavailable(where, text)
    raise error


def explain_lock(error: Exception | None, where: str) -> MatriarchError:
    """Explain why Object Lock is unavailable. `error` is None if the bucket reports that it is disabled."""
    code = str((getattr(error, "response", None) or {}).get("Error", {}).get("Code", ""))
    without = ("ObjectLockConfigurationNotFoundError", "NoSuchObjectLockConfiguration", "NotImplemented")
    bucket = where.removeprefix("s3://").split("/")[0]
    if error is None or code in (*without, "InvalidBucketState", "MethodNotAllowed", "InvalidRequest"):
        return Refused(
            f"objectLock is set, but the bucket {bucket} does not have Object Lock, so nothing is written; "
            "create a bucket with object lock enabled, or remove objectLock.",
            reason=Reason.BUCKET_NOT_LOCKED,
        )
    if code in _DENIED:
        return Refused(
            f"Access to the Object Lock configuration of the bucket {bucket} was denied; grant "
            "s3:GetBucketObjectLockConfiguration.",
            reason=Reason.CREDENTIALS_REFUSED,
        )
    return explain(error, where)


def _explain_response(error: Exception, where: str) -> MatriarchError:
    response = getattr(error, "response", {})
    code = str(response.get("Error", {}).get("Code", ""))
    text = str(response.get("Error", {}).get("Message", ""))[:MAX_ERROR_EXCERPT]
    status = int(response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0))
    if code == "NoSuchBucket":
        return bucket_missing(where)
    if code == "RequestTimeTooSkewed":
        return clock_skewed(where)
    if code in _REFUSED_KEYS:
        return Refused(
            f"{where} rejected the credentials ({code}); check the access key, secret key and region.",
            reason=Reason.CREDENTIALS_REFUSED,
        )
    if code not in _RETRYABLE and status < 500 and (code.startswith("KMS.") or "kms:" in text):
        return Refused(
            f"{where} cannot use its KMS key ({code}: {text}); check that the key is enabled, and grant "
            "kms:GenerateDataKey and kms:Decrypt on it.",
            reason=Reason.CREDENTIALS_REFUSED,
        )
    if code == "InvalidObjectState":
        return Refused(
            f"An object in {where} is in an archival storage class, such as Glacier, and cannot be read. Restore it "
            "there, and exclude the backups from the bucket's lifecycle rule.",
            reason=Reason.STORE_REFUSED,
        )
    if code in _DENIED or status in (401, 403):
        return access_denied(where, getattr(error, "operation_name", ""), f"{code}: {text}", _PERMISSIONS)
    if code in ("QuotaExceeded", "InsufficientStorage", "XMinioStorageFull", "507"):
        return Unavailable(f"The store {where} is full ({code}).", reason=Reason.STORE_FULL)
    if code == "NoSuchUpload":
        return Refused(
            f"{where} removed an upload that was still running. Raise its limit for unfinished uploads (the lifecycle "
            "rule AbortIncompleteMultipartUpload, or stale_uploads_expiry in MinIO), or raise maxRate.",
            reason=Reason.STORE_REFUSED,
        )
    if (code in _RETRYABLE or status >= 500) and not is_not_implemented(error):
        return unavailable(where, f"{code or status}: {text}")
    return Refused(f"{where} rejected the request ({code or status}: {text}).", reason=Reason.STORE_REFUSED)


def _no_credentials(where: str, _: str) -> MatriarchError:
    return Refused(
        f"There are no credentials for {where}. For a command, export AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; "
        "they are not read from .env. For a cluster, set the store's credentials, or give the Pod's ServiceAccount an "
        "IAM role.",
        reason=Reason.CREDENTIALS_MISSING,
    )


def _partial_credentials(where: str, text: str) -> MatriarchError:
    return Refused(f"The credentials for {where} are incomplete ({text}).", reason=Reason.CREDENTIALS_MISSING)


def _no_region(where: str, _: str) -> MatriarchError:
    return Refused(f"The region of {where} is unknown; set AWS_REGION.", reason=Reason.STORE_REFUSED)


def _refused(where: str, text: str) -> MatriarchError:
    return Refused(f"The settings of {where} are invalid: {text}", reason=Reason.STORE_REFUSED)


def code_of(error: BaseException) -> str:
    response = getattr(error, "response", None) or {}
    return str(response.get("Error", {}).get("Code", ""))


def may_have_worked(error: BaseException) -> bool:
    """Return whether the failed request, or an earlier attempt by botocore, may have taken effect."""
    response = getattr(error, "response", None)
    if response is None:
        return True
    about = response.get("ResponseMetadata", {})
    return int(about.get("HTTPStatusCode", 500)) >= 500 or int(about.get("RetryAttempts", 0)) > 0


def required_field(response: Any, name: str) -> Any:
    """Return a required response field. Raises ConnectionError, because a cut-off response just lacks headers."""
    if name not in response:
        raise ConnectionError(f"the response ended before its {name}")
    return response[name]


NAMED = ("NoSuchKey", "NoSuchUpload")


def is_missing(error: BaseException) -> bool:
    return code_of(error) in (*NAMED, "404", "NotFound")


def is_not_implemented(error: BaseException) -> bool:
    return code_of(error) in ("NotImplemented", "501")


def is_precondition_failed(error: BaseException) -> bool:
    return code_of(error) in ("PreconditionFailed", "412")
