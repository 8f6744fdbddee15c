"""The failures that all kinds of store report in the same words. `where` is the store's address."""

from __future__ import annotations

from collections.abc import Mapping

from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason


def unavailable(where: str, text: str) -> Unavailable:
    return Unavailable(f"The store {where} is unavailable ({text}).", reason=Reason.STORE_UNAVAILABLE)


def bucket_missing(where: str) -> Refused:
    bucket = where.split("://", maxsplit=1)[-1].partition("/")[0]
    return Refused(
        f"The bucket {bucket} does not exist; create it or specify another one.", reason=Reason.BUCKET_MISSING
    )


def access_denied(where: str, operation: str, cause: str, permissions: Mapping[str, str]) -> Refused:
    """Name the operation, and only the permission that it needs, which `permissions` has by operation.

    Advice to grant more would remove a bucket's protection against deletion.
    """
    permission = permissions.get(operation, "that operation")
    return Refused(
        f"Access to {where} was denied for {operation} ({cause}); grant {permission}.",
        reason=Reason.CREDENTIALS_REFUSED,
    )


def operation_of(method: str, *, is_listing: bool) -> str:
    """Name an HTTP request's operation, for a client library that does not."""
    if method in ("GET", "HEAD"):
        return "listing" if is_listing else "reading"
    return "deleting" if method == "DELETE" else "writing"


def clock_skewed(where: str) -> Refused:
    message = f"The clock of this machine differs too much from that of {where}; synchronize the clock."
    return Refused(message, reason=Reason.CLOCK_SKEWED)


def no_conditional_writes(where: str) -> Refused:
    return Refused(
        f"{where} does not support conditional writes (If-None-Match), so two copies of a cluster that share this "
        "folder could overwrite each other's WAL. Set spec.backup.walArchive.conditionalWrites: optional to accept "
        "that risk, or set walArchive.store to another store.",
        reason=Reason.STORE_OVERWRITES,
    )


def tls_failed(where: str, text: str, ca_variable: str = "REQUESTS_CA_BUNDLE") -> MatriarchError:
    if "CERTIFICATE" not in text.upper():  # the connection broke during the handshake
        return unavailable(where, text)
    message = f"The certificate of {where} is not trusted ({text}); provide its CA ({ca_variable} or ca.crt)."
    return Refused(message, reason=Reason.STORE_REFUSED)


def object_missing(where: str, key: str) -> Corrupt:
    return Corrupt(f"The object {where}/{key} is missing.", reason=Reason.OBJECT_MISSING)


def object_replaced(where: str, key: str) -> Corrupt:
    return Corrupt(f"The object {where}/{key} was replaced while it was being read.", reason=Reason.OBJECT_CORRUPT)


def object_too_large(where: str, key: str) -> Corrupt:
    return Corrupt(f"{where}/{key} is too large for a metadata object.", reason=Reason.OBJECT_CORRUPT)
