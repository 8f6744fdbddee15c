"""The store for Google Cloud Storage, including resumable uploads.

The client library attempts each request once. Retries happen here, so that this module controls how long an outage may
last and SIGTERM ends the wait. When the response to a conditional write is lost, the object is read to learn the
outcome. A broken read resumes on the same generation of the object.

An upload sends one part from an immutable buffer while the next one fills. After any failure it asks the store how many
bytes arrived and resumes there. An unfinished upload is never visible. The object's CRC-32C is sent with the last part
and compared with the one that the store computed.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import datetime
from typing import Any, TypeVar
from urllib.parse import quote

from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.repository.spec import GcsStore
from matriarch.repository.stores.base import MAX_GET_BYTES, Entry, ObjectExists, RangeReader, UnfinishedUpload, is_stray
from matriarch.repository.stores.errors import object_missing, object_replaced, object_too_large, unavailable
from matriarch.repository.stores.gcs_errors import explain
from matriarch.repository.stores.gcs_protocol import (
    BINARY,
    Crc,
    UploadSessionExpired,
    header,
    is_missing,
    is_precondition_failed,
    length,
    may_have_worked,
    require_status,
    status_of,
    stored_crc,
)
from matriarch.repository.stores.remote import PIECE, UPLOAD_MARK, RemoteStore

T = TypeVar("T")

CONNECT_TIMEOUT = 5.0
READ_TIMEOUT = 60.0  # seconds without response data before a request counts as lost
GOOGLE = "https://storage.googleapis.com"
_PAGE_SIZE = 1000  # entries per page of a listing


class Gcs(RemoteStore[GcsStore, Any], RangeReader):
    """Implements `base.Store`."""

    CONNECTIONS = 16  # several objects at once
    SETTLED = (ObjectExists, Corrupt, UploadSessionExpired, Refused)
    CREDENTIAL_FILES = (("GOOGLE_APPLICATION_CREDENTIALS", "~/.config/gcloud/application_default_credentials.json"),)

    @property
    def address(self) -> str:
        return f"gs://{self._spec.bucket}/{self._prefix}".rstrip("/")

    @property
    def _url(self) -> str:
        return (self._spec.endpoint or GOOGLE).rstrip("/")

    def _make_client(self) -> Any:
        from matriarch.repository.stores.gcs_client import make_client

        return make_client(self._spec, self._url, self._connections, self.address)

    def _explain(self, error: Exception) -> MatriarchError:
        return explain(error, self.address)

    @property
    def session(self) -> Any:
        """The client's HTTP session, for what the library has no single request for: ranged reads and upload parts."""
        return self.client._http  # noqa: SLF001 - the session that `make_client` passed in

    @property
    def timeout(self) -> tuple[float, float]:
        return CONNECT_TIMEOUT, READ_TIMEOUT

    def blob(self, key: str) -> Any:
        return self.client.bucket(self._spec.bucket).blob(self._prefix + key)

    def _date_header(self) -> str | None:
        _, date = self._get_json(self._objects, prefix=self._prefix, maxResults="1", fields="kind")
        return date

    @property
    def _objects(self) -> str:
        return f"{self._url}/storage/v1/b/{quote(self._spec.bucket, safe='')}/o"

    def _object(self, key: str) -> str:
        return f"{self._objects}/{quote(self._prefix + key, safe='')}"

    def _get_json(self, url: str, **params: str) -> tuple[dict[str, Any], str | None]:
        """GET a JSON resource and return it with the Date header. An incomplete body is an error."""
        response = self.session.get(url, params={**params, "prettyPrint": "false"}, timeout=self.timeout)
        require_status(response, 200)
        document = response.json()
        if not isinstance(document, dict) or "kind" not in document:
            raise ConnectionError("the response is incomplete")
        return document, response.headers.get("Date")

    def get(self, key: str) -> bytes | None:
        def once() -> bytes:
            with self._opened(key, {}) as response:
                size = length(response)
                data = bytearray()
                for piece in response.iter_content(PIECE):
                    data += piece
                    if max(size, len(data)) > MAX_GET_BYTES:
                        raise object_too_large(self.address, key)
                if len(data) != size:
                    raise ConnectionError(f"the response ended at byte {len(data)} of {size}")
                if (expected_crc := stored_crc(response)) is not None and expected_crc != Crc.of(bytes(data)):
                    raise ConnectionError("the data was corrupted in transit")
                return bytes(data)

        return self._unless_missing(key, once)

    def pieces(self, key: str) -> Iterator[bytes]:
        received = 0
        total = -1
        generation = ""
        crc = Crc()
        expected_crc = None
        failing_since = 0.0
        while total < 0 or received < total:
            try:
                resume = {"generation": generation, "start": str(received)} if total >= 0 else {}
                with self._opened(key, resume) as response:
                    current_generation = header(response, "x-goog-generation")
                    if generation not in ("", current_generation):
                        raise object_replaced(self.address, key)
                    generation = current_generation
                    total = received + length(response)
                    expected_crc = expected_crc or stored_crc(response)
                    for piece in response.iter_content(PIECE):
                        received += len(piece)
                        crc.update(piece)
                        failing_since = 0.0
                        yield piece
                if received < total:
                    raise ConnectionError(f"the response ended at byte {received} of {total}")
            except MatriarchError:
                raise
            except Exception as error:  # noqa: BLE001 - `_wait_to_resume` raises all but an outage
                if self._is_gone(error, key):
                    raise object_missing(self.address, key) from None
                if is_precondition_failed(error):
                    raise object_replaced(self.address, key) from None
                failing_since = failing_since or time.monotonic()
                self._wait_to_resume(error, failing_since)
        if expected_crc is not None and expected_crc != crc.value():
            raise unavailable(self.address, f"{key} was corrupted in transit")

    def read_first_byte(self, key: str) -> None:
        def once() -> bool:
            options = {"params": {"alt": "media"}, "headers": {"Range": "bytes=0-0"}}
            with self.session.get(self._object(key), **options, timeout=self.timeout, stream=True) as response:
                require_status(response, 200, 206)
            return True

        if self._unless_missing(key, once) is None:
            raise object_missing(self.address, key)

    @contextmanager
    def _opened(self, key: str, resume: dict[str, str]) -> Iterator[Any]:
        """Open a download. `resume` can give the `start` offset and the required `generation`."""
        headers = {"Accept-Encoding": "identity"}
        params = {"alt": "media"}
        if resume:
            headers["Range"] = f"bytes={resume['start']}-"
            params["ifGenerationMatch"] = resume["generation"]
        with self.session.get(
            self._object(key), params=params, headers=headers, timeout=self.timeout, stream=True
        ) as response:
            from_start = resume.get("start", "0") == "0"
            accepted = (200, 206) if from_start else (206,)
            require_status(response, *accepted)
            yield response

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        lost = False  # whether an earlier attempt may have succeeded, so that an existing object may be ours

        def once() -> None:
            nonlocal lost
            try:
                self.blob(key).upload_from_string(
                    data,
                    content_type=BINARY,
                    if_generation_match=0 if if_absent else None,
                    checksum="crc32c",
                    timeout=self.timeout,
                    retry=None,
                )
            except Exception as error:
                # A server that rejects early may disconnect before its error is read, so check for the object.
                no_answer = status_of(error) is None
                lost = lost or may_have_worked(error)  # record this before the check, which may also fail
                key_exists = if_absent and (is_precondition_failed(error) or (no_answer and self.size(key) is not None))
                if not key_exists:
                    raise
                if not (lost and self.get(key) == data):
                    raise ObjectExists(key) from None

        self.call(once)

    def upload(self, key: str, *, estimate: int, part: int | None = None) -> ResumableUpload:
        """Start an upload. `estimate` is ignored, because the number of parts is unlimited."""
        return ResumableUpload(self, key, part)

    def size(self, key: str) -> int | None:
        metadata = self.described(key)
        return None if metadata is None else int(metadata["size"])

    def described(self, key: str) -> dict[str, Any] | None:
        """Return an object's size and metadata, or None if it does not exist."""

        def once() -> dict[str, Any]:
            metadata, _ = self._get_json(self._object(key), fields="kind,size,metadata")
            if "size" not in metadata:
                raise ConnectionError("the response has no size")
            return metadata

        return self._unless_missing(key, once)

    def list(self, folder: str, *, after: str = "") -> Iterator[Entry]:
        prefix = f"{self._prefix}{folder}/" if folder else self._prefix
        query = {
            "prefix": prefix,
            "maxResults": str(_PAGE_SIZE),
            "fields": "kind,items(name,size,timeCreated),nextPageToken",
        }
        if after:
            query["startOffset"] = self._prefix + after  # inclusive
        while True:
            page, _ = self.call(lambda: self._get_json(self._objects, **query))
            for item in page.get("items", ()):
                # Objects are immutable and an overwrite creates a new generation, so this is the write time.
                written = datetime.fromisoformat(item["timeCreated"])
                if (key := item["name"].removeprefix(self._prefix)) != after and not is_stray(key):
                    yield Entry(key, int(item["size"]), written)
            if not page.get("nextPageToken"):
                return
            query["pageToken"] = page["nextPageToken"]

    def delete(self, key: str) -> None:
        self._unless_missing(key, lambda: self.blob(key).delete(timeout=self.timeout, retry=None))

    def unfinished(self) -> Iterator[UnfinishedUpload]:
        """Yield nothing. Unfinished uploads cannot be listed, are invisible and free, and expire after a week."""
        yield from ()

    def discard(self, upload: UnfinishedUpload) -> None:
        """Do nothing, because `unfinished` never yields an upload."""

    def _unless_missing(self, key: str, once: Callable[[], T]) -> T | None:
        def quiet() -> T | None:
            try:
                return once()
            except Exception as error:
                if self._is_gone(error, key):
                    return None
                if is_missing(error):
                    raise ConnectionError(f"{key} is listed but was not found") from error
                raise

        return self.call(quiet)

    def _is_gone(self, error: BaseException, key: str) -> bool:
        """Return whether the object is missing, confirming a 404 with a listing.

        A proxy can also return 404, and a caller that takes that for a loss deletes the remaining data.
        """
        if not is_missing(error):
            return False
        name = self._prefix + key
        page, _ = self.call(
            lambda: self._get_json(self._objects, prefix=name, maxResults="1", fields="kind,items(name)")
        )
        return all(item["name"] != name for item in page.get("items", ()))


