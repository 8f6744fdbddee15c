"""Where backups lie: the few operations the engine needs of a bucket (S3, Google Cloud Storage) or a folder.

Every implementation promises: `put` and `Upload.finish` with `if_absent` never replace an object (two writers, one
wins); a key is either absent or complete; nothing waits for ever. Failures come as errors.Refused, Unavailable and
Corrupt with a reason of reasons.Reason. Keys are relative to the store's prefix.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Protocol

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

PART_OF_MANY = 5 << 20  # bytes; the least that S3 takes, for who writes several objects at a time
SMALL = 64 << 20  # bytes; more than any manifest: `get` reads no more
CLOCK_WARNED, CLOCK_REFUSED = timedelta(minutes=5), timedelta(minutes=15)  # S3 itself refuses more than the latter


class ObjectExists(Exception):  # noqa: N818 - reads as the outcome it is
    """The key is taken; nothing was changed. Never leaves the engine."""


@dataclass(frozen=True, slots=True)
class Entry:
    key: str
    size: int
    modified: datetime  # by the store's clock


@dataclass(frozen=True, slots=True)
class UnfinishedUpload:
    """An upload that was begun and neither finished nor aborted."""

    key: str
    id: str
    begun: datetime


class Upload(Protocol):
    """One object being written. Nothing is visible before `finish`."""

    def write(self, data: bytes) -> None:
        """May block while earlier data is on its way."""

    def finish(self) -> None:
        """Make it visible, durably. Raises Exists."""

    def abort(self) -> None:
        """Leave nothing behind, as far as the store can be reached; never raises."""


class Store(Protocol):
    """All calls block; the engine makes them from worker threads."""

    @property
    def address(self) -> str:
        """For people: `s3://bucket/prefix`, `gs://bucket/prefix` or a path."""

    def check(self) -> None:
        """Raise what is wrong with bucket, credentials or folder before any work is done."""

    def get(self, key: str) -> bytes | None:
        """A small object, None when it is not there."""

    def read(self, key: str) -> AbstractContextManager[Iterator[bytes]]:
        """A big object in pieces of about a MiB. Raises Corrupt (ObjectMissing)."""

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        """A small object. Raises Exists when `if_absent` and it is there."""

    def upload(self, key: str, *, estimate: int, part: int | None = None) -> Upload:
        """Begin a big object of about `estimate` bytes, never replacing one.

        `part`: bytes of which three may be held in memory at a time; None: as the store likes it.
        """

    def size(self, key: str) -> int | None:
        """In bytes, None when it is not there."""

    def list(self, folder: str, *, after: str = "") -> Iterator[Entry]:
        """Everything below `folder/`, folder by folder in their order; all of the store for an empty one. `after`: only
        what comes behind that key, which need not exist; a bucket does not even look at what is before it."""

    def delete(self, key: str) -> None:
        """That it is not there is success."""

    def unfinished(self) -> Iterator[UnfinishedUpload]: ...

    def discard(self, upload: UnfinishedUpload) -> None: ...

    def now(self) -> datetime:
        """The store's clock, by which ages of entries are judged."""


def clock_warnings(store: Store) -> list[str]:
    """Whether this machine's clock, by which backups are dated, is off the store's. Raises Refused (ClockSkewed)."""
    apart = abs(store.now() - datetime.now(UTC))
    if apart <= CLOCK_WARNED:
        return []
    said = f"The clock of this machine is {apart // timedelta(minutes=1)} minutes off that of {store.address}"
    if apart > CLOCK_REFUSED:
        raise Refused(f"{said}; set it right.", reason=Reason.CLOCK_SKEWED)
    return [f"{said}: set it right, for backups are refused from {CLOCK_REFUSED // timedelta(minutes=1)} on."]


def beginning(store: Store, key: str, size: int) -> bytes:
    """At least `size` bytes of a big object, or all of it. A first piece alone may be short: its connection broke."""
    found = bytearray()
    with store.read(key) as pieces:
        for piece in pieces:
            found += piece
            if len(found) >= size:
                break
        if hasattr(pieces, "close"):
            pieces.close()
    return bytes(found)
