"""Write and read one change set. docs/reference/backup-format.md specifies it.

    length of the head (u32) | head (canonical JSON) | for each changed page: number (u32), content

That is compressed, and encrypted with the data key of the base. A key that is added for the base therefore opens its
chains too.
"""

from __future__ import annotations

import io
import json
import struct
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing
from typing import IO, Any

import msgspec

from matriarch.backup.sqlite.pages.hashes import PAGE_SIZES
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.common.records import Record
from matriarch.common.workers import map_ahead
from matriarch.decide.sqlite.pages import ChangeSet
from matriarch.repository.crypto.format import Opener, canonical
from matriarch.repository.manifest import OpenedManifest, object_context
from matriarch.repository.pipeline import CHUNK, Packer, inflate
from matriarch.repository.stores.base import PARALLEL_REQUESTS, PART_OF_MANY, Store

FORMAT = 1
NUMBER = struct.Struct(">I")
_MAX_HEAD_BYTES = 1 << 16
_MAX_PREFETCHED_BYTES = 1 << 20  # A larger change set is streamed when its turn comes.


class Head(Record, kw_only=True):
    """Field names are part of the stored format."""

    format: int
    previous: str  # `digest` of the preceding change set, or for the first one the SHA-256 of the base's manifest
    digest: str  # of the resulting database; see `PageHashes`
    page_size: int
    page_count: int  # of the resulting database


class DamagedChangeSet(Corrupt):
    """`position` counts the change sets before it, which are intact."""

    def __init__(self, message: str, reason: str, position: int) -> None:
        super().__init__(message, reason=reason)
        self.position = position


def write(store: Store, base: OpenedManifest, key: str, head: Head, pages: IO[bytes], stop: StopFlag) -> None:
    """Upload the numbered pages in the file `pages`. Raises ObjectExists."""
    size = pages.seek(0, io.SEEK_END)
    pages.seek(0)
    text = canonical(msgspec.to_builtins(head))
    packer = Packer(
        store,
        key,
        codec="gzip",
        context=_context(base, key),
        dek=base.dek,
        encryption=base.body.encryption,
        estimate=size,
        part=PART_OF_MANY,
    )
    with packer:
        packer.write(NUMBER.pack(len(text)) + text)
        while chunk := pages.read(CHUNK):
            stop.check()
            packer.write(chunk)
        packer.finish()


def replay(
    store: Store, base: OpenedManifest, change_sets: Iterable[ChangeSet], file: IO[bytes] | None, stop: StopFlag
) -> Generator[tuple[ChangeSet, Head]]:
    """Check the first change sets of a chain, and yield each when it is done. Raises DamagedChangeSet.

    If `file` is given, it must hold the base, and the pages are written to it.
    """

    def prefetch(change_set: ChangeSet) -> tuple[ChangeSet, bytes | None]:
        is_small = change_set.stored_size <= _MAX_PREFETCHED_BYTES
        return change_set, store.get(change_set.key) if is_small else None

    previous = base.manifest.sha256
    with closing(map_ahead(prefetch, change_sets, PARALLEL_REQUESTS)) as fetched:
        for position, (change_set, content) in enumerate(fetched):
            stop.check()
            try:
                with closing(_read(store, base, change_set.key, content)) as pieces:
                    head = _apply(_Reader(pieces), previous, file, stop)
            except Corrupt as error:
                state = "missing" if error.reason == Reason.OBJECT_MISSING else "damaged"
                cause = str(error).removeprefix(f"{change_set.key}: ").removeprefix("The object is damaged: ")
                message = f"The change set {change_set.key} in {store.address} is {state}: {cause.rstrip('.')}."
                raise DamagedChangeSet(message, error.reason, position) from error
            previous = head.digest
            yield change_set, head


def _context(base: OpenedManifest, key: str) -> dict[str, Any]:
    return object_context(origin=base.body.origin, backup_id=base.body.id, path=key, codec="gzip", role="pages")


def _read(store: Store, base: OpenedManifest, key: str, content: bytes | None) -> Generator[bytes]:
    """Yield the plaintext. `content` is the stored object, if it has been downloaded."""
    if content is not None:
        yield from inflate(_decrypt(base, key, iter([content])), key)
        return
    with store.read(key) as pieces:
        yield from inflate(_decrypt(base, key, pieces), key)


def _decrypt(base: OpenedManifest, key: str, pieces: Iterator[bytes]) -> Iterator[bytes]:
    if base.dek is None:
        yield from pieces
        return
    opener = Opener(base.dek, context=_context(base, key))
    for piece in pieces:
        try:
            yield from opener.update(piece)
        except Refused as error:  # The base has the same key and version, so the header was altered.
            raise _corrupt(str(error)) from error
    yield opener.finish()


class _Reader:
    """Cuts a stream of pieces into fields."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._pending = bytearray()

    def has(self, size: int) -> bool:
        while len(self._pending) < size and (piece := next(self._pieces, None)) is not None:
            self._pending += piece
        return len(self._pending) >= size

    def take(self, size: int) -> bytes:
        if not self.has(size):
            raise _corrupt("it is truncated")
        field = bytes(self._pending[:size])
        del self._pending[:size]
        return field


def _apply(reader: _Reader, previous: str, file: IO[bytes] | None, stop: StopFlag) -> Head:
    head = _read_head(reader)
    if head.previous != previous:
        raise _corrupt("it does not follow the one before it")
    while reader.has(1):
        stop.check()
        (number,) = NUMBER.unpack(reader.take(NUMBER.size))
        page = reader.take(head.page_size)
        if not 1 <= number <= head.page_count:
            raise _corrupt(f"it has page {number} of {head.page_count}")
        if file is not None:
            file.seek((number - 1) * head.page_size)
            file.write(page)
    if file is not None:
        file.truncate(head.page_count * head.page_size)
    return head


def _read_head(reader: _Reader) -> Head:
    (length,) = NUMBER.unpack(reader.take(NUMBER.size))
    if length > _MAX_HEAD_BYTES:
        raise _corrupt("its head has an invalid length")
    try:
        fields = json.loads(reader.take(length))
        if fields["format"] != FORMAT:
            raise Refused(
                f"A change set has format {fields['format']}, but this release reads only {FORMAT}; use a newer "
                "release.",
                reason=Reason.VERSION_UNSUPPORTED,
            )
        head = msgspec.convert(fields, Head)
    except (ValueError, KeyError, TypeError, RecursionError):
        raise _corrupt("its head is invalid") from None
    if head.page_size not in PAGE_SIZES or not 0 < head.page_count < 1 << 32:
        raise _corrupt("its head is invalid")
    return head


def _corrupt(cause: str) -> Corrupt:
    return Corrupt(cause, reason=Reason.OBJECT_CORRUPT)
