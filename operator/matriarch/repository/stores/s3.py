"""The store for AWS S3 and S3-compatible servers, including multipart uploads.

Three rules make retries safe. A request is repeated only from an immutable buffer whose Content-MD5 was computed before
the first attempt. When the response to a conditional request is lost, the object is read to learn the outcome. The
outcome of CompleteMultipartUpload is whatever HEAD then reports.
"""

from __future__ import annotations

import base64
import hashlib
import os
import secrets
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.repository.spec import S3Store
from matriarch.repository.stores import s3_retries
from matriarch.repository.stores.base import (
    MAX_GET_BYTES,
    BatchDeleter,
    Entry,
    MayOverwrite,
    ObjectExists,
    RangeReader,
    UnfinishedUpload,
    is_stray,
)
from matriarch.repository.stores.credentials import read_secret
from matriarch.repository.stores.errors import no_conditional_writes, object_missing, object_replaced, object_too_large
from matriarch.repository.stores.remote import PIECE, UPLOAD_MARK, RemoteStore
from matriarch.repository.stores.s3_errors import (
    NAMED,
    code_of,
    explain,
    explain_lock,
    is_missing,
    is_not_implemented,
    is_precondition_failed,
    may_have_worked,
    required_field,
)

if TYPE_CHECKING:
    from types_boto3_s3.client import S3Client

T = TypeVar("T")

LOCKED = frozenset(("owner.json", "logical", "physical", "manifests", "keys", "tombstones", "wal", "open", "pages"))
"""Top-level names whose objects are written once and get Object Lock. Markers must stay writable."""
IN_FLIGHT = 2  # parts being sent while the next one fills
READ_TIMEOUT = 60.0  # seconds without response data before a request counts as lost


