"""The store for a local directory, such as a mounted volume or an external disk.

An object is published by link(2) from a synced temporary file, which is atomic and never replaces another. On file
systems without hard links, an existence check and a rename are used instead. Only the engine's random names then keep
two writers apart.

Backups, change sets and WAL leave the disk's reserve free, because the database may be on the same disk. Small records
may use it: without them, no backup could be completed, marked as damaged or deleted.
"""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from matriarch.common.disk_reserve import disk_space
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.folder_owner import make_folder, open_descriptor
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.common.store_kinds import LOCAL_PATH
from matriarch.common.volume_usage import file_system_type
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.base import Entry, ObjectExists, UnfinishedUpload, is_stray

_PART = ".part"
_PIECE_BYTES = 1 << 20
_WRITEBACK_BYTES = 8 << 20  # bytes
_CLOSED = -1  # in place of a file descriptor, whose number the system may reuse
_NO_LINKS = {errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS, errno.EMLINK}


class LocalDirectory:
    """Implements `base.Store`. Files are 0600 and directories 0700, because backups may be unencrypted."""

    def __init__(self, spec: LocalStore) -> None:
        self._root = Path(spec.path)
        self._base = self._root / spec.prefix if spec.prefix else self._root
        self._colons: bool | None = None

    @property
    def address(self) -> str:
        return str(self._base)

    def check(self) -> None:
        if not self._root.is_dir():
            raise Refused(
                f"The directory {self._root} does not exist; create it, or mount its volume.",
                reason=Reason.BUCKET_MISSING,
            )
        with _translate_errors(self._base), contextlib.suppress(FileNotFoundError):
            os.scandir(self._base).close()

    def get(self, key: str) -> bytes | None:
        path = self._path(key)
        with _translate_errors(path):
            try:
                return path.read_bytes()
            except (FileNotFoundError, NotADirectoryError):
                return None

    @contextmanager
    def read(self, key: str) -> Iterator[Iterator[bytes]]:
        path = self._path(key)
        with _translate_errors(path):
            try:
                file = path.open("rb", buffering=0)
            except (FileNotFoundError, NotADirectoryError):
                raise Corrupt(f"The object {path} is missing.", reason=Reason.OBJECT_MISSING) from None

        def pieces() -> Iterator[bytes]:
            with _translate_errors(path):
                while piece := file.read(_PIECE_BYTES):
                    yield piece

        with file:
            yield pieces()

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        folder, _, name = key.partition("/")
        if folder == "manifests":  # create tombstones/ while there is space: a directory needs a block
            with _translate_errors(self._base):
                make_folder(self._base, 0o700)
                make_folder(self._base / "tombstones", 0o700)
        is_new_wal = folder in ("wal", "open") and if_absent
        try:
            self._write(key, data, replace=not if_absent, keeps_reserve=is_new_wal)
        except Unavailable as error:
            full = error.reason == Reason.STORE_FULL
            if not (full and folder == "tombstones" and self._link(f"manifests/{name}", key, data)):
                raise

    def _write(self, key: str, data: bytes, *, replace: bool, keeps_reserve: bool) -> None:
        upload = _LocalUpload(self._base, self._path(key), replace=replace, keeps_reserve=keeps_reserve)
        try:
            upload.write(data)
            upload.finish()
        except BaseException:
            upload.abort()
            raise

    def _link(self, source: str, key: str, data: bytes) -> bool:
        """Hard-link `key` to `source` if that holds `data`, and return whether it worked. Raises ObjectExists.

        This lets a backup be deleted from a full volume: deletion starts with a tombstone, a copy of the manifest.
        """
        if self.get(source) != data:
            return False
        path = self._path(key)
        try:
            os.utime(self._path(source))  # a tombstone's age shows whether the deletion is still running
            os.link(self._path(source), path)
            _sync_folder(path.parent)
        except FileExistsError:
            raise ObjectExists(path) from None
        except OSError:
            return False
        return True

    def upload(self, key: str, *, estimate: int, part: int | None = None) -> _LocalUpload:
        return _LocalUpload(self._base, self._path(key), replace=False, keeps_reserve=True)

    def size(self, key: str) -> int | None:
        path = self._path(key)
        with _translate_errors(path):
            try:
                return path.stat().st_size
            except (FileNotFoundError, NotADirectoryError):
                return None

    def list(self, folder: str, *, after: str = "") -> Iterator[Entry]:
        for key, path in self._files(folder, after):
            if not key.endswith(_PART) and not is_stray(key):
                with contextlib.suppress(FileNotFoundError):  # deleted after the listing
                    stat = path.stat()
                    yield Entry(key, stat.st_size, datetime.fromtimestamp(stat.st_mtime, UTC))

    def delete(self, key: str) -> None:
        path = self._path(key)
        with _translate_errors(path), contextlib.suppress(FileNotFoundError, NotADirectoryError):
            path.unlink()
            _sync_folder(path.parent)

    def unfinished(self) -> Iterator[UnfinishedUpload]:
        for _, path in self._files(""):
            if path.name.endswith(_PART):
                with contextlib.suppress(FileNotFoundError):
                    begun = datetime.fromtimestamp(path.stat().st_mtime, UTC)
                    name = path.name.removeprefix(".").rsplit(".", 2)[0]
                    yield UnfinishedUpload(self._key(path.with_name(name)), str(path), begun)

    def discard(self, upload: UnfinishedUpload) -> None:
        Path(upload.id).unlink(missing_ok=True)

    def now(self) -> datetime:
        return datetime.now(UTC)

    def _files(self, folder: str, after: str = "") -> Iterator[tuple[str, Path]]:
        """Yield the files whose keys follow `after`, in a bucket's order. Earlier directories are not opened."""
        top = self._base / folder
        prefix = f"{folder}/" if folder else ""
        names = []
        with _translate_errors(top), contextlib.suppress(FileNotFoundError), os.scandir(top) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    if self._decoded(f"{prefix}{entry.name}/\U0010ffff") > after:
                        names.append(f"{entry.name}/")
                elif self._decoded(prefix + entry.name) > after and not entry.is_dir():
                    names.append(entry.name)
        for name in sorted(names):
            if name.endswith("/"):
                yield from self._files(prefix + name.removesuffix("/"), after)
            else:
                yield self._decoded(prefix + name), top / name

    def _path(self, key: str) -> Path:
        parts = key.split("/")
        if any(part in ("", ".", "..") for part in parts):
            raise Refused(f"{key!r} is not a valid object key.", reason=Reason.STORE_REFUSED)
        if ":" in key and not self._allows_colons():
            parts = [part.replace(":", "%3A") for part in parts]
        return self._base.joinpath(*parts)

    def _key(self, path: Path) -> str:
        return self._decoded(path.relative_to(self._base).as_posix())

    def _decoded(self, key: str) -> str:
        return key if "%3A" not in key or self._allows_colons() else key.replace("%3A", ":")

    def _allows_colons(self) -> bool:
        """Return whether file names may contain `:`, which FAT and SMB reject. A probe file tests this once."""
        if self._colons is None:
            probe = self._base / f".probe:{secrets.token_hex(4)}{_PART}"
            try:
                probe.touch(mode=0o600, exist_ok=False)
            except OSError as error:
                # The directory may be read-only or missing. In that case, infer the answer from existing names.
                refused = error.errno in (errno.EINVAL, errno.EIO)
                self._colons = not refused and not any(self._base.glob("logical/*%3A*"))
                return self._colons
            probe.unlink(missing_ok=True)
            self._colons = True
        return self._colons


