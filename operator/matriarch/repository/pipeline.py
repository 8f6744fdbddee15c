"""Stream SQL text or a SQLite file into a stored object (compress, encrypt, hash, upload) and back.

Memory is bounded by the upload's parts and a few chunks, whatever the size of the database (docs/backup/backups.md).
The decrypted stream is one plain gzip member, so standard tools can read it.

The stored object has a SHA-256 and an authenticated envelope, against store faults and tampering. The text has its own
digest, against faults between the server and the store: a SHA-256 over the big-endian CRC-32 of each MiB. A SHA-256 of
every byte would cost a tenth of a backup's time.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Iterator
from contextlib import closing
from types import TracebackType
from typing import Literal, Self

from isal import isal_zlib

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.workers import map_ahead
from matriarch.repository.crypto.format import CHUNK_LOG2, Header, Opener, Sealer
from matriarch.repository.crypto.keys import Dek
from matriarch.repository.manifest_body import DataObject, Encryption, Section
from matriarch.repository.parallel_sha256 import CheckpointedSha256
from matriarch.repository.stores.base import Store, read_head

CHUNK = 1 << 20  # bytes of text


class TextDigest:
    """A digest of the SQL text that does not depend on how the input is split."""

    def __init__(self) -> None:
        self._digest = hashlib.sha256()
        self._chunk_crc = self._chunk_bytes = 0

    def update(self, text: bytes | memoryview) -> None:
        remaining = memoryview(text)
        while remaining:
            part = remaining[: CHUNK - self._chunk_bytes]
            self._chunk_crc = isal_zlib.crc32(part, self._chunk_crc)
            self._chunk_bytes += len(part)
            remaining = remaining[len(part) :]
            if self._chunk_bytes == CHUNK:
                self._digest.update(self._chunk_crc.to_bytes(4, "big"))
                self._chunk_crc = self._chunk_bytes = 0

    def hexdigest(self) -> str:
        """Return the digest of the text so far."""
        digest = self._digest.copy()
        if self._chunk_bytes:
            digest.update(self._chunk_crc.to_bytes(4, "big"))
        return digest.hexdigest()


_LEVEL = 1  # isal level 1 is 5 times as fast as zlib level 1 at a similar ratio (docs/decisions/backup-engine.md)
_PIECE_BYTES = 1 << 20
_SLICE_BYTES = 256 << 10  # bytes per compression call; 64 KiB was 10% slower and 1 MiB no faster
_HEADER_READ_BYTES = 1 << 20  # Bytes to read, enough for any object header.
_THREADS = 2
_HEADER_LENGTH_FIELD = slice(16, 20)  # its position in an encrypted object
_GZIP_WBITS = 31  # a 32 KiB window, with gzip's header and trailer
_RAW_WBITS = -15  # the same window, without them
_GZIP_HEADER = b"\x1f\x8b\x08\0\0\0\0\0\0\xff"  # RFC 1952: deflate, without a name or a time
_LAST_BLOCK = b"\x03\0"  # RFC 1951: an empty final block


class Packer:
    """Writes SQL text to a stored object. Leaving the context without calling `finish` aborts the upload."""

    def __init__(
        self,
        store: Store,
        path: str,
        *,
        codec: Literal["none", "gzip"],
        context: dict[str, object],
        dek: Dek | None,
        encryption: Encryption | None,
        estimate: int,
        part: int | None = None,
    ) -> None:
        self._path = path
        self._codec = codec
        self._deflate = isal_zlib.compressobj(_LEVEL, wbits=_GZIP_WBITS) if codec == "gzip" else None
        self._sealer: Sealer | None = None
        self._object_id: str | None = None
        self._text = TextDigest()
        self._stored = CheckpointedSha256()
        self.text_size = self.stored_size = 0
        self._sections: list[Section] = []
        self._upload = store.upload(path, estimate=estimate, part=part)
        if dek is not None:
            assert encryption is not None
            header = Header.create(dek, context, codec)
            self._object_id = header.object_id
            self._sealer = Sealer(header, dek, encryption.slots)
            self._store(self._sealer.prologue)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.abort()

    def abort(self) -> None:
        """Discard the upload. This has no effect after `finish`."""
        self._upload.abort()

    def write(self, text: bytes | memoryview) -> None:
        view = memoryview(text)
        self._text.update(view)
        for start in range(0, len(view), _SLICE_BYTES):
            part = view[start : start + _SLICE_BYTES]
            self._seal(self._deflate.compress(part) if self._deflate is not None else bytes(part))
        self.text_size += len(view)

    def write_all(self, chunks: Iterable[bytes]) -> None:
        """Write the whole content, in place of any call to `write`. Other threads compress the chunks."""
        assert not self.text_size
        if self._deflate is None:
            for chunk in chunks:
                self.write(chunk)
            return

        # This method writes the gzip header and trailer itself, so `finish` must not flush a compressor.
        self._deflate = None
        crc = 0
        self._seal(_GZIP_HEADER)
        with closing(map_ahead(lambda chunk: (chunk, _deflate_blocks(chunk)), chunks, _THREADS)) as compressed:
            for chunk, blocks in compressed:
                crc = isal_zlib.crc32(chunk, crc)
                self._text.update(chunk)
                self.text_size += len(chunk)
                self._seal(blocks)
        self._seal(_LAST_BLOCK + struct.pack("<II", crc, self.text_size % 2**32))

    def end_section(self, kind: Literal["roles", "create", "database"], database: str | None = None) -> None:
        """Record the text written since the previous section as one section."""
        offset = self._sections[-1].offset + self._sections[-1].size if self._sections else 0
        self._sections.append(Section(kind=kind, database=database, offset=offset, size=self.text_size - offset))

    @property
    def sections(self) -> tuple[Section, ...]:
        return tuple(self._sections)

    def finish(self) -> DataObject:
        """Complete the upload and make the object visible. Raises ObjectExists."""
        if self._deflate is not None:
            self._seal(self._deflate.flush())
        if self._sealer is not None:
            self._store(self._sealer.finish())
        self._upload.finish()
        return DataObject(
            path=self._path,
            object_id=self._object_id,
            stored_size=self.stored_size,
            stored_sha256=self._stored.hexdigest(),
            text_size=self.text_size,
            text_root=self._text.hexdigest(),
            codec=self._codec,
            chunk_log2=CHUNK_LOG2 if self._sealer is not None else None,
        )

    def read_back(self, store: Store, tracker: ProgressTracker, stop: StopFlag) -> None:
        """Do what `check_stored` does for the finished object, but in several threads."""
        with store.read(self._path) as pieces:
            if not self._stored.matches(tracked(pieces, tracker, stop), _THREADS):
                raise _wrong_digest(self._path)

    def _seal(self, data: bytes) -> None:
        if self._sealer is None:
            self._store(data)
            return
        for sealed in self._sealer.update(data):
            self._store(sealed)

    def _store(self, data: bytes) -> None:
        if data:
            self._stored.update(data)
            self.stored_size += len(data)
            self._upload.write(data)


def _deflate_blocks(chunk: bytes) -> bytes:
    """Return deflate blocks that end on a byte boundary and are not final, so that another chunk's can follow."""
    deflate = isal_zlib.compressobj(_LEVEL, wbits=_RAW_WBITS)
    return deflate.compress(chunk) + deflate.flush(isal_zlib.Z_SYNC_FLUSH)


