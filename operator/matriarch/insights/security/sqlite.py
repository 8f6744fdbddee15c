"""Audit a SQLite database. It has no roles, so the permissions of its files are its only access control."""

from __future__ import annotations

import contextlib
import os
import shlex
import stat
from pathlib import Path

from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.reports.audit import Audit
from matriarch.reports.insights import Finding


def audit_sqlite(path: str | os.PathLike[str]) -> Audit:
    """Check the modes of the database and its journals. Raises Unavailable if there is no such file."""
    file = Path(os.path.realpath(path))
    try:
        modes = {file: file.stat().st_mode}
        if not stat.S_ISREG(modes[file]):
            raise Unavailable(f"{file} is not a file. Check the URL.", reason=Reason.SOURCE_UNAVAILABLE)
        if not all(parent.stat().st_mode & stat.S_IXOTH for parent in file.parents):
            return Audit()  # A directory keeps other users out.
        for journal in (Path(f"{file}{suffix}") for suffix in ("-wal", "-shm", "-journal")):
            with contextlib.suppress(FileNotFoundError):
                modes[journal] = journal.stat().st_mode
    except OSError as error:
        message = f"Cannot read {file}: {error.strerror}. Check the URL."
        raise Unavailable(message, reason=Reason.SOURCE_UNAVAILABLE) from error
    return Audit.of(_open_file(each, mode) for each, mode in modes.items() if mode & (stat.S_IROTH | stat.S_IWOTH))


def _open_file(file: Path, mode: int) -> Finding:
    is_writable = mode & stat.S_IWOTH
    return Finding(
        "file-mode",
        "critical" if is_writable else "warning",
        str(file),
        f"Every user of this machine can {'change' if is_writable else 'read'} {file}",
        f"Run `chmod o-rw {shlex.quote(str(file))}`, after you made sure that the application's user or group owns it.",
        {"mode": f"{stat.S_IMODE(mode):04o}"},
    )
