"""A read-only view of a versioned bucket as of an earlier time.

This recovers backups that were deleted or overwritten. Writes are rejected, so the bucket's current state never
changes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NoReturn

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.repository.stores.base import MAX_GET_BYTES, Entry, UnfinishedUpload, Upload, is_stray
from matriarch.repository.stores.errors import object_missing, object_too_large
from matriarch.repository.stores.s3 import S3


@dataclass(frozen=True, slots=True)
class Version:
    """An object version. `id` is None for a delete marker."""

    modified: datetime
    id: str | None
    size: int


_ULID = re.compile(r"[0-7][0-9A-HJKMNP-TV-Z]{25}")
_CROCKFORD = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"


def version_time(version: str, modified: datetime) -> datetime:
    """Return when a version was written.

    S3 reports this as LastModified. On a server whose version IDs are ULIDs (versitygw), LastModified is when the
    version was superseded, and the ID's first ten characters encode the write time in milliseconds.
    """
    if _ULID.fullmatch(version):
        milliseconds = 0
        for letter in version[:10]:
            milliseconds = milliseconds * 32 + _CROCKFORD.index(letter)
        if milliseconds < 1 << 42:  # the year 2109; AWS IDs almost certainly contain lowercase letters
            return datetime.fromtimestamp(milliseconds / 1000, UTC)
    return modified.replace(microsecond=0)  # some servers report fractional seconds only for delete markers


class AsOf:
    """Implements `base.Store` for an S3 bucket as of a given time."""

    def __init__(self, bucket: S3, as_of: str) -> None:
        """`as_of` is an RFC 3339 time with a zone. Raises Refused (BadSpec)."""
        self._bucket = bucket
        try:
            self._as_of = datetime.fromisoformat(as_of)
        except ValueError:
            raise Refused(
                f"{as_of!r} is not a valid time; use the form 2026-03-01T14:05:00Z.", reason=Reason.BAD_SPEC
            ) from None
        if self._as_of.tzinfo is None:
            raise Refused(f"{as_of!r} has no time zone; append Z for UTC.", reason=Reason.BAD_SPEC)
        self._cached_versions: dict[str, Version | None] = {}

    @property
    def address(self) -> str:
        return f"{self._bucket.address} (as of {self._as_of.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ})"

    def check(self) -> None:
        self._bucket.check()
        if not self._bucket.is_versioned():
            raise Refused(
                f"The bucket of {self._bucket.address} is not versioned, so it has no earlier state to read.",
                reason=Reason.NOT_VERSIONED,
            )

    def _list_versions(self, prefix: str) -> dict[str, Version | None]:
        """Return the version that each key with this prefix had at that time."""
        newest: dict[str, tuple[tuple[object, ...], Version]] = {}
        for key, size, modified, latest, version in self._bucket.versions(prefix):
            written = version_time(version, modified)
            if written > self._as_of:
                continue
            # Within one second, a delete marker sorts after a version, unless that version is the latest.
            order = (written, latest, size is None)
            if key not in newest or order > newest[key][0]:
                newest[key] = (order, Version(written, version if size is not None else None, size or 0))
        return {key: version if version.id is not None else None for key, (_, version) in newest.items()}

    def _version_of(self, key: str) -> Version | None:
        if key not in self._cached_versions:
            self._cached_versions[key] = self._list_versions(key).get(key)
        return self._cached_versions[key]

    def get(self, key: str) -> bytes | None:
        if (version := self._version_of(key)) is None:
            return None
        if version.size > MAX_GET_BYTES:
            raise object_too_large(self.address, key)
        return b"".join(self._bucket.pieces(key, VersionId=version.id))

    @contextmanager
    def read(self, key: str) -> Iterator[Iterator[bytes]]:
        if (version := self._version_of(key)) is None:
            raise object_missing(self.address, key)
        yield self._bucket.pieces(key, VersionId=version.id)

    def size(self, key: str) -> int | None:
        version = self._version_of(key)
        return None if version is None else version.size

    def list(self, folder: str, *, after: str = "") -> Iterator[Entry]:
        versions = self._list_versions(f"{folder}/" if folder else "")
        self._cached_versions |= versions
        for key in sorted(versions):
            if key > after and not is_stray(key) and (version := versions[key]) is not None:
                yield Entry(key, version.size, version.modified)

    def now(self) -> datetime:
        return self._bucket.now()

    def unfinished(self) -> Iterator[UnfinishedUpload]:
        yield from ()

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        self._refuse()

    def upload(self, key: str, *, estimate: int, part: int | None = None) -> Upload:
        self._refuse()

    def delete(self, key: str) -> None:
        self._refuse()

    def discard(self, upload: UnfinishedUpload) -> None:
        self._refuse()

    def _refuse(self) -> NoReturn:
        raise Refused(
            f"{self.address} is a read-only view of an earlier state; omit the time to modify the store.",
            reason=Reason.BAD_SPEC,
        )