class S3(RemoteStore[S3Store, "S3Client"], BatchDeleter, MayOverwrite, RangeReader):
    """Implements `base.Store`."""

    CONNECTIONS = 9 * IN_FLIGHT  # enough for eight concurrent uploads, plus some spare
    SETTLED = (ObjectExists, Corrupt)
    CREDENTIAL_FILES = (("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"), ("AWS_CONFIG_FILE", "~/.aws/config"))
    _has_delete_objects = True
    _conditions: Literal["unproven", "enforced", "rejected"] = "unproven"  # how the server treats If-None-Match

    @property
    def address(self) -> str:
        return f"s3://{self._spec.bucket}/{self._prefix}".rstrip("/")

    def _make_client(self) -> S3Client:
        return _client(self._spec, self._connections)

    def _explain(self, error: Exception) -> MatriarchError:
        explained = explain(error, self.address)
        if explained is not error and getattr(explained, "reason", "") == Reason.CREDENTIALS_REFUSED:
            explained.args = (f"{explained} {_describe_identity(self._spec)}",)
        return explained

    def _date_header(self) -> str | None:
        # List instead of HeadBucket, because a HEAD response has no body to explain an error.
        answer = self.client.list_objects_v2(Bucket=self._spec.bucket, Prefix=self._prefix, MaxKeys=1)
        return answer["ResponseMetadata"]["HTTPHeaders"].get("date")

    def locate(self, key: str) -> dict[str, Any]:
        return {"Bucket": self._spec.bucket, "Key": self._prefix + key}

    def check(self) -> None:
        super().check()
        if self._spec.lock is not None:
            self.call(self._require_lock, outage=15.0)

    def _require_lock(self) -> None:
        """Fail if the bucket has no Object Lock, before anything is written unprotected."""
        try:
            found = self.client.get_object_lock_configuration(Bucket=self._spec.bucket)["ObjectLockConfiguration"]
        except Exception as error:
            raise explain_lock(error, self.address) from error
        if found.get("ObjectLockEnabled") != "Enabled":
            raise explain_lock(None, self.address)

    def protection(self, key: str) -> dict[str, Any]:
        """Return the Object Lock and server-side encryption arguments of a request that creates the object."""
        arguments: dict[str, Any] = {}
        if (lock := self._spec.lock) is not None and key.partition("/")[0] in LOCKED and not key.endswith("/idle.json"):
            until = datetime.now(UTC) + timedelta(days=lock.days)
            arguments |= {"ObjectLockMode": lock.mode, "ObjectLockRetainUntilDate": until}
        if (encryption := self._spec.encryption) is not None:
            arguments["ServerSideEncryption"] = encryption.algorithm
            if encryption.kms_key_id:
                arguments["SSEKMSKeyId"] = encryption.kms_key_id
        return arguments

    def get(self, key: str) -> bytes | None:
        def once() -> bytes:
            answer = self.client.get_object(**self.locate(key))
            with answer["Body"] as body:
                data = body.read(MAX_GET_BYTES + 1)
            if len(data) > MAX_GET_BYTES:
                raise object_too_large(self.address, key)
            # A size-limited read does not report a connection that ended early.
            if len(data) < (size := required_field(answer, "ContentLength")):
                raise ConnectionError(f"the response ended at byte {len(data)} of {size}")
            return data

        return self.unless_missing(once, key)

    def pieces(self, key: str, **arguments: Any) -> Iterator[bytes]:
        """Yield the object's bytes. `arguments` holds GetObject arguments that select a version or a range."""
        received = 0
        etag = ""
        total = -1
        failing_since = 0.0
        while total < 0 or received < total:
            try:
                more: dict[str, Any] = {"Range": f"bytes={received}-", "IfMatch": etag} if received else {}
                answer = self.client.get_object(**self.locate(key), **(arguments | more))
                etag = required_field(answer, "ETag")
                total = received + required_field(answer, "ContentLength")
                with answer["Body"] as body:
                    while piece := body.read(PIECE):
                        received += len(piece)
                        failing_since = 0.0
                        yield piece
                if received < total:
                    raise ConnectionError(f"the response ended at byte {received} of {total}")
                return
            except Exception as error:  # noqa: BLE001 - `_wait_to_resume` raises all but an outage
                if self._is_gone(error, key):
                    raise object_missing(self.address, key) from None
                if is_precondition_failed(error):
                    raise object_replaced(self.address, key) from None
                failing_since = failing_since or time.monotonic()
                self._wait_to_resume(error, failing_since)

    def read_first_byte(self, key: str) -> None:
        for _ in self.pieces(key, Range="bytes=0-0"):
            pass

    def refuses_overwrite(self, key: str, data: bytes) -> bool:
        request = {**self.locate(key), **self.protection(key), "Body": data, "ContentMD5": md5(data)}

        def once() -> None:
            try:
                self.client.put_object(**request, IfNoneMatch="*")
            except Exception as error:
                if is_precondition_failed(error):
                    self._conditions = "enforced"
                elif is_not_implemented(error):
                    self._conditions = "rejected"
                else:
                    raise
            else:
                self._conditions = "unproven"

        self.call(once)
        return self._conditions == "enforced"

    def require_absent(self, key: str) -> None:
        """Raise ObjectExists if the key is taken, unless the server is known to check that itself."""
        if self._conditions != "enforced" and self._lists(key):
            raise ObjectExists(key)

    def _send_conditionally(self, key: str, request: Callable[..., object]) -> None:
        """Send a request that creates an object, with If-None-Match unless the server rejects that header."""
        if self._conditions != "rejected":
            try:
                request(IfNoneMatch="*")
                return
            except Exception as error:
                if not is_not_implemented(error):
                    raise
                if self._conditions == "enforced":  # The caller relied on the condition, and did not check the key.
                    raise no_conditional_writes(self.address) from error
            self._conditions = "rejected"
            self.require_absent(key)
        request()

    def create(self, key: str, request: Callable[..., object], is_ours: Callable[[], bool]) -> None:
        """Send a request that creates an object, with retries. Raises ObjectExists if another writer has the key.

        `is_ours` returns whether the stored object came from this request.
        """
        lost = False  # whether an earlier attempt may have succeeded, so that an existing object may be ours

        def before_retry() -> None:
            nonlocal lost
            lost = True
            self.require_absent(key)

        def once() -> None:
            nonlocal lost
            self.require_absent(key)
            try:
                with s3_retries.checked_by(before_retry):
                    self._send_conditionally(key, request)
            except (ObjectExists, MatriarchError):
                raise
            except Exception as error:
                lost = lost or may_have_worked(error)  # record this before the checks, which may also fail
                # A server that rejects early may disconnect before its error is read, so check for the object.
                no_answer = getattr(error, "response", None) is None
                if is_precondition_failed(error) or (no_answer and self.size(key) is not None):
                    raise ObjectExists(key) from None
                # After a lost response, a multipart upload may be missing because it was completed.
                if not (lost and is_missing(error) and is_ours()):
                    raise

        try:
            self.call(once)
        except ObjectExists:
            if not (lost and is_ours()):
                raise

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        def request(**condition: Any) -> None:
            self.client.put_object(**arguments, **condition)

        arguments = {**self.locate(key), **self.protection(key), "Body": data, "ContentMD5": md5(data)}
        if if_absent:
            self.create(key, request, is_ours=lambda: self.get(key) == data)
        else:
            self.call(request)

    def upload(self, key: str, *, estimate: int, part: int | None = None) -> MultipartUpload:
        return MultipartUpload(self, key, estimate, part)

    def size(self, key: str) -> int | None:
        return self.unless_missing(
            lambda: required_field(self.client.head_object(**self.locate(key)), "ContentLength"),
            key,
        )

    def _pages(self, operation: str, prefix: str, *markers: str, **start: Any) -> Iterator[Any]:
        """Yield the pages of a listing. Each request after the first takes its `markers` from the page before."""

        def once() -> Any:
            page = getattr(self.client, operation)(Bucket=self._spec.bucket, Prefix=self._prefix + prefix, **start)
            required_field(page, "IsTruncated")  # The objects that a cut-off response omits would be taken as deleted.
            return page

        while True:
            yield (page := self.call(once))
            if not page["IsTruncated"]:
                return
            required, *optional = markers
            start = {required: page[f"Next{required}"], **{name: page.get(f"Next{name}", "") for name in optional}}

    def list(self, folder: str, *, after: str = "") -> Iterator[Entry]:
        start = {"StartAfter": self._prefix + after} if after else {}
        for page in self._pages("list_objects_v2", f"{folder}/" if folder else "", "ContinuationToken", **start):
            for found in page.get("Contents", ()):
                if not is_stray(key := found["Key"].removeprefix(self._prefix)):
                    yield Entry(key, found["Size"], found["LastModified"])

    def delete(self, key: str) -> None:
        self.call(lambda: self.client.delete_object(**self.locate(key)))

    def delete_batch(self, keys: Sequence[str]) -> Sequence[str]:
        if not self._has_delete_objects:
            return keys
        request: Any = {"Objects": [{"Key": self._prefix + key} for key in keys]}
        try:
            answer = self.client.delete_objects(Bucket=self._spec.bucket, Delete=request)
        except Exception:  # noqa: BLE001 - servers reject it in many ways; `delete` retries or explains a real fault
            self._has_delete_objects = False
            return keys
        deleted = {found.get("Key") for found in answer.get("Deleted", ())}
        return [key for key in keys if self._prefix + key not in deleted]

    def unfinished(self) -> Iterator[UnfinishedUpload]:
        for page in self._pages("list_multipart_uploads", "", "KeyMarker", "UploadIdMarker"):
            for found in page.get("Uploads", ()):
                key = found["Key"].removeprefix(self._prefix)
                begun = found.get("Initiated") or self._first_part_time(key, found["UploadId"])
                yield UnfinishedUpload(key, found["UploadId"], begun)

    def _first_part_time(self, key: str, upload_id: str) -> datetime:
        """Date an upload on a server that lists no start times, such as SeaweedFS. Without parts, it counts as new."""
        answer = self.unless_missing(lambda: self.client.list_parts(**self.locate(key), UploadId=upload_id, MaxParts=1))
        parts = answer.get("Parts") if answer is not None else None
        return parts[0]["LastModified"] if parts else self.now()

    def discard(self, upload: UnfinishedUpload) -> None:
        def once() -> None:
            self.client.abort_multipart_upload(**self.locate(upload.key), UploadId=upload.id)

        self.unless_missing(once)

    def versions(self, begin: str) -> Iterator[tuple[str, int | None, datetime, bool, str]]:
        """Yield (key, size, time, is latest, version ID) for all versions under a prefix.

        The size is None for a delete marker.
        """
        for page in self._pages("list_object_versions", begin, "KeyMarker", "VersionIdMarker"):
            for v in page.get("Versions", ()):
                yield v["Key"].removeprefix(self._prefix), v["Size"], v["LastModified"], v["IsLatest"], v["VersionId"]
            for d in page.get("DeleteMarkers", ()):
                yield d["Key"].removeprefix(self._prefix), None, d["LastModified"], d["IsLatest"], d["VersionId"]

    def is_versioned(self) -> bool:
        """Return whether versioning is enabled or suspended. A suspended bucket keeps its existing versions."""
        return bool(self.call(lambda: self.client.get_bucket_versioning(Bucket=self._spec.bucket)).get("Status"))

    def unless_missing(self, once: Callable[[], T], key: str | None = None) -> T | None:
        """Call `once` with retries, and return None if the object `key` is missing. For an upload, `key` is None."""

        def quiet() -> T | None:
            try:
                return once()
            except Exception as error:
                if self._is_gone(error, key):
                    return None
                raise

        return self.call(quiet)

    def _is_gone(self, error: BaseException, key: str | None) -> bool:
        """Return whether the store confirms that the object is missing.

        A proxy can also return 404, and a caller that takes that for a loss deletes the remaining data. A 404 without
        an S3 error code therefore counts only if a listing also lacks the key.
        """
        if not is_missing(error) or code_of(error) in NAMED:
            return is_missing(error)
        return key is not None and not self._lists(key)

    def _lists(self, key: str) -> bool:
        page = next(self._pages("list_objects_v2", key, MaxKeys=1))
        return any(found["Key"] == self._prefix + key for found in page.get("Contents", ()))


