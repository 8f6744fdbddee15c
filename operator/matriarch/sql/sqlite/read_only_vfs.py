"""The file system through which SQLite reads an application's database. It creates, changes and deletes no file.

SQLITE_OPEN_READONLY is not enough. Such a connection creates -wal and -shm files, which the application cannot write if
it runs as another user. It also cannot read a database that a crash has left with a hot journal.
"""
# ruff: noqa: N802 - SQLite names these methods

from __future__ import annotations

import os
import secrets
from typing import IO, Any

import apsw

from matriarch.sql.sqlite.live_file import LiveFile

_LOGS = apsw.SQLITE_OPEN_WAL | apsw.SQLITE_OPEN_MAIN_JOURNAL


class ReadOnlyVfs(apsw.VFS):
    """Serves one connection. With `copy`, that connection gets it in place of the database file."""

    def __init__(self, copy: CopyOnWrite | None = None) -> None:
        self.name = f"matriarch-read-{secrets.token_hex(8)}"
        self._copy = copy
        self._log: _LogFile | None = None
        super().__init__(self.name, "")

    @property
    def has_indexed_wal(self) -> bool:
        """Whether SQLite built its own index of the WAL, because it saw no connection that maintains the -shm file."""
        return self._log is not None and self._log.was_measured

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> Any:
        if flags[0] & _LOGS:
            flags[1] = flags[0]
            self._log = _LogFile("", name, [flags[0] & _LOGS | apsw.SQLITE_OPEN_READONLY, 0])
            return self._log
        if flags[0] & apsw.SQLITE_OPEN_MAIN_DB and self._copy is not None:
            flags[1] = flags[0]
            return self._copy
        return super().xOpen(name, flags)

    def xDelete(self, filename: str, syncdir: bool) -> None:
        pass


class _LogFile(apsw.VFSFile):
    was_measured = False

    def xFileSize(self) -> int:
        self.was_measured = True
        return super().xFileSize()

    def xSync(self, flags: int) -> None:
        pass


class UnsharedFile:
    """The base of a file that one connection has to itself, so that it needs neither locks nor syncs."""

    def xSectorSize(self) -> int:
        return 512

    def xDeviceCharacteristics(self) -> int:
        return 0

    def xCheckReservedLock(self) -> bool:
        return False

    def xFileControl(self, operation: int, pointer: int) -> bool:
        return False

    def xLock(self, level: int) -> None:
        pass

    def xUnlock(self, level: int) -> None:
        pass

    def xSync(self, flags: int) -> None:
        pass

    def xClose(self) -> None:
        pass


class CopyOnWrite(UnsharedFile):
    """A private copy of the database, in which SQLite can roll back a journal. Only the changed pages take space."""

    def __init__(self, original: LiveFile, size: int, changes: IO[bytes]) -> None:
        self._original = original
        self._size = size
        self._changes = changes.fileno()
        self._page_size = 1
        self._positions: dict[int, int] = {}  # in `changes`, by the page's offset in the database

    def xWrite(self, data: bytes, offset: int) -> None:
        """A rollback writes only whole pages."""
        self._page_size = len(data)
        position = self._positions.setdefault(offset, len(self._positions) * len(data))
        if os.pwrite(self._changes, data, position) < len(data):
            raise apsw.FullError("database or disk is full")
        self._size = max(self._size, offset + len(data))

    def xRead(self, amount: int, offset: int) -> bytes:
        within_page = offset % self._page_size
        position = self._positions.get(offset - within_page)
        if position is None:
            return self._original.read(amount, offset)
        return os.pread(self._changes, amount, position + within_page)

    def xFileSize(self) -> int:
        return self._size

    def xTruncate(self, size: int) -> None:
        self._size = size
