"""Open SQLite databases, explain their errors and count their rows. `reading` reads an application's database."""

from __future__ import annotations

import contextlib
import errno
import os
import pwd
import stat
from collections.abc import Iterator
from pathlib import Path

import apsw

from matriarch.common.cancellation import StopFlag
from matriarch.common.database_url import require_file
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.postgres.sql import quote
from matriarch.sql.sqlite.live_file import read_version, sidecar_path

BUSY_TIMEOUT = 30.0  # seconds to wait for another connection's lock
_STEPS_BETWEEN_POLLS = 100_000  # virtual machine instructions between two polls of the stop flag
_SHADOW_SUFFIXES = frozenset(
    ("config", "content", "data", "docsize", "idx", "node", "parent", "rowid", "segdir", "segments", "stat")
)


@contextlib.contextmanager
def translate_errors(what: Path | str) -> Iterator[None]:
    """Turn SQLite's and the file system's errors into MatriarchError. `what` names the database in the message."""
    try:
        yield
    except apsw.InterruptError:
        raise Unavailable("The operation was cancelled.", reason=Reason.CANCELLED) from None
    except apsw.NotADBError:
        raise Corrupt(
            f"{what} is not a SQLite database, or it is encrypted or its header is damaged.",
            reason=Reason.DATABASE_CORRUPT,
        ) from None
    except apsw.CorruptError as error:
        raise damaged(what, str(error)) from None
    except (apsw.BusyError, apsw.LockedError):
        raise Unavailable(
            f"{what} is locked by another connection. Try again when its transaction has ended.",
            reason=Reason.SOURCE_UNAVAILABLE,
        ) from None
    except (apsw.CantOpenError, apsw.ReadOnlyError, apsw.PermissionsError, PermissionError) as error:
        raise Refused(
            f"Cannot access {what}: {error}. {access_advice(what)}", reason=Reason.PERMISSION_DENIED
        ) from None
    except (apsw.Error, OSError, UnicodeError) as error:
        if isinstance(error, apsw.FullError) or getattr(error, "errno", None) in (errno.ENOSPC, errno.EDQUOT):
            raise Refused(f"There is not enough free space for {what}.", reason=Reason.NO_ROOM) from None
        raise Unavailable(f"Cannot use {what}: {error}.", reason=Reason.SOURCE_UNAVAILABLE) from error


def access_advice(what: Path | str) -> str:
    """Name the user who can access a database: its owner, or that of the directory which hides it."""
    advice = "Check the permissions of the file and its directory."
    if not isinstance(what, Path):
        return advice
    visible = next(entry for entry in (what, *what.absolute().parents) if os.access(entry, os.F_OK))
    owner = visible.stat().st_uid
    if owner == os.geteuid():
        return advice
    try:
        user = pwd.getpwuid(owner).pw_name
    except KeyError:
        user = str(owner)
    return f"Run this as user {user}, who owns {visible}."


def prepare_to_write(path: Path) -> None:
    """Keep a connection of another user than the owner from creating files that the application cannot write.

    Raises PermissionError for a write-protected file, which SQLite would open read-only and leave such files beside.
    """
    if not os.access(path, os.W_OK):
        raise PermissionError("it is write-protected")
    status = path.stat()
    if os.geteuid() in (0, status.st_uid) or not read_version(path).uses_wal:
        return
    # The users share the database through its group. SQLite would give these files this user's primary group.
    for suffix in ("-wal", "-shm"):
        with contextlib.suppress(FileExistsError, PermissionError), sidecar_path(path, suffix).open("xb") as file:
            os.fchmod(file.fileno(), stat.S_IMODE(status.st_mode))
            os.fchown(file.fileno(), -1, status.st_gid)


@contextlib.contextmanager
def open_for_writing(path: Path, *, busy_timeout: float = BUSY_TIMEOUT) -> Iterator[apsw.Connection]:
    """Open an existing database, and close it afterwards. A missing file is never created.

    Errors that leave the block are translated by `translate_errors`.
    """
    with translate_errors(path):
        require_file(path)
        prepare_to_write(path)
        with contextlib.closing(apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READWRITE)) as connection:
            connection.set_busy_timeout(round(busy_timeout * 1000))
            yield connection


def open_copy(path: Path, stop: StopFlag | None = None, vfs: str | None = None) -> apsw.Connection:
    """Open a private copy for reading. The connection takes no locks and creates no -wal or -shm file."""
    flags = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
    connection = apsw.Connection(f"{path.absolute().as_uri()}?immutable=1", flags=flags, vfs=vfs)
    interrupt_on(connection, stop)
    return connection


def interrupt_on(connection: apsw.Connection, stop: StopFlag | None) -> None:
    if stop is not None:
        connection.set_progress_handler(stop.is_set, _STEPS_BETWEEN_POLLS)


def is_empty(connection: apsw.Connection) -> bool:
    return not connection.execute("SELECT count(*) FROM sqlite_schema").get


def table_names(connection: apsw.Connection) -> list[str]:
    """Return the user's tables, without SQLite's own, virtual tables, and the shadow tables of FTS and R*Tree."""
    tables = list(connection.execute("SELECT name, rootpage FROM sqlite_schema WHERE type = 'table'"))
    shadows = {f"{name}_{suffix}" for name, root in tables if not root for suffix in _SHADOW_SUFFIXES}
    return sorted(name for name, root in tables if root and name not in shadows and not name.startswith("sqlite_"))


def row_counts(connection: apsw.Connection) -> dict[str, int]:
    """Count the rows of each of `table_names`. A table that needs the application's own collation is omitted."""
    counts = {}
    for name in table_names(connection):
        with contextlib.suppress(apsw.SQLError):
            counts[name] = connection.execute(f"SELECT count(*) FROM {quote(name)} NOT INDEXED").get  # noqa: S608
    return counts


def damaged(what: Path | str, fault: str) -> Corrupt:
    return Corrupt(
        f"{what} is damaged ({fault[:MAX_ERROR_EXCERPT]}). Restore an earlier backup.", reason=Reason.DATABASE_CORRUPT
    )