def tracked(pieces: Iterable[bytes], tracker: ProgressTracker, stop: StopFlag) -> Iterator[bytes]:
    """Pass the pieces on, and count them as progress. Raises Unavailable (Cancelled)."""
    for piece in pieces:
        stop.check()
        yield piece
        tracker.add(len(piece))


def unpack(store: Store, expected: DataObject, dek: Dek | None, context: dict[str, object]) -> Iterator[bytes]:
    """Yield the object's SQL text in pieces and check it against the manifest.

    Each piece of an encrypted object is authenticated before it is yielded. The text is known to be complete only when
    the iterator ends without an error. Raises Corrupt (ObjectCorrupt, ObjectMissing), naming the object.
    """
    stored = hashlib.sha256()
    text = TextDigest() if expected.text_root is not None else hashlib.sha256()
    stored_size = text_size = 0

    def pieces() -> Iterator[bytes]:
        nonlocal stored_size
        opener = Opener(dek, context=context) if dek is not None else None
        with store.read(expected.path) as incoming:
            for piece in incoming:
                stored.update(piece)
                stored_size += len(piece)
                if opener is None:
                    yield piece
                else:
                    yield from opener.update(piece)
        if opener is not None:
            yield opener.finish()
            assert opener.header is not None
            if opener.header.object_id != expected.object_id:
                raise _corrupt(expected.path, "its object ID does not match the manifest")

    plain = inflate(pieces(), expected.path) if expected.codec == "gzip" else pieces()
    try:
        for piece in plain:
            text.update(piece)
            text_size += len(piece)
            yield piece
    except (Corrupt, Refused) as error:
        if isinstance(error, Corrupt) and error.reason == Reason.OBJECT_MISSING:
            raise
        if isinstance(error, Refused) and error.reason not in (Reason.WRONG_KEY, Reason.VERSION_UNSUPPORTED):
            raise  # an error from the store
        # The manifest is authentic and has the right key and version, so the object must have been altered.
        raise _corrupt(expected.path, str(error)) from error

    if stored_size != expected.stored_size:
        raise _corrupt(expected.path, f"it has {stored_size} bytes instead of {expected.stored_size}")
    if stored.hexdigest() != expected.stored_sha256:
        raise _corrupt(expected.path, "its SHA-256 does not match the manifest")
    if text_size != expected.text_size or text.hexdigest() != (expected.text_root or expected.text_sha256):
        raise _corrupt(expected.path, "its content does not match the manifest")


