"""The store for Azure Blob Storage, with block blobs.

The client library attempts each request once. Retries happen here, so that this module controls how long an outage may
last and SIGTERM ends the wait. Every request that carries data has an MD5, in both directions.

A conditional write tags its blob with a random token. If the key exists, the token shows whether an earlier attempt
created the blob and lost its response.

Azure computes an MD5 only for a small range, so a read cannot be one stream. It requests several ranges at once, which
require the ETag of the first one.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from email.utils import parsedate_to_datetime
from functools import partial
from typing import Any, TypeVar

from azure.core import MatchConditions
from azure.storage.blob import BlobBlock, BlobClient, BlobProperties, ContainerClient

from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.repository.spec import AzureStore
from matriarch.repository.stores.azure_client import MAX_RANGE, download_range, make_client, require_azure_response
from matriarch.repository.stores.azure_errors import RequestFailed, attempt, explain
from matriarch.repository.stores.base import MAX_GET_BYTES, Entry, ObjectExists, RangeReader, UnfinishedUpload, is_stray
from matriarch.repository.stores.errors import object_missing, object_replaced, object_too_large, unavailable
from matriarch.repository.stores.read_ahead import read_ahead
from matriarch.repository.stores.remote import PIECE, UPLOAD_MARK, RemoteStore

T = TypeVar("T")

PART = 4 << 20  # bytes per block; small, because the library needs much of a Job's memory
RANGE = 2 << 20  # bytes per request of a streamed read; each parallel reader holds at least one
_PLANNED_BLOCKS = 12_500  # Azure allows 50,000, so an object can be four times its estimate
_PAGE_SIZE = 1000  # entries per page of a listing
_CONFLICTS = ("BlobAlreadyExists", "ConditionNotMet")


class AzureBlob(RemoteStore[AzureStore, ContainerClient], RangeReader):
    """Implements `base.Store`."""

    CONNECTIONS = 16
    SETTLED = (MatriarchError,)

    def _key_prefix(self, prefix: str) -> str:
        key_prefix = super()._key_prefix(prefix)
        # The URL parser or the service rewrites these in a blob's name, but not in the prefix of a listing.
        if re.search(r"\./|//|[\\\x00-\x1f]", key_prefix):
            raise Refused(
                f"Azure cannot use the prefix {prefix!r}. Remove backslashes, control characters, double slashes "
                "and dots before a slash.",
                reason=Reason.BAD_SPEC,
            )
        return key_prefix

    @property
    def address(self) -> str:
        return f"azure://{self._spec.account}/{self._spec.container}/{self._prefix}".rstrip("/")

    def _make_client(self) -> ContainerClient:
        return make_client(self._spec, self._connections, self.address)

    def _explain(self, error: Exception) -> MatriarchError:
        return explain(error, self.address)

    def blob(self, key: str) -> BlobClient:
        return self.client.get_blob_client(self._prefix + key)

    def _date_header(self) -> str:
        dates: list[str] = []

        def record(response: Any) -> None:
            require_azure_response(response)
            dates.append(response.http_response.headers.get("Date", ""))

        next(self.client.list_blobs(self._prefix, results_per_page=1, raw_response_hook=record).by_page())
        parsedate_to_datetime(dates[-1])  # A missing or cut-off header fails here, where it is retried.
        return dates[-1]

    def get(self, key: str) -> bytes | None:
        try:
            return b"".join(self._ranges(key, MAX_RANGE, MAX_RANGE, limit=MAX_GET_BYTES))
        except Corrupt as error:
            if error.reason == Reason.OBJECT_MISSING:
                return None
            raise

    def pieces(self, key: str) -> Iterator[bytes]:
        for data in self._ranges(key, PIECE, RANGE):  # Some readers need only the first piece.
            for start in range(0, len(data), PIECE):
                yield data[start : start + PIECE]

    def read_first_byte(self, key: str) -> None:
        next(self._ranges(key, 1, RANGE))

    def _ranges(self, key: str, first: int, step: int, *, limit: int | None = None) -> Iterator[bytes]:
        """Yield a blob's `first` bytes, and then the rest in ranges of `step` bytes."""
        size = 0
        etag = ""

        def fetch_first() -> bytes:
            nonlocal size, etag
            data, size, etag = download_range(self.blob(key), 0, first)
            if limit is not None and size > limit:
                raise object_too_large(self.address, key)
            return data

        def fetch(offset: int) -> bytes:
            return download_range(self.blob(key), offset, step, etag)[0]

        def retry(once: Callable[[], bytes]) -> bytes:
            result = self.request(once, expected=("BlobNotFound", "ConditionNotMet", "InvalidRange"))
            if not isinstance(result, RequestFailed):
                return result
            if result.code == "BlobNotFound":
                raise object_missing(self.address, key)
            if result.code == "InvalidRange" and not size:  # An empty blob has no first byte.
                return b""
            raise object_replaced(self.address, key)

        yield retry(fetch_first)
        yield from read_ahead(range(first, size, step), fetch, retry)

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        def send(**options: Any) -> object:
            return self.blob(key).upload_blob(data, validate_content=True, overwrite=True, **options)

        if if_absent:
            self.create(key, send)
        else:
            self.call(send)

    def create(self, key: str, send: Callable[..., object]) -> None:
        """Create a blob by calling `send` with the library's options for a conditional write. Raises ObjectExists."""
        token = secrets.token_hex(16)
        once = partial(send, metadata={UPLOAD_MARK: token}, match_condition=MatchConditions.IfMissing)
        # A commit discards all other uncommitted blocks of the key, so InvalidBlockList can also mean a conflict.
        result = self.request(once, expected=(*_CONFLICTS, "InvalidBlockList"))
        if not isinstance(result, RequestFailed):
            return
        properties = self._properties(key)
        if properties is None and result.code not in _CONFLICTS:
            raise unavailable(self.address, f"the uploaded blocks of {key} were discarded")
        if properties is None or properties.metadata.get(UPLOAD_MARK) != token:
            raise ObjectExists(key)

    def upload(self, key: str, *, estimate: int, part: int | None = None) -> BlockUpload:
        return BlockUpload(self, key, max(min(part or PART, PART), estimate // _PLANNED_BLOCKS))

    def size(self, key: str) -> int | None:
        properties = self._properties(key)
        return None if properties is None else int(properties.size)

    def _properties(self, key: str) -> BlobProperties | None:
        return self._unless_missing(lambda: self.blob(key).get_blob_properties())

    def list(self, folder: str, *, after: str = "") -> Iterator[Entry]:
        prefix = f"{self._prefix}{folder}/" if folder else self._prefix
        start = self._prefix + after if self._prefix + after > prefix else None  # inclusive

        def page(marker: str | None) -> tuple[tuple[BlobProperties, ...], str | None]:
            blobs = self.client.list_blobs(prefix, ["metadata"], results_per_page=_PAGE_SIZE, start_from=start)
            pages: Any = blobs.by_page(marker)
            return tuple(next(pages)), pages.continuation_token

        marker = None
        while True:
            blobs, marker = self.call(partial(page, marker))
            for blob in blobs:
                key = blob.name.removeprefix(self._prefix)
                # BlobFuse and accounts with a hierarchical namespace list each folder as an empty blob.
                is_folder = "hdi_isfolder" in (blob.metadata or {})
                if key > after and not is_folder and not is_stray(key):
                    yield Entry(key, blob.size, blob.last_modified)
            if not marker:
                return

    def delete(self, key: str) -> None:
        self._unless_missing(lambda: self.blob(key).delete_blob())

    def unfinished(self) -> Iterator[UnfinishedUpload]:
        """Yield nothing. Uncommitted blocks are invisible, and Azure removes them after a week.

        Only deleting the key would remove them earlier, and another writer may have committed it in the meantime.
        """
        yield from ()

    def discard(self, upload: UnfinishedUpload) -> None:
        """Do nothing, because `unfinished` never yields an upload."""

    def _unless_missing(self, once: Callable[[], T]) -> T | None:
        """Return None for Azure's own BlobNotFound. Any other 404 may come from a proxy, and is retried."""
        result = self.request(once, expected=("BlobNotFound",))
        return None if isinstance(result, RequestFailed) else result

    def request(self, once: Callable[[], T], *, expected: tuple[str, ...]) -> T | RequestFailed:
        """Like `call`, but return a failure whose error code is `expected`."""

        def tolerant() -> T | RequestFailed:
            try:
                return attempt(once)
            except RequestFailed as failure:
                if failure.code in expected:
                    return failure
                raise

        return self.call(tolerant)

    def call(self, once: Callable[[], T], *, outage: float | None = None) -> T:
        return super().call(partial(attempt, once), outage=outage)


class BlockUpload:
    """Implements `base.Upload`. One block is sent while the next one fills. A small object is sent as one request."""

    def __init__(self, store: AzureBlob, key: str, part: int) -> None:
        self._store = store
        self._key = key
        self._part = part
        self._buffer = bytearray()
        self._id = secrets.token_hex(16)  # keeps the blocks of two writers of one key apart
        self._blocks: list[str] = []
        self._pool = ThreadPoolExecutor(max_workers=1, thread_name_prefix="upload")
        self._sending: Future[object] | None = None

    def write(self, data: bytes) -> None:
        self._buffer += data
        while len(self._buffer) > self._part:  # the last block is never empty
            self._send_block()

    def _send_block(self) -> None:
        self._wait()
        data = bytes(memoryview(self._buffer)[: self._part])
        del self._buffer[: self._part]
        block = f"{self._id}{len(self._blocks):08}"  # all IDs of a blob must have the same length
        self._blocks.append(block)
        self._sending = self._pool.submit(
            self._store.call, lambda: self._store.blob(self._key).stage_block(block, data, validate_content=True)
        )

    def _wait(self) -> None:
        """Wait for the block in flight. A failure is kept, so that the upload can never be committed with a gap."""
        if self._sending is not None:
            self._sending.result()

    def finish(self) -> None:
        if not self._blocks:
            self._store.put(self._key, bytes(self._buffer), if_absent=True)
            return
        self._send_block()
        self._wait()
        self._pool.shutdown()
        blocks = [BlobBlock(block) for block in self._blocks]
        self._store.create(
            self._key, lambda **options: self._store.blob(self._key).commit_block_list(blocks, **options)
        )

    def abort(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)
        if self._sending is not None:
            with suppress(Exception):
                self._sending.result(timeout=30)