def _use_content_md5(request: Any, **_: object) -> None:
    """Replace the CRC32 that botocore sends with DeleteObjects, which many servers do not accept."""
    for name in ("x-amz-checksum-crc32", "x-amz-sdk-checksum-algorithm", "Content-MD5"):
        del request.headers[name]
    request.headers["Content-MD5"] = md5(request.body)


def _describe_identity(spec: S3Store) -> str:
    own_key = read_secret(spec.credentials, "access-key") if spec.credentials else None
    if key := (own_key or os.environ.get("AWS_ACCESS_KEY_ID", "")).strip():
        source = "the store's settings" if own_key else "AWS_ACCESS_KEY_ID"
        return f"The access key is from {source}, and ends in {key[-4:]}."
    return "The identity is an IAM role or an AWS profile."


def _client(spec: S3Store, connections: int) -> S3Client:
    import boto3
    import botocore.session
    from botocore.config import Config
    from botocore.hooks import HierarchicalEmitter

    def secret(name: str) -> str | None:
        if (found := read_secret(spec.credentials, name)) is None:
            return None
        found = found.strip()
        if not found.isprintable() or (name != "secret-key" and " " in found):
            # Everything but the secret key is sent in a header, and the error for a bad header would quote it.
            raise Refused(
                f"{name} in the credentials for s3://{spec.bucket} contains a space, line break or control "
                "character; put the access key ID and the secret key in separate entries of the Secret, with "
                "nothing else.",
                reason=Reason.CREDENTIALS_REFUSED,
            )
        return found

    if spec.endpoint and not spec.endpoint.lower().startswith(("http://", "https://")):
        raise Refused(
            f"The endpoint of s3://{spec.bucket} must be a URL with a scheme, such as https://storage.example.com:9000.",
            reason=Reason.STORE_REFUSED,
        )
    folder = bool(spec.credentials)
    ca = Path(spec.credentials) / "ca.crt"
    path_style = spec.path_style if spec.path_style is not None else spec.endpoint is not None
    config = Config(
        connect_timeout=5,
        read_timeout=READ_TIMEOUT,
        retries={"mode": "standard", "total_max_attempts": 3},
        # Many S3 implementations reject the newer default checksums. All support Content-MD5.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
        s3={"addressing_style": "path" if path_style else "auto", "payload_signing_enabled": False},
        max_pool_connections=connections,
        tcp_keepalive=True,
        user_agent=f"Boto3/{boto3.__version__}",  # The default is rebuilt twice for each request.
    )
    hooks = HierarchicalEmitter()
    hooks.register("before-sign.s3.DeleteObjects", _use_content_md5)
    for event in s3_retries.EVENTS:
        hooks.register(event, s3_retries.on_request_created)
    chain = botocore.session.Session(event_hooks=hooks)
    chain.get_component("data_loader").file_loader.load_file = _read_model
    chain.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_parse_time)
    # Without keys, botocore looks up a role. A timeout counts as having none and fails the Job permanently.
    chain.set_config_variable("metadata_service_num_attempts", 3)
    try:
        return boto3.session.Session(botocore_session=chain).client(
            "s3",
            region_name=spec.region or os.environ.get("AWS_REGION") or ("us-east-1" if spec.endpoint else None),
            endpoint_url=spec.endpoint,
            aws_access_key_id=secret("access-key") if folder else None,
            aws_secret_access_key=secret("secret-key") if folder else None,
            aws_session_token=secret("session-token") if folder else None,
            verify=str(ca) if folder and ca.exists() else None,
            config=config,
        )
    except Exception as error:
        raise explain(error, f"s3://{spec.bucket}") from error