def is_whole(store: Store, expected: DataObject) -> bool:
    """Return whether the stored object has the expected size and object id. Only its start is read."""
    if store.size(expected.path) != expected.stored_size:
        return False
    if expected.object_id is None:
        return True
    head = read_head(store, expected.path, _HEADER_READ_BYTES)
    length = int.from_bytes(head[_HEADER_LENGTH_FIELD], "big")
    return Header.parse(head[:length]).object_id == expected.object_id


def check_stored(store: Store, expected: DataObject, tracker: ProgressTracker, stop: StopFlag) -> None:
    """Read the object and compare its SHA-256, without decrypting it. Raises Corrupt (ObjectCorrupt, ObjectMissing)."""
    digest = hashlib.sha256()
    with store.read(expected.path) as pieces:
        for piece in tracked(pieces, tracker, stop):
            digest.update(piece)
    if digest.hexdigest() != expected.stored_sha256:
        raise _wrong_digest(expected.path)


def _wrong_digest(path: str) -> Corrupt:
    return Corrupt(f"The SHA-256 of the object {path} does not match the manifest.", reason=Reason.OBJECT_CORRUPT)


def inflate(packed: Iterator[bytes], path: str) -> Iterator[bytes]:
    """Decompress one gzip member in pieces of bounded size. Raises Corrupt (ObjectCorrupt), naming `path`."""
    stream = isal_zlib.decompressobj(wbits=_GZIP_WBITS)
    try:
        for piece in packed:
            if stream.eof and piece:
                raise _corrupt(path, "there is extra data after the end of its gzip stream")
            data = piece
            while data:
                if out := stream.decompress(data, _PIECE_BYTES):
                    yield out
                data = stream.unconsumed_tail
            if stream.unused_data:
                raise _corrupt(path, "there is extra data after the end of its gzip stream")
        while out := stream.flush():
            yield out
    except isal_zlib.error as error:  # type: ignore[misc] # the stub does not declare it as a class
        raise _corrupt(path, f"its gzip stream is corrupt ({error})") from None
    if not stream.eof:
        raise _corrupt(path, "its gzip stream is truncated")


def _corrupt(path: str, cause: str) -> Corrupt:
    return Corrupt(f"{path}: {cause}", reason=Reason.OBJECT_CORRUPT)
