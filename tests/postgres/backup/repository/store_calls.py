"""Every call of the store interface, for tests that inject faults."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from matriarch.repository.stores.base import ObjectExists
from matriarch.repository.stores.s3 import S3

SMALL = b"small " * 100
BIG = bytes(range(256)) * (11 << 12)  # 11 MiB: three parts of the size that the tests set


def put(store: S3) -> str:
    try:
        store.put("there", b"new", if_absent=True)
    except ObjectExists:
        return "exists"
    return "replaced"


def upload(key: str, data: bytes) -> Callable[[S3], str]:
    def work(store: S3) -> str:
        uploading = store.upload(key, estimate=0)
        try:
            uploading.write(data)
            uploading.finish()
        except ObjectExists:
            return "exists"
        finally:
            uploading.abort()
        return "done"

    return work


def read(store: S3) -> bytes:
    with store.read("big") as pieces:
        return b"".join(pieces)


def abort_upload(store: S3) -> None:
    uploading = store.upload("new", estimate=0)
    uploading.write(BIG)
    uploading.abort()


CALLS: dict[str, Callable[[S3], Any]] = {
    "check": lambda s: s.check(),
    "get": lambda s: s.get("there"),
    "get nothing": lambda s: s.get("nowhere"),
    "put": lambda s: s.put("there", b"new"),
    "put if absent": lambda s: s.put("new", SMALL, if_absent=True),
    "put if absent, taken": put,
    "upload": upload("new", SMALL),
    "upload, taken": upload("there", SMALL[::-1]),
    "upload in parts": upload("new", BIG),
    "upload in parts, taken": upload("there", BIG),
    "read": read,
    "size": lambda s: s.size("there"),
    "size of nothing": lambda s: s.size("nowhere"),
    "list": lambda s: [(e.key, e.size) for e in s.list("")],
    "delete": lambda s: s.delete("there"),
    "delete nothing": lambda s: s.delete("nowhere"),
    "unfinished": lambda s: [u.key for u in s.unfinished()],
}


DENIED_OPERATIONS = {
    "check": "listing",
    "get": "reading",
    "put if absent": "writing",
    "upload in parts": "writing",
    "read": "reading",
    "list": "listing",
    "delete": "deleting",
}
"""How a denial by GCS or Azure names some of these calls."""


def completes_upload(request):
    return request.method == "POST" and "uploadId" in request.target


def creates_object(request):
    """Return whether this is the request that creates the object."""
    return completes_upload(request) or (request.method == "PUT" and "partNumber" not in request.target)
