"""Create files and folders that belong to the owner of the folder in which they lie.

After `sudo matriarch restore`, the application must still be able to open its database, and its user must still be able
to back up. Only root can give files away, so for other users these functions are the plain system calls.

The folder's owner can replace its entries at any time. Ownership is therefore changed through a descriptor, and never
through a symbolic link.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Literal

_ROOT = 0
# FAT and SMB have no owners, NFS may squash root, and a user namespace may not map the owner.
_CANNOT_CHANGE_OWNER = (errno.EPERM, errno.EINVAL, errno.EOPNOTSUPP, errno.ENOSYS)


def make_folder(path: Path, mode: int = 0o777, *, parents: bool = True, exist_ok: bool = True) -> None:
    """Like `Path.mkdir`, but with other defaults. An existing folder keeps its owner."""
    if parents and not path.parent.exists():
        make_folder(path.parent)
    try:
        path.mkdir(mode)
    except OSError:  # A read-only file system may report that first.
        if not (exist_ok and path.is_dir()):
            raise
        return
    inherit_owner(path)


def open_descriptor(path: Path, flags: int, mode: int = 0o600) -> int:
    """Like `os.open` with O_CREAT. An existing file keeps its owner."""
    flags |= os.O_CREAT
    if not _is_foreign(path.parent):
        return os.open(path, flags, mode)
    with _opened_folder(path) as folder:
        try:
            descriptor = os.open(path.name, flags | os.O_EXCL, mode, dir_fd=folder)
        except FileExistsError:
            if flags & os.O_EXCL:
                raise
            return os.open(path.name, flags | os.O_NOFOLLOW, mode, dir_fd=folder)
        try:
            _give(descriptor, os.fstat(folder))
        except OSError:  # for example, the owner's quota is used up
            os.close(descriptor)
            os.unlink(path.name, dir_fd=folder)
            raise
        return descriptor


def open_file(path: Path, how: Literal["wb", "xb", "ab"], mode: int = 0o666) -> IO[bytes]:
    """Like `open`. `mode` has the permissions of a new file."""
    return open(path, how, opener=lambda _, flags: open_descriptor(path, flags, mode))


def write_file(path: Path, content: bytes) -> None:
    with open_file(path, "wb") as file:
        file.write(content)


def create_if_missing(path: Path, mode: int = 0o644) -> None:
    """Create an empty file for SQLite to open. An existing one is not opened: closing it would drop SQLite's locks."""
    with contextlib.suppress(FileExistsError):
        open_file(path, "xb", mode).close()


def inherit_owner(path: Path) -> None:
    """Give a file or folder that this process has just created to the owner of its folder."""
    if _is_foreign(path.parent):
        with _opened_folder(path) as folder:
            _give_entry(path.name, folder)


def pass_owner_down(top: Path) -> None:
    """Give everything below `top`, all of which this process has just created, to the owner of `top`."""
    if _is_foreign(top):
        for _, folders, files, folder in os.fwalk(top.resolve()):
            for name in (*folders, *files):
                _give_entry(name, folder)


def _is_foreign(folder: Path) -> bool:
    """Return whether this process is root's, and the folder is another user's."""
    return os.geteuid() == _ROOT and folder.exists() and folder.stat().st_uid != _ROOT


@contextlib.contextmanager
def _opened_folder(entry: Path) -> Iterator[int]:
    descriptor = os.open(entry.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    except OSError as error:
        error.filename = str(entry)  # Calls relative to a descriptor report only the last part.
        raise
    finally:
        os.close(descriptor)


def _give_entry(name: str, folder: int) -> None:
    if stat.S_ISLNK(os.lstat(name, dir_fd=folder).st_mode):
        return
    descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)
    try:
        status = os.fstat(descriptor)
        has_other_names = not stat.S_ISDIR(status.st_mode) and status.st_nlink > 1
        if status.st_uid == _ROOT and not has_other_names:
            _give(descriptor, os.fstat(folder))
    finally:
        os.close(descriptor)


def _give(descriptor: int, folder: os.stat_result) -> None:
    try:
        os.fchown(descriptor, folder.st_uid, folder.st_gid)
    except OSError as error:
        if error.errno not in _CANNOT_CHANGE_OWNER:
            raise
