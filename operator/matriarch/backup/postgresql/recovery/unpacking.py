"""Read packs and verify them, either to restore the files or only to check a backup."""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TypeVar

from matriarch.backup.postgresql.basebackup.file_map import File, FileMap, Pack, Piece
from matriarch.backup.postgresql.basebackup.objects import Sealing, damaged_object_error, read_object
from matriarch.backup.postgresql.recovery import file_writer, reuse
from matriarch.backup.postgresql.recovery.merge import Destination, Merge, SourcePack, all_packs, spans
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.workers import work
from matriarch.decide.backup.failed_checks import Depth
from matriarch.repository import failed_checks, lineage
from matriarch.repository.catalog import Catalog
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.stores.base import Store

T = TypeVar("T")


def verify(
    store: Store,
    opened: OpenedManifest,
    tracker: ProgressTracker,
    stop: StopFlag,
    workers: int = 2,
    keys: tuple[Kek, ...] = (),
    *,
    chain: bool = True,
    known: Catalog | None = None,
) -> tuple[str, ...]:
    """Read a backup and its parents in full and verify every digest, without writing anything.

    Returns the names of the parents, with the full backup last. If `chain` is False, their data is not read and no
    names are returned. `keys` open the parents, and `known` holds the store's manifests if they were already read.
    Raises Corrupt, naming the object, or Refused.
    """
    tracker.step("Checking")
    merge_chain(store, opened, keys, known)  # Check that the parents have everything that it inherits.
    parent_names = []
    for link in lineage.links(store, opened, keys, known) if chain else [opened]:
        if link is not opened:
            parent_names.append(link.body.name)
        with failed_checks.recording(store, link.manifest, Depth.READ):
            sealing, contents = read_map(store, link)
            tracker.step("Checking", bytes_total=contents.size)
            read_packs(store, all_packs(sealing, contents), workers, tracker, stop)
    return tuple(parent_names)


def merge_chain(
    store: Store, opened: OpenedManifest, keys: tuple[Kek, ...], known: Catalog | None = None
) -> tuple[FileMap, list[SourcePack]]:
    """Return the file map to restore and the packs to read: all of a full backup's, or the needed ones of a chain.

    This reads every map of the chain and checks that every pack exists with the right size. Raises Corrupt or Refused.
    """
    with failed_checks.recording(store, opened.manifest, Depth.READ, is_complete=False):
        newest_sealing, newest_map = read_map(store, opened)
        merge = Merge(newest_map)
        sources = list[SourcePack]()
        for link in lineage.links(store, opened, keys, known):
            sealing, contents = (newest_sealing, newest_map) if link is opened else read_map(store, link)
            try:
                sources += merge.add(sealing, contents)
            except ValueError as error:
                raise damaged_object_error(link.body.object.path, str(error)) from None
        if not merge.is_complete:
            raise damaged_object_error(opened.body.object.path, "it inherits data, but does not name a parent backup")
    return newest_map, sources


def read_map(store: Store, opened: OpenedManifest) -> tuple[Sealing, FileMap]:
    """Read a backup's map and check that every pack it lists exists with the right size. Raises Corrupt."""
    body = opened.body
    sealing = Sealing(backup_id=body.id, origin=body.origin, dek=opened.dek, encryption=body.encryption)
    map_object = body.object
    size = map_object.text_size
    pack = Pack(
        path=map_object.path,
        object_id=map_object.object_id,
        stored_size=map_object.stored_size,
        stored_sha256=map_object.stored_sha256,
        size=size,
    )
    text = b"".join(bytes(piece) for piece in read_object(store, pack, sealing, "map"))
    if hashlib.sha256(text).hexdigest() != map_object.text_sha256:
        raise damaged_object_error(map_object.path, "its content does not match the manifest")
    contents = FileMap.from_json(text, backup=body.id)
    sizes = {e.key: e.size for e in store.list(map_object.path.rpartition("/")[0])}
    for pack in contents.packs:
        if pack.path not in sizes:
            raise Corrupt(f"The object {store.address}/{pack.path} is missing.", reason=Reason.OBJECT_MISSING)
        if sizes[pack.path] != pack.stored_size:
            raise damaged_object_error(pack.path, f"it has {sizes[pack.path]} bytes instead of {pack.stored_size}")
    return sealing, contents


