"""Copy data from an existing data directory instead of downloading it (delta restore).

A pack is skipped if the directory has every needed piece of it, verified by the SHA-256 in the map. Modification times
and sizes are unreliable, and a page can have the same LSN on two timelines.

The directory may be damaged or belong to a running server, so it can change at any time. Data is therefore never read a
second time after it has been verified. The digest covers the very buffer that was written or, if the file system can
clone extents, the content of the new file after cloning. Data that fails the check is already in the new file. The pack
is then downloaded and overwrites all of it.

Anything unreadable is downloaded too: a missing or short file, a non-regular file, a path with a symbolic link, or a
disk error. The existing directory is never modified.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import hashlib
import os
import stat
import struct
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from matriarch.backup.postgresql.basebackup.file_map import Piece
from matriarch.backup.postgresql.basebackup.objects import FRAME_BYTES
from matriarch.backup.postgresql.recovery.file_writer import Writer
from matriarch.backup.postgresql.recovery.merge import Destination, SourcePack, Span, spans
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

MIN_CLONE_BYTES = 256 << 10  # Minimum bytes to clone. Many small extents would make a file slow to read.

_ROOT = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_FOLDER = _ROOT | os.O_NOFOLLOW
_FILE = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC  # O_NONBLOCK keeps a FIFO from blocking the open.
_FICLONERANGE = 0x4020940D  # linux/fs.h
_CLONING_UNSUPPORTED = {errno.EOPNOTSUPP, errno.ENOTTY, errno.ENOSYS, errno.EXDEV, errno.EPERM}


def check_directories(old: Path, new: Path) -> None:
    """Raise Refused unless `old` is a readable directory, and neither of `old` and `new` contains the other."""
    try:
        os.close(os.open(old, _ROOT))
    except OSError as error:
        raise Refused(
            f"Cannot reuse files from {old} ({error.strerror}); specify a readable data directory, or restore "
            "without reuse.",
            reason=Reason.BAD_SPEC,
        ) from None
    resolved_old = old.resolve()
    resolved_new = new.resolve()
    if resolved_old.is_relative_to(resolved_new) or resolved_new.is_relative_to(resolved_old):
        raise Refused(
            f"Cannot reuse files from {old} because it overlaps the destination {new}; restore into a "
            "separate directory.",
            reason=Reason.BAD_SPEC,
        )


class ExistingDirectory:
    """The directory from which data is reused."""

    def __init__(self, root: int) -> None:
        self._root = root
        self._can_clone = True

    def open(self, path: str) -> int | None:
        """Open a regular file without following symbolic links. Return None if that fails."""
        *folders, name = path.split("/")
        with contextlib.ExitStack() as open_folders:
            folder_fd = self._root
            try:
                for folder in folders:
                    folder_fd = os.open(folder, _FOLDER, dir_fd=folder_fd)
                    open_folders.callback(os.close, folder_fd)
                fd = os.open(name, _FILE, dir_fd=folder_fd)
            except OSError:
                return None
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            os.close(fd)
            return None
        return fd

    def reaches(self, path: str, end: int) -> bool:
        fd = self.open(path)
        if fd is None:
            return False
        try:
            return os.fstat(fd).st_size >= end
        except OSError:
            return False
        finally:
            os.close(fd)

    def clone(self, fd: int, into: int, span: Span) -> bool:
        """Clone the span's extents into the new file. Return False, with nothing cloned, if that is not possible."""
        if not self._can_clone:
            return False
        try:
            fcntl.ioctl(into, _FICLONERANGE, struct.pack("=qQQQ", fd, span.offset, span.size, span.offset))
        except OSError as error:
            # Other errors affect only this range. A fault in the new file shows up when it is written.
            self._can_clone = error.errno not in _CLONING_UNSUPPORTED
            return False
        return True


