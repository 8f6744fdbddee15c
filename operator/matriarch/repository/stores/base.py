"""The store interface: the operations that the engine needs from a bucket or a directory.

Every implementation guarantees:

- `Upload.finish`, and `put` with `if_absent`, never replace an object. Of two writers, one wins. A server without
  conditional writes is the exception: see `MayOverwrite`.
- An object is either absent or complete.
- No call blocks forever.
- Listings omit stray files (`is_stray`).

Failures raise Refused, Unavailable or Corrupt with a `Reason`. Keys are relative to the store's prefix.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Protocol

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.workers import map_ahead

PART_OF_MANY = 5 << 20  # bytes; S3's minimum part size, used when several objects are written at once
MAX_GET_BYTES = 64 << 20  # bytes; the limit for `get`, larger than any manifest
PARALLEL_REQUESTS = 16  # for many small objects; every store has at least as many connections
DELETE_BATCH = 1000  # keys; the most that S3 accepts in one request
CLOCK_WARNED, CLOCK_REFUSED = timedelta(minutes=5), timedelta(minutes=15)  # S3 rejects a larger skew


_STRAY_NAMES = frozenset(
    (".ds_store", ".appledouble", ".directory", ".localized", "thumbs.db", "desktop.ini", "@eadir", "icon\r")
)


def is_stray(key: str) -> bool:
    """Return whether a listing should omit the key: a folder marker, or a file that a desktop or a NAS left."""
    path = f"/{key.lower()}/"
    if path.endswith("//") or "/._" in path or ":zone.identifier/" in path:
        return True
    return not _STRAY_NAMES.isdisjoint(path.split("/"))


class ObjectExists(Exception):  # noqa: N818 - named for the outcome
    """The key already exists and nothing was changed. The engine handles this internally."""


@dataclass(frozen=True, slots=True)
class Entry:
    key: str
    size: int
    modified: datetime  # by the store's clock


@dataclass(frozen=True, slots=True)
class UnfinishedUpload:
    """An upload that was started but neither finished nor aborted."""

    key: str
    id: str
    begun: datetime


class Upload(Protocol):
    """One object being written. Nothing is visible before `finish`."""

    def write(self, data: bytes) -> None:
        """Append data. This may block while earlier data is being sent."""

    def finish(self) -> None:
        """Make the object visible and durable. Raises ObjectExists."""

    def abort(self) -> None:
        """Discard the upload if the store is reachable. Never raises."""


class Store(Protocol):
    """An object store. All calls block, so the engine makes them from worker threads."""

    @property
    def address(self) -> str:
        """The location for messages: an `s3://`, `gs://` or `azure://` URL, or a path."""

    def check(self) -> None:
        """Raise an error early if the bucket, credentials or directory are unusable."""

    def get(self, key: str) -> bytes | None:
        """Read a small object, or return None if it does not exist."""

    def read(self, key: str) -> AbstractContextManager[Iterator[bytes]]:
        """Stream a large object in pieces of about 1 MiB. Raises Corrupt (ObjectMissing)."""

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        """Write a small object. With `if_absent`, raises ObjectExists if the key exists."""

    def upload(self, key: str, *, estimate: int, part: int | None = None) -> Upload:
        """Start uploading a large object of about `estimate` bytes. It never replaces an existing object.

        `part` is the part size in bytes, or None for the store's default. Up to three parts are held in memory.
        """

    def size(self, key: str) -> int | None:
        """Return the object's size in bytes, or None if it does not exist."""

    def list(self, folder: str, *, after: str = "") -> Iterator[Entry]:
        """List the objects under `folder/` in the order of their keys. An empty `folder` lists the whole store.

        `after` limits the result to later keys and need not exist. A bucket does not scan the earlier ones.
        """

    def delete(self, key: str) -> None:
        """Delete an object. A missing object is not an error."""

    def unfinished(self) -> Iterator[UnfinishedUpload]: ...

    def discard(self, upload: UnfinishedUpload) -> None: ...

    def now(self) -> datetime:
        """Return the store's time, against which the age of entries is measured."""


class RangeReader(ABC):
    """A store that can download a single byte."""

    @abstractmethod
    def read_first_byte(self, key: str) -> None: ...


def try_reading(store: Store, key: str) -> None:
    """Raise the error with which a download of the object would begin."""
    if isinstance(store, RangeReader):
        store.read_first_byte(key)
        return
    with store.read(key) as pieces:
        next(pieces, None)


class BatchDeleter(ABC):
    """A store that can delete many objects with one request."""

    @abstractmethod
    def delete_batch(self, keys: Sequence[str]) -> Sequence[str]:
        """Try to delete up to DELETE_BATCH objects, and return the keys whose deletion was not confirmed."""


class MayOverwrite(ABC):
    """A store whose server may ignore or reject conditional writes.

    Until the server has refused an overwrite, the store checks that a key is free before it creates the object. Two
    simultaneous writers of one key can then both succeed.
    """

    @abstractmethod
    def refuses_overwrite(self, key: str, data: bytes) -> bool:
        """Send a conditional write for a key that exists, and return whether the condition stopped it."""


def clock_warnings(store: Store) -> list[str]:
    """Return a warning if the local clock, which dates backups, differs from the store's.

    Raises Refused (ClockSkewed) beyond CLOCK_REFUSED.
    """
    skew = abs(store.now() - datetime.now(UTC))
    if skew <= CLOCK_WARNED:
        return []
    message = (
        f"The clock of this machine differs by {skew // timedelta(minutes=1)} minutes from that of {store.address}"
    )
    if skew > CLOCK_REFUSED:
        raise Refused(f"{message}; synchronize the clock.", reason=Reason.CLOCK_SKEWED)
    return [f"{message}; synchronize it. Backups fail beyond {CLOCK_REFUSED // timedelta(minutes=1)} minutes."]


def delete_all(store: Store, keys: Iterable[str]) -> None:
    """Delete objects in batches, or else in parallel, roughly in the given order."""
    remaining = iter(keys)
    while batch := list(islice(remaining, DELETE_BATCH)):
        unconfirmed = store.delete_batch(batch) if isinstance(store, BatchDeleter) else batch
        for _ in map_ahead(store.delete, unconfirmed, PARALLEL_REQUESTS):
            pass


def read_head(store: Store, key: str, size: int) -> bytes:
    """Read at least the first `size` bytes of an object, or all of a shorter one.

    One piece may not be enough, because a broken connection can cut it short.
    """
    head = bytearray()
    with store.read(key) as pieces:
        for piece in pieces:
            head += piece
            if len(head) >= size:
                break
        if hasattr(pieces, "close"):
            pieces.close()
    return bytes(head)