def read_packs(
    store: Store,
    sources: Sequence[SourcePack],
    workers: int,
    tracker: ProgressTracker,
    stop: StopFlag,
    root: Path | None = None,
    old: reuse.ExistingDirectory | None = None,
    *,
    hash_decrypted: bool = True,
) -> None:
    """Read and verify the packs in `workers` threads. With `root`, write the pieces to files under it.

    Without `hash_decrypted`, the pieces of an encrypted pack are not hashed. Decryption has authenticated them, and the
    digest of the stored pack is still compared.
    """
    lock = threading.Lock()

    def write(piece: Piece, destination: Destination) -> file_writer.Writer:
        assert root is not None
        return file_writer.Writer(root, destination.file, spans(piece, destination))

    def reuse_pack(old: reuse.ExistingDirectory, source: SourcePack) -> bool:
        read = 0

        def on_read(size: int) -> None:
            nonlocal read
            stop.check()
            read += size
            tracker.add(size)

        reused_bytes = reuse.copy_pack(old, source, write, on_read)
        # Count the whole pack as done, or undo its progress because the download will count it.
        tracker.count((source.pack.size if reused_bytes is not None else 0) - read)
        with lock:
            tracker.reused += reused_bytes or 0
        return reused_bytes is not None

    def read_pack(_: int, source: SourcePack) -> None:
        if old is not None and reuse_pack(old, source):
            return

        def writer(piece: Piece) -> file_writer.Writer | None:
            destination = source.places.get(piece.at)
            return write(piece, destination) if root is not None and destination is not None else None

        splitter = _PackSplitter(
            source.pack, source.pieces, writer, hashes=hash_decrypted or source.sealing.dek is None
        )
        try:
            for data in read_object(store, source.pack, source.sealing, "pack"):
                stop.check()
                splitter.take(data)
                tracker.add(len(data))
            splitter.finish()
        finally:
            splitter.close()

    work(spread_packs(sources, workers), workers, lambda: read_pack, stop)


def spread_packs(sources: Sequence[T], workers: int) -> list[T]:
    """Reorder the packs so that each worker starts in a different part of the list.

    Adjacent packs hold parts of the same file, and only one writer at a time can hold that file's lock.
    """
    packs_per_worker = -(-len(sources) // max(1, workers))
    return [
        sources[index] for first in range(packs_per_worker) for index in range(first, len(sources), packs_per_worker)
    ]


class _PackSplitter:
    """Split the content of a pack into its pieces, and verify and write each one."""

    def __init__(
        self,
        pack: Pack,
        pieces: tuple[tuple[File, Piece], ...],
        writer: Callable[[Piece], file_writer.Writer | None],
        *,
        hashes: bool,
    ) -> None:
        self._hashes = hashes
        self._pack = pack
        self._open_writer = writer
        self._pieces: Iterator[tuple[File, Piece]] = iter(pieces)
        self._current: tuple[File, Piece] | None = None
        self._writer: file_writer.Writer | None = None
        self._digest = hashlib.sha256()
        self._piece_offset = 0

    def take(self, data: memoryview) -> None:
        while data:
            if self._current is None and not self._begin():
                raise damaged_object_error(self._pack.path, "it has extra data after its last piece")
            assert self._current is not None
            _, piece = self._current
            part = data[: piece.size - self._piece_offset]
            data = data[len(part) :]
            if self._hashes:
                self._digest.update(part)
            if self._writer is not None:
                self._writer.write(part, self._piece_offset)
            self._piece_offset += len(part)
            if self._piece_offset == piece.size:
                self._end()

    def _begin(self) -> bool:
        self._current = next(self._pieces, None)
        if self._current is None:
            return False
        self._writer = self._open_writer(self._current[1])
        self._digest = hashlib.sha256()
        self._piece_offset = 0
        return True

    def _end(self) -> None:
        assert self._current is not None
        file, piece = self._current
        if self._hashes and self._digest.hexdigest() != piece.sha256:
            raise damaged_object_error(self._pack.path, f"the SHA-256 of {file.path} does not match the backup")
        self.close()
        self._current = None

    def finish(self) -> None:
        if self._current is not None or next(self._pieces, None) is not None:
            raise damaged_object_error(self._pack.path, "it ends before its last piece")

    def close(self) -> None:
        if self._writer is not None:
            self._writer.close()
            self._writer = None
