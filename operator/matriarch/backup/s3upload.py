"""One big object on its way into an S3 bucket: in parts, of which there are never too many, nor too much in memory.

The three rules of s3.py hold here too.
"""

from __future__ import annotations

import base64
import hashlib
import secrets
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from matriarch.backup.s3errors import is_missing, is_taken, may_have_worked, part_of
from matriarch.backup.store import ObjectExists

if TYPE_CHECKING:
    from matriarch.backup.s3 import S3

PART = 16 << 20  # bytes; the memory ceiling rests on it, see docs/backup.md
MAX_PARTS = 10_000
IN_FLIGHT = 2  # parts on their way while the next one fills
ROOM = 144 << 20  # bytes of them all: bigger parts, of big backups, go one by one
_MARK = "upload"  # of the metadata of an object that was sent in parts: whose it is


def part_size(estimate: int, number: int, least: int | None = None) -> int:
    """Bytes of a part of an object of about `estimate` bytes. The same for all of them when that is right; an estimate
    that was too small must not end at part 10,000, and more than three times as much fits."""
    return max(least or PART, -(-estimate // 7000)) * (
        1 if number <= 7000 else 2 if number <= 8500 else 4 if number <= 9250 else 16
    )


class MultipartUpload:
    """Parts from buffers that nobody writes to any more, IN_FLIGHT at a time; a small object goes as one conditional
    PUT."""

    def __init__(self, store: S3, key: str, estimate: int, part: int | None) -> None:
        self._store, self._key, self._size = store, key, partial(part_size, estimate, least=part)
        self._buffer = bytearray()
        self._id: str | None = None
        self._sent: list[str] = []  # ETags in order
        self._flying: deque[tuple[int, Future[str]]] = deque()  # with their sizes
        self._begun = 0
        self._token = secrets.token_hex(16)  # by which the object is known for this upload's
        self._pool = ThreadPoolExecutor(max_workers=IN_FLIGHT, thread_name_prefix="upload")

    def _target(self) -> dict[str, Any]:
        return {"Bucket": self._store._bucket, "Key": self._store._prefix + self._key}  # noqa: SLF001 - its other half

    def write(self, data: bytes) -> None:
        left = memoryview(data)
        while left:
            size = self._size(self._begun + 1)
            lacks = size - len(self._buffer)
            self._buffer += left[:lacks]
            left = left[lacks:]
            if len(self._buffer) == size:
                self._send()

    def _land(self) -> None:
        self._sent.append(self._flying.popleft()[1].result())

    def _send(self) -> None:
        """The buffer itself and no copy. Returns when there is room for the next one."""
        call = self._store._call  # noqa: SLF001 - its other half
        client = self._store.client
        if self._id is None:
            # A repeated request may leave an upload without parts behind: the sweeper takes those.
            kept = self._store._retention(self._key)  # noqa: SLF001 - its other half
            mark = {_MARK: self._token}
            self._id = str(
                call(
                    lambda: part_of(client.create_multipart_upload(**self._target(), Metadata=mark, **kept), "UploadId")
                )
            )
        while len(self._flying) >= IN_FLIGHT:
            self._land()
        self._begun += 1
        number, upload = self._begun, self._id
        part, self._buffer = self._buffer, bytearray()

        def send() -> str:
            digest = md5(part)  # here and not before: whoever writes has the next part to pack
            answer = call(
                lambda: part_of(
                    client.upload_part(
                        **self._target(),
                        PartNumber=number,
                        UploadId=upload,
                        Body=part,  # type: ignore[arg-type]  # botocore takes a bytearray, its types don't say so
                        ContentMD5=digest,
                    ),
                    "ETag",
                )
            )
            return str(answer)

        self._flying.append((len(part), self._pool.submit(send)))
        following = self._size(number + 1)
        while self._flying and sum(size for size, _ in self._flying) + following > ROOM:
            self._land()

    def finish(self) -> None:
        if self._id is None:
            self._pool.shutdown()
            self._store.put(self._key, bytes(self._buffer), if_absent=True)
            return
        if self._buffer:
            self._send()
        while self._flying:
            self._land()
        self._pool.shutdown()
        self._complete()

    def _complete(self) -> None:
        parts: Any = [{"ETag": tag, "PartNumber": number} for number, tag in enumerate(self._sent, 1)]
        lost = False  # as in `put`

        def once() -> None:
            nonlocal lost
            try:
                self._store.client.complete_multipart_upload(
                    **self._target(), UploadId=str(self._id), MultipartUpload={"Parts": parts}, IfNoneMatch="*"
                )
            except Exception as error:
                lost = lost or may_have_worked(error)
                # After a lost answer: the upload is gone because it became the object.
                if lost and (is_missing(error) or is_taken(error)) and self._is_there():
                    return
                if is_taken(error):
                    raise ObjectExists(self._key) from None
                raise

        self._store._call(once)  # noqa: SLF001 - its other half
        self._id = None  # nothing is left to abort

    def _is_there(self) -> bool:
        """Not only one of this size: it may be another writer's."""
        client = self._store.client
        found = self._store._unless_missing(lambda: client.head_object(**self._target()), self._key)  # noqa: SLF001
        return found is not None and found.get("Metadata", {}).get(_MARK) == self._token

    def abort(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)
        for _, flying in self._flying:
            with suppress(Exception):
                flying.result(timeout=30)
        if self._id is not None:
            with suppress(Exception):  # the store may be what failed: the sweeper takes what stays
                self._store.client.abort_multipart_upload(**self._target(), UploadId=self._id)


def md5(data: bytes | bytearray) -> str:
    return base64.b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()