@contextlib.contextmanager
def opened(directory: Path | None) -> Iterator[ExistingDirectory | None]:
    """Open the directory for reuse. Yield None if none was given or it cannot be opened."""
    try:
        root = os.open(directory, _ROOT) if directory is not None else None
    except OSError:
        root = None
    if root is None:
        yield None
        return
    try:
        yield ExistingDirectory(root)
    finally:
        os.close(root)


def copy_pack(
    old: ExistingDirectory,
    source: SourcePack,
    writer: Callable[[Piece, Destination], Writer],
    on_read: Callable[[int], None],
) -> int | None:
    """Copy the needed pieces of a pack from `old`. Return the bytes copied, or None if the pack must be downloaded.

    `on_read` receives the size of each chunk that is read, and can raise to abort the restore. Only errors in the new
    directory raise OSError.
    """
    needed_pieces = [(piece, source.places[piece.at]) for _, piece in source.pieces if piece.at in source.places]
    if not all(old.reaches(destination.file.path, piece.end) for piece, destination in needed_pieces):
        return None
    buffer = memoryview(bytearray(FRAME_BYTES))
    copied_bytes = 0
    for piece, destination in needed_pieces:
        fd = old.open(destination.file.path)
        if fd is None:
            return None
        try:
            if not _copy_piece(old, fd, piece, destination, writer, buffer, on_read):
                return None
        finally:
            os.close(fd)
        copied_bytes += sum(span.size for span in spans(piece, destination))
    return copied_bytes


def _copy_piece(
    old: ExistingDirectory,
    fd: int,
    piece: Piece,
    destination: Destination,
    writer: Callable[[Piece, Destination], Writer],
    buffer: memoryview,
    on_read: Callable[[int], None],
) -> bool:
    output = writer(piece, destination)
    digest = hashlib.sha256()
    is_verified = False
    try:
        for part in parts(piece, destination, os.fstatvfs(output.fd).f_bsize):
            cloned = part.clone and old.clone(fd, output.fd, part.span)
            position = part.span.at
            for data in _read(output.fd if cloned else fd, part.span, buffer):
                on_read(len(data))
                digest.update(data)
                if not cloned:
                    output.write(data, position)
                position += len(data)
            if position < part.span.at + part.span.size:
                return False
        is_verified = digest.hexdigest() == piece.sha256
        return is_verified
    finally:
        output.close(good=is_verified)


def _read(fd: int, span: Span, buffer: memoryview) -> Iterator[memoryview]:
    """Yield the span's data, stopping early at end of file or on a read error.

    Errors are ignored for the new file too, because its cloned extents are those of the old directory.
    """
    bytes_read = 0
    while bytes_read < span.size:
        try:
            count = os.preadv(fd, [buffer[: span.size - bytes_read]], span.offset + bytes_read)
        except OSError:
            return
        if not count:
            return
        yield buffer[:count]
        bytes_read += count


@dataclass(frozen=True, slots=True)
class Part:
    """A part of a piece. `clone` is True if its extents may be cloned."""

    span: Span
    clone: bool


def parts(piece: Piece, destination: Destination, block: int) -> Iterator[Part]:
    """Split a whole piece into parts, in order. The digest covers all of it, even if only some is needed. Pure.

    `block` is the file system's block size in bytes. Only whole blocks of fully needed pieces are cloned. In other
    pieces, some pages come from another pack, which may have been written already.
    """
    all_spans = spans(piece, Destination(destination.file, sys.maxsize))
    is_fully_needed = spans(piece, destination) == all_spans
    for span in all_spans:
        # The first and the last block boundary in the span, relative to its start.
        begin = -(-span.offset // block) * block - span.offset
        end = (span.offset + span.size) // block * block - span.offset
        if not is_fully_needed or end - begin < MIN_CLONE_BYTES:
            yield Part(span, clone=False)
            continue
        for start, stop, clone in ((0, begin, False), (begin, end, True), (end, span.size, False)):
            if start < stop:
                yield Part(Span(span.at + start, stop - start, span.offset + start), clone)