class _WritesInProgress:
    """Counts the bytes that parallel uploads are about to write, which the disk's free space does not show yet."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._bytes = 0

    @contextmanager
    def including(self, count: int) -> Iterator[int]:
        with self._lock:
            self._bytes += count
            total = self._bytes
        try:
            yield total
        finally:
            with self._lock:
                self._bytes -= count


_WRITES = _WritesInProgress()


class _LocalUpload:
    def __init__(self, store: Path, path: Path, *, replace: bool, keeps_reserve: bool) -> None:
        self._store = store
        self._path = path
        self._replace = replace
        self._keeps_reserve = keeps_reserve
        self._part = path.with_name(f".{path.name}.{secrets.token_hex(8)}{_PART}")
        with _translate_errors(store):
            make_folder(path.parent, 0o700)
            self._fd = open_descriptor(self._part, os.O_WRONLY | os.O_EXCL, 0o600)
        self._size = self._writeback_from = 0
        self._is_xfs = keeps_reserve and file_system_type(store) == "xfs"

    def write(self, data: bytes) -> None:
        view = memoryview(data)
        try:
            while view:
                view = view[self._write_piece(view[:_PIECE_BYTES]) :]
        except MatriarchError:
            self.abort()  # The database may need the space before the caller has stopped its other threads.
            raise
        if sys.platform == "linux" and self._size - self._writeback_from >= _WRITEBACK_BYTES:
            # This advice starts writing dirty pages without waiting for them, which shortens the final fsync.
            with contextlib.suppress(OSError):
                os.posix_fadvise(self._fd, self._writeback_from, 0, os.POSIX_FADV_DONTNEED)
            self._writeback_from = self._size

    def _write_piece(self, piece: memoryview) -> int:
        with _translate_errors(self._store), _WRITES.including(len(piece)) as pending:
            if self._keeps_reserve:
                self._require_reserve(pending)
            if sys.platform == "linux" and self._is_xfs:
                # Otherwise XFS sets aside up to as much again behind a growing file, and counts it as used.
                os.posix_fallocate(self._fd, self._size, len(piece))
            written = os.write(self._fd, piece)
        self._size += written
        return written

    def _require_reserve(self, needed: int) -> None:
        space = disk_space(self._path.parent)
        if space is not None and not space.fits(needed):
            raise _full(self._store, f"backups leave the last {size(space.reserve)} of a disk free")

    def finish(self) -> None:
        with _translate_errors(self._store):
            os.fsync(self._fd)
            self._close()
            if self._replace:
                self._part.replace(self._path)
            else:
                self._publish()
            _sync_folder(self._path.parent)

    def _publish(self) -> None:
        try:
            os.link(self._part, self._path)
        except FileExistsError:
            raise ObjectExists(self._path) from None
        except OSError as error:
            if error.errno not in _NO_LINKS:
                raise
            if self._path.exists():
                raise ObjectExists(self._path) from None
            self._part.rename(self._path)
        else:
            self._part.unlink()

    def abort(self) -> None:
        self._close()
        with contextlib.suppress(OSError):
            self._part.unlink(missing_ok=True)

    def _close(self) -> None:
        descriptor, self._fd = self._fd, _CLOSED
        if descriptor != _CLOSED:
            os.close(descriptor)


def _sync_folder(folder: Path) -> None:
    fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    except OSError as error:
        if error.errno != errno.EINVAL:  # some network file systems cannot fsync a directory and sync it themselves
            raise
    finally:
        os.close(fd)


@contextmanager
def _translate_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise _explain(error, path) from error


def _full(path: Path, cause: str) -> Unavailable:
    more_space = "free some space on its disk, use a store on another disk"
    if path.is_relative_to(LOCAL_PATH):
        more_space = "expand its volume (`local.size`)"
    return Unavailable(
        f"The store at {path} is full ({cause}): {more_space}, or delete backups with `matriarch delete-backup`; "
        "retention deletes only after a good backup.",
        reason=Reason.STORE_FULL,
    )


def _explain(error: OSError, path: Path) -> MatriarchError:
    cause = os.strerror(error.errno) if error.errno else str(error)
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return _full(path, cause)
    if error.errno in (errno.EACCES, errno.EPERM, errno.EROFS):
        return Refused(
            f"Cannot access the store at {path} ({cause}); give this user permission to read there, and to "
            "write if the command changes the store.",
            reason=Reason.CREDENTIALS_REFUSED,
        )
    return Unavailable(f"I/O error in the store at {path} ({cause}).", reason=Reason.STORE_UNAVAILABLE)