PART = 16 << 20  # bytes, a multiple of 256 KiB; two parts are in memory at once


class ResumableUpload:
    """Implements `base.Upload`. A small object is sent as one conditional request."""

    def __init__(self, store: Gcs, key: str, part: int | None = None) -> None:
        self._store = store
        self._key = key
        self._part = part or PART
        self._buffer = bytearray()
        self._session: str | None = None
        self._sent_bytes = 0  # bytes submitted as parts
        self._key_exists = False  # the key already exists; `finish` raises the error
        self._crc = Crc()
        self._token = secrets.token_hex(16)  # identifies the finished object as this upload's
        self._pool = ThreadPoolExecutor(max_workers=1, thread_name_prefix="upload")
        self._in_flight: Future[None] | None = None

    def write(self, data: bytes) -> None:
        if self._key_exists:
            return
        self._buffer += data
        while len(self._buffer) > self._part:  # the last part is never empty
            part = bytes(memoryview(self._buffer)[: self._part])
            del self._buffer[: self._part]
            try:
                if self._session is None:
                    self._session = self._begin()
                self._await_part()
            except ObjectExists:
                self._session = None
                self._key_exists = True
                self._buffer.clear()
                return
            self._crc.update(part)
            self._in_flight = self._pool.submit(self._transmit, self._session, self._sent_bytes, part)
            self._sent_bytes += len(part)

    def _begin(self) -> str:
        """Start an upload session and return its URL. A retry may leave an unused session, which is harmless."""

        def once() -> str:
            blob = self._store.blob(self._key)
            blob.metadata = {UPLOAD_MARK: self._token}
            try:
                session_url = blob.create_resumable_upload_session(
                    content_type=BINARY, checksum=None, if_generation_match=0, timeout=self._store.timeout, retry=None
                )
            except Exception as error:
                if is_precondition_failed(error):
                    raise ObjectExists(self._key) from None
                raise
            return str(session_url)

        return self._store.call(once)

    def _await_part(self) -> None:
        if self._in_flight is not None:
            in_flight = self._in_flight
            self._in_flight = None
            in_flight.result()

    def finish(self) -> None:
        if self._key_exists:
            self._pool.shutdown()
            raise ObjectExists(self._key)
        if self._session is None:
            self._pool.shutdown()
            self._store.put(self._key, bytes(self._buffer), if_absent=True)
            return
        last = bytes(self._buffer)
        self._buffer = bytearray()
        self._crc.update(last)
        try:
            self._await_part()
            self._pool.shutdown()
            self._transmit(self._session, self._sent_bytes, last, total=self._sent_bytes + len(last))
        except ObjectExists:
            self._session = None  # the conflict ended the session
            raise
        self._session = None  # nothing is left to abort

    def _transmit(self, session: str, start: int, part: bytes, *, total: int | None = None) -> None:
        """Send a part until the store has all of it. `total` is set for the last part, which completes the object."""
        at = start
        must_query_status = False
        lost = False
        end = start + len(part)

        def once() -> None:
            nonlocal at, must_query_status, lost
            while True:
                is_status_query = must_query_status
                must_query_status = True
                try:
                    body = b"" if is_status_query else part[at - start :]
                    is_complete, at = self._send(session, None if is_status_query else at, body, total)
                except (ObjectExists, UploadSessionExpired):
                    raise
                except Exception as error:
                    # After a lost response, a missing session or an existing key may mean that this upload finished.
                    session_ended = is_missing(error) or is_precondition_failed(error)
                    if session_ended and lost and total is not None and self._is_stored():
                        return
                    if is_precondition_failed(error):
                        raise ObjectExists(self._key) from None
                    if session_ended and not is_status_query:
                        # The 404 may come from a proxy, so query the upload's status.
                        raise ConnectionError("the store did not find the upload") from error
                    if session_ended:
                        raise UploadSessionExpired("the upload session no longer exists") from error
                    lost = lost or may_have_worked(error)
                    raise
                must_query_status = False
                if is_complete or (total is None and at == end):
                    return
                if at < start:  # a 308 response with cut-off headers also looks like this
                    must_query_status = True
                    raise ConnectionError(f"the store reports {at} bytes but had acknowledged {start}")
                if at > end:
                    raise UploadSessionExpired(f"the store reports {at} bytes but only {end} were sent")

        try:
            self._store.call(once)
        except UploadSessionExpired as error:
            raise unavailable(self._store.address, f"the upload of {self._key} cannot continue: {error}") from error

    def _send(self, session: str, offset: int | None, body: bytes, total: int | None) -> tuple[bool, int]:
        """Send one request. Return whether the object is complete and how many bytes the store has.

        If `offset` is None, only query the status.
        """
        headers = {"Content-Type": BINARY}
        if offset is None:
            headers["Content-Range"] = "bytes */*"
        elif not body:  # the store has every byte but does not know the total
            headers["Content-Range"] = f"bytes */{total}"
        else:
            headers["Content-Range"] = f"bytes {offset}-{offset + len(body) - 1}/{'*' if total is None else total}"
        if total is not None and offset is not None:
            headers["X-Goog-Hash"] = f"crc32c={self._crc.value()}"
        response = self._store.session.put(
            session, data=body, headers=headers, timeout=self._store.timeout, allow_redirects=False
        )
        if response.status_code == 308:
            stored_range = str(response.headers.get("Range") or "")  # absent if the store has no bytes
            stored_bytes = int(stored_range.rpartition("-")[2]) + 1 if stored_range else 0
            if offset is not None and stored_bytes <= offset:
                raise ConnectionError(f"the store accepted no data after byte {offset}")
            return False, stored_bytes
        require_status(response, 200, 201)
        self._compare(response.json(), total)
        return True, total or 0

    def _compare(self, metadata: Any, total: int | None) -> None:
        """Check the size and CRC-32C that the store reports against what was sent."""
        if "size" not in metadata or "crc32c" not in metadata:
            raise ConnectionError("the response ended before the size and checksum")
        if total is None:
            raise UploadSessionExpired("the store completed the object before its last part")
        if int(metadata["size"]) != total or metadata["crc32c"] != self._crc.value():
            generation = int(metadata.get("generation") or 0)
            with suppress(Exception):  # no manifest refers to it, so `catalog.sweep` removes it otherwise
                self._store.blob(self._key).delete(
                    if_generation_match=generation, timeout=self._store.timeout, retry=None
                )
            raise UploadSessionExpired("the data was corrupted in transit")

    def _is_stored(self) -> bool:
        """Return whether this upload's object exists. Size is not enough, because another writer's could match."""
        metadata = self._store.described(self._key)
        return metadata is not None and (metadata.get("metadata") or {}).get(UPLOAD_MARK) == self._token

    def abort(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)
        if self._in_flight is not None:
            with suppress(Exception):
                self._in_flight.result(timeout=30)
        if self._session is not None:
            session = self._session
            self._session = None
            with suppress(Exception):  # the store may be down, and the session expires after a week anyway
                self._store.session.delete(session, timeout=self._store.timeout, allow_redirects=False)
