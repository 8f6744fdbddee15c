"""Opens files of a data directory, and nothing that lies outside of it.

Whoever is superuser of the database can put a symbolic link in a folder's place while a backup reads. The Pod that
reads has a token and keys that the database has not.
"""

from __future__ import annotations

import contextlib
import errno
import os
from pathlib import Path

_FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_FILE = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC  # of a pipe nobody has to be the other end
_LINKS = (errno.ELOOP, errno.ENOTDIR)
MAY_BE_LINK = "pg_wal"
"""The only folder that PostgreSQL itself lets lie elsewhere."""


def open_inside(root: Path, path: str) -> int:
    """A file below `root`, by folders none of which is a symbolic link. Raises FileNotFoundError, also for a link."""
    *folders, name = path.split("/")
    with contextlib.ExitStack() as held:
        here = os.open(root, _FOLDER & ~os.O_NOFOLLOW)
        held.callback(os.close, here)
        try:
            for depth, folder in enumerate(folders):
                flags = _FOLDER & ~os.O_NOFOLLOW if (depth, folder) == (0, MAY_BE_LINK) else _FOLDER
                here = os.open(folder, flags, dir_fd=here)
                held.callback(os.close, here)
            return os.open(name, _FILE, dir_fd=here)
        except OSError as error:
            if error.errno in _LINKS:
                raise FileNotFoundError(errno.ENOENT, "a link is in its place", str(root / path)) from error
            raise
