"""Write and read the objects of a physical backup: independent zstd frames in an optionally encrypted stream.

Each frame holds at most 1 MiB, which bounds the reader's memory, and `zstd -d` can read a whole decrypted object. This
module handles the digest of the stored bytes. The digests of the content are in the file map.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from types import TracebackType
from typing import IO, Any, Self, cast

import zstandard

from matriarch.backup.postgresql.basebackup.file_map import Pack
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.repository.crypto.format import Header, Opener, Sealer
from matriarch.repository.crypto.keys import Dek
from matriarch.repository.manifest import object_context
from matriarch.repository.manifest_body import Encryption, Origin
from matriarch.repository.stores.base import Store

FRAME_BYTES = 1 << 20  # Maximum bytes of plaintext in a frame.


@dataclass(frozen=True, slots=True, kw_only=True)
class Sealing:
    """The identity and encryption that all objects of one backup share. `dek` is None if it is unencrypted."""

    backup_id: str
    origin: Origin
    dek: Dek | None
    encryption: Encryption | None

    @property
    def ending(self) -> str:
        return ".zst.enc" if self.dek is not None else ".zst"

    def pack(self, number: int) -> str:
        return f"{folder(self.backup_id)}/{number:06d}.pack{self.ending}"

    @property
    def map(self) -> str:
        return f"{folder(self.backup_id)}/map.json{self.ending}"

    def context(self, path: str, role: str) -> dict[str, Any]:
        return object_context(origin=self.origin, backup_id=self.backup_id, path=path, codec="zstd", role=role)


def folder(backup_id: str) -> str:
    """Return the key prefix of all objects of a physical backup."""
    return f"physical/{backup_id}"


class ObjectWriter:
    """Write frames to one object. Leaving the context without `finish` aborts the upload and stores nothing."""

    def __init__(
        self,
        store: Store,
        path: str,
        context: Mapping[str, Any],
        sealing: Sealing,
        compressor: zstandard.ZstdCompressor,
        *,
        estimate: int,
    ) -> None:
        self._path = path
        self._compressor = compressor
        self._sealer: Sealer | None = None
        self._object_id: str | None = None
        self._stored = hashlib.sha256()
        self._size = self._stored_size = 0
        self._upload = store.upload(path, estimate=estimate)
        if sealing.dek is not None:
            assert sealing.encryption is not None
            header = Header.create(sealing.dek, context, "zstd")
            self._object_id = header.object_id
            self._sealer = Sealer(header, sealing.dek, sealing.encryption.slots)
            self._store(self._sealer.prologue)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._upload.abort()  # This does nothing after `finish`.

    def write(self, frame: bytes | memoryview) -> None:
        """Compress and store one frame of at most FRAME_BYTES bytes."""
        packed = self._compressor.compress(frame)
        self._size += len(frame)
        if self._sealer is None:
            self._store(packed)
            return
        for sealed in self._sealer.update(packed):
            self._store(sealed)

    def finish(self) -> Pack:
        """Complete the upload, which makes the object visible. Raises ObjectExists."""
        if self._sealer is not None:
            self._store(self._sealer.finish())
        self._upload.finish()
        return Pack(
            path=self._path,
            object_id=self._object_id,
            stored_size=self._stored_size,
            stored_sha256=self._stored.hexdigest(),
            size=self._size,
        )

    def _store(self, data: bytes) -> None:
        self._stored.update(data)
        self._stored_size += len(data)
        self._upload.write(data)


class _Source:
    """A file-like reader for zstandard that hashes and decrypts a stored object as it is read."""

    def __init__(self, store: Store, wanted: Pack, sealing: Sealing, role: str) -> None:
        self.digest = hashlib.sha256()
        self.size = 0
        self._pieces = self._opened(store, wanted, sealing, role)
        self._current_piece = b""
        self._at = 0

    def _opened(self, store: Store, pack: Pack, sealing: Sealing, role: str) -> Iterator[bytes]:
        opener = Opener(sealing.dek, context=sealing.context(pack.path, role)) if sealing.dek is not None else None
        with store.read(pack.path) as incoming:
            for piece in incoming:
                self.digest.update(piece)
                self.size += len(piece)
                if opener is None:
                    yield piece
                else:
                    yield from opener.update(piece)
        if opener is not None:
            yield opener.finish()
            assert opener.header is not None
            if opener.header.object_id != pack.object_id:
                raise damaged_object_error(pack.path, "its object ID does not match the backup")

    def read(self, size: int = -1) -> bytes:
        while self._at >= len(self._current_piece):
            piece = next(self._pieces, None)
            if piece is None:
                return b""
            self._current_piece = piece
            self._at = 0
        part = self._current_piece[self._at :] if size < 0 else self._current_piece[self._at : self._at + size]
        self._at += len(part)
        return part


def read_object(store: Store, pack: Pack, sealing: Sealing, role: str) -> Iterator[memoryview]:
    """Yield the object's content in chunks, each authenticated and valid until the next one is requested.

    The object is known to be complete, with no extra data, only when the iterator ends without an error. Raises Corrupt
    (ObjectCorrupt, ObjectMissing), naming the object.
    """
    source = _Source(store, pack, sealing, role)
    buffer = memoryview(bytearray(FRAME_BYTES))
    size = 0
    try:
        reader = zstandard.ZstdDecompressor(max_window_size=1 << 23).stream_reader(
            cast(IO[bytes], source), read_size=FRAME_BYTES, read_across_frames=True
        )
        while count := reader.readinto(buffer):
            size += count
            if size > pack.size:
                raise damaged_object_error(pack.path, f"its content exceeds the expected {pack.size} bytes")
            yield buffer[:count]
    except (Corrupt, Refused, zstandard.ZstdError) as error:
        reason = getattr(error, "reason", None)
        if reason == Reason.OBJECT_MISSING or isinstance(error, DamagedObject):
            raise
        if isinstance(error, Refused) and reason not in (Reason.WRONG_KEY, Reason.VERSION_UNSUPPORTED):
            raise  # The error came from the store.
        # The map is authentic and has the right key and version, so an object that contradicts it was altered.
        raise damaged_object_error(pack.path, str(error)) from error
    if source.size != pack.stored_size:
        raise damaged_object_error(pack.path, f"it has {source.size} bytes instead of {pack.stored_size}")
    if source.digest.hexdigest() != pack.stored_sha256:
        raise damaged_object_error(pack.path, "its SHA-256 does not match the backup")
    if size != pack.size:
        raise damaged_object_error(pack.path, f"its content has {size} bytes instead of {pack.size}")


class DamagedObject(Corrupt):
    """A failed check whose message already names the object."""


def damaged_object_error(path: str, cause: str) -> DamagedObject:
    return DamagedObject(f"{path}: {cause}", reason=Reason.OBJECT_CORRUPT)
