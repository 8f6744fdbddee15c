"""Replace a database by a checked file, so that a crash leaves either the whole old or the whole new database.

SQLite applies any -wal or -journal file that it finds beside a database, even that of an earlier file. The old database
is therefore first made self-contained. Its -wal, -shm and -journal files are then removed, and one rename switches to
the new file.

An idle connection would keep reading the file that was renamed away. Where one cannot be ruled out, SQLite writes the
new pages into the old file instead, in one transaction, which every connection notices.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import apsw

from matriarch.backup.sqlite import in_use
from matriarch.common.errors import Refused
from matriarch.common.files import fsync
from matriarch.common.folder_owner import inherit_owner
from matriarch.common.reasons import Reason
from matriarch.sql.sqlite.database import open_copy, translate_errors

_LOGS = ("-wal", "-journal")


def replace_database(path: Path, checked: Path, *, keep_old: bool = True) -> Path | None:
    """Move `checked`, a closed file on the same file system, to `path`. Return where the old database was kept.

    The new file gets the old one's mode and owner, or else its folder's owner.
    Raises Refused (DatabaseInUse, PermissionDenied).
    """
    path = path.resolve()  # a symbolic link keeps pointing at the database
    kept_path = _unused_name(path) if keep_old else None
    with translate_errors(path):
        if not path.exists():
            inherit_owner(checked)
            _switch(path, checked, kept_path)
            return None
        in_use.require_unused(path)
        if in_use.may_miss_connections(path):
            _overwrite(path, checked, kept_path)
            return kept_path
        _copy_permissions(path.stat(), checked)
        self_contained = _apply_logs(path)
        with in_use.locked(path):
            if self_contained and _has_content(Path(f"{path}-wal")):  # written since `_apply_logs`
                raise in_use.in_use(path)
            if kept_path is not None:
                _keep(path, kept_path)
            _switch(path, checked, kept_path)
    return kept_path


def _overwrite(path: Path, checked: Path, kept_path: Path | None) -> None:
    try:
        _write_pages(path, checked, kept_path)
    except (apsw.CorruptError, apsw.NotADBError):
        # SQLite cannot start a transaction in this file, but it can in an empty one.
        with in_use.locked(path):
            if kept_path is not None and not kept_path.exists():
                _copy(path, kept_path)
            _remove_logs(path, kept_path)
            os.truncate(path, 0)
        _write_pages(path, checked, None)
    checked.unlink()


def _write_pages(path: Path, checked: Path, kept_path: Path | None) -> None:
    try:
        with (
            contextlib.closing(open_copy(checked)) as source,
            contextlib.closing(apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READWRITE)) as target,
        ):
            # In WAL mode, the page size could not change. The new first page sets the journal mode again.
            target.execute("PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = DELETE").fetchall()
            target.execute("BEGIN EXCLUSIVE; COMMIT")  # The lock stays, so the kept file has the last write.
            if kept_path is not None:
                _copy(path, kept_path)
            with target.backup("main", source, "main") as backup:
                backup.step()
    except apsw.BusyError:
        raise in_use.in_use(path) from None


def _unused_name(path: Path) -> Path:
    stamp = f"{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"[:-3]  # to the millisecond
    return path.with_name(f"{path.name}.before-restore-{stamp}Z")


def _has_content(path: Path) -> bool:
    return path.exists() and path.stat().st_size > 0


def _copy_permissions(old: os.stat_result, new: Path) -> None:
    descriptor = os.open(new, os.O_RDONLY | os.O_NOFOLLOW)  # The folder's owner could put a link in its place.
    try:
        _copy_owner(old, descriptor)
        os.fchmod(descriptor, stat.S_IMODE(old.st_mode))
    finally:
        os.close(descriptor)


def _copy_owner(old: os.stat_result, new: int) -> None:
    try:
        os.fchown(new, old.st_uid, old.st_gid)
    except PermissionError:
        # Only root can give a file away. The owner keeps access if the group, which shares the file, stays the same.
        shared = old.st_mode & stat.S_IWGRP and old.st_gid in (os.getegid(), *os.getgroups())
        if shared:
            os.fchown(new, -1, old.st_gid)
        elif old.st_uid != os.geteuid():
            raise Refused(
                f"The database belongs to user {old.st_uid}, who would lose access to it. Restore as that user.",
                reason=Reason.PERMISSION_DENIED,
            ) from None


def _apply_logs(path: Path) -> bool:
    """Checkpoint the WAL, or roll back a crashed transaction. Return False if the database is too damaged for that."""
    if not _has_content(path):
        return False  # SQLite would delete the logs of an empty file
    try:
        with contextlib.closing(apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READWRITE)) as connection:
            connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
    except (apsw.CorruptError, apsw.NotADBError):
        return False
    except apsw.BusyError:
        raise in_use.in_use(path) from None
    return True


def _keep(path: Path, kept_path: Path) -> None:
    try:
        os.link(path, kept_path)
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS):
            raise
        _copy(path, kept_path)  # The file system has no hard links.


def _copy(path: Path, kept_path: Path) -> None:
    """Another process copies, because closing the file here would unlock it."""
    copy = subprocess.run(["cp", "-p", path, kept_path], capture_output=True, timeout=3600, check=False)
    if copy.returncode:
        kept_path.unlink(missing_ok=True)
        raise OSError(f"it cannot be copied to {kept_path}") from None
    fsync(kept_path)


def _switch(path: Path, checked: Path, kept_path: Path | None) -> None:
    fsync(checked)
    _remove_logs(path, kept_path)
    checked.replace(path)
    fsync(path.parent)


def _remove_logs(path: Path, kept_path: Path | None) -> None:
    for suffix in _LOGS:
        log = Path(f"{path}{suffix}")
        if kept_path is not None and _has_content(log):  # of a damaged or deleted database; it may help to salvage rows
            log.rename(f"{kept_path}{suffix}")
        log.unlink(missing_ok=True)
    Path(f"{path}-shm").unlink(missing_ok=True)
    fsync(path.parent)