@cache
def _read_model(path: str) -> Any:
    """Parsing botocore's files is most of the cost of a client, and a command creates one for each folder."""
    from botocore.loaders import JSONFileLoader

    return JSONFileLoader().load_file(path)


def _parse_time(text: str) -> datetime:
    """botocore's parser takes longer for a listing than the request does. Only headers have another format."""
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        from botocore.utils import parse_timestamp

        return parse_timestamp(text)


PART = 16 << 20  # bytes; the memory limit depends on it, see docs/backup/backups.md
MAX_PARTS = 10_000
ROOM = 144 << 20  # total bytes of parts in memory; the larger parts of large backups are sent one at a time
_PLANNED_PARTS = 7000
_PART_GROWTH = ((_PLANNED_PARTS, 1), (8500, 2), (9250, 4))  # up to each part number, the factor of the size
_FINAL_PART_GROWTH = 16


def part_size(estimate: int, number: int, least: int | None = None) -> int:
    """Return the size in bytes of part `number` of an object of about `estimate` bytes.

    With a correct estimate, all parts are equal. Later parts grow, so that more than three times the estimate fits in
    the limit of 10,000 parts.
    """
    size = max(least or PART, -(-estimate // _PLANNED_PARTS))
    for last_number, factor in _PART_GROWTH:
        if number <= last_number:
            return size * factor
    return size * _FINAL_PART_GROWTH


class MultipartUpload:
    """Uploads parts from immutable buffers, IN_FLIGHT at a time. A small object is sent as one conditional PUT."""

    def __init__(self, store: S3, key: str, estimate: int, part: int | None) -> None:
        self._store = store
        self._key = key
        self._size = partial(part_size, estimate, least=part)
        self._target = store.locate(key)
        self._buffer = bytearray()
        self._id: str | None = None
        self._sent: list[str] = []  # ETags in order
        self._flying: deque[tuple[int, Future[str]]] = deque()  # with their sizes
        self._begun = 0
        self._token = secrets.token_hex(16)  # identifies the finished object as this upload's
        self._pool = ThreadPoolExecutor(max_workers=IN_FLIGHT, thread_name_prefix="upload")

    def write(self, data: bytes) -> None:
        remaining = memoryview(data)
        while remaining:
            size = self._size(self._begun + 1)
            lacks = size - len(self._buffer)
            self._buffer += remaining[:lacks]
            remaining = remaining[lacks:]
            if len(self._buffer) == size:
                self._send()

    def _land(self) -> None:
        self._sent.append(self._flying.popleft()[1].result())

    def _send(self) -> None:
        """Send the buffer as a part, without copying it. Block until there is memory for the next part."""
        store = self._store  # Each attempt asks it for the client, which is replaced with its credentials.
        if self._id is None:
            # A retry may leave an empty upload behind, which `catalog.sweep` removes.
            start = {**self._target, "Metadata": {UPLOAD_MARK: self._token}, **store.protection(self._key)}
            self._id = str(
                store.call(lambda: required_field(store.client.create_multipart_upload(**start), "UploadId"))
            )
        while len(self._flying) >= IN_FLIGHT:
            self._land()
        self._begun += 1
        number = self._begun
        upload = self._id
        part = self._buffer
        self._buffer = bytearray()

        def send() -> str:
            # The digest is computed in the upload thread, so that the writer can fill the next part.
            request = {**self._target, "PartNumber": number, "UploadId": upload, "Body": part, "ContentMD5": md5(part)}
            return str(store.call(lambda: required_field(store.client.upload_part(**request), "ETag")))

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
        request = {**self._target, "UploadId": str(self._id), "MultipartUpload": {"Parts": parts}}

        def complete(**condition: Any) -> None:
            self._store.client.complete_multipart_upload(**request, **condition)

        self._store.create(self._key, complete, is_ours=self._is_there)
        self._id = None  # nothing is left to abort

    def _is_there(self) -> bool:
        """Return whether this upload's object exists. Size is not enough, because another writer's could match."""
        found = self._store.unless_missing(lambda: self._store.client.head_object(**self._target), self._key)
        metadata = found.get("Metadata", {}) if found is not None else {}
        return any(name.lower() == UPLOAD_MARK and value == self._token for name, value in metadata.items())

    def abort(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)
        for _, flying in self._flying:
            with suppress(Exception):
                flying.result(timeout=30)
        if self._id is not None:
            with suppress(Exception):  # the store may be down; `catalog.sweep` removes what is left
                self._store.client.abort_multipart_upload(**self._target, UploadId=self._id)


def md5(data: bytes | bytearray) -> str:
    return base64.b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()
