"""Hold a plaintext copy of a database in a temporary file that has no name.

The file is unlinked before any data is written to it. No other user can open it, and the kernel frees it when the
process ends, even after SIGKILL.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO

import apsw

from matriarch.common.cancellation import StopFlag
from matriarch.common.scratch import keeping_reserve
from matriarch.sql.sqlite.database import open_copy, translate_errors


class _OpenFileVfs(apsw.VFS):
    """Lets one later connection read a file that has been unlinked since. SQLite itself opens files only by name."""

    def __init__(self, path: str) -> None:
        super().__init__(path, "")
        self._file = super().xOpen(path, [apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_TEMP_DB, 0])

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:  # noqa: N802
        return self._file if flags[0] & apsw.SQLITE_OPEN_MAIN_DB else super().xOpen(name, flags)


@dataclass(frozen=True, slots=True)
class Scratch:
    """Fill the file through `file` or `writer`, then call `open` once to query it."""

    file: IO[bytes]
    writer: apsw.Connection
    folder: Path
    description: str
    _name: str
    _cleanup: contextlib.ExitStack

    def open(self, stop: StopFlag | None) -> apsw.Connection:
        connection = open_copy(Path(self._name), stop, vfs=self._name)
        self._cleanup.callback(connection.close, force=True)
        return connection


@contextlib.contextmanager
def scratch_database(folder: Path | None = None) -> Iterator[Scratch]:
    """Create an empty scratch file in `folder`, or by default in TMPDIR."""
    folder = folder or Path(tempfile.gettempdir())
    description = f"the temporary copy in {folder}"
    with translate_errors(description), contextlib.ExitStack() as cleanup:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor, name = tempfile.mkstemp(prefix="matriarch-", dir=folder)
        try:
            file = cleanup.enter_context(os.fdopen(descriptor, "r+b"))
            cleanup.callback(_OpenFileVfs(name).unregister)
            writer = cleanup.enter_context(contextlib.closing(apsw.Connection(name)))
            writer.execute("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF").fetchall()
        finally:
            Path(name).unlink()
        yield Scratch(keeping_reserve(file, folder), writer, folder, description, name, cleanup)
