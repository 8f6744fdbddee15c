"""The SQLite file of `matriarch serve`."""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import AsyncIterator, Mapping
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import apsw

from matriarch.backup.sqlite.pod_volume import undisturbed
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.database_url import sqlite_path
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.insights.sqlite.reader import Reader
from matriarch.jobs.spec import BackupTask
from matriarch.local.health.facts import DataCheck
from matriarch.serve.database import Copy, Probe, node, refuse_options
from matriarch.sql.sqlite import database
from matriarch.sql.sqlite.integrity import check_integrity, check_length
from matriarch.sql.sqlite.live_file import sidecar_path
from matriarch.sql.sqlite.reading import read_database
from matriarch.web import models

BUSY_TIMEOUT = 3.0  # seconds
CHECK_TIMEOUT = 10.0  # seconds
MAX_CHECKED_BYTES = 256 << 20  # A larger file is checked by its backups and by `maintain`.
RESTORE_TIMEOUT = 5.0  # seconds that a read waits while a restore switches the files
_SIZE = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"


class SqliteDatabase:
    engine: models.Engine = "sqlite"

    def __init__(self, path: Path) -> None:
        self.name = path.stem
        self.address = str(path)
        self._path = path
        self._checked_version: object = None
        self._damage: Corrupt | None = None

    @asynccontextmanager
    async def reading(self) -> AsyncIterator[None]:
        """A restore refuses to replace a file that is open, so it waits for this lock, in whichever process it runs."""
        with ExitStack() as lock:
            reader = undisturbed(self._path, StopFlag(), RESTORE_TIMEOUT, shared=True)
            try:
                await in_thread(lambda: lock.enter_context(reader))
            except Unavailable:
                message = f"{self._path.name} is being restored: retry when that is done."
                raise Refused(message, reason="OperationRunning") from None
            yield

    async def probe(self) -> Probe:
        return await in_thread(self._probe)

    def _probe(self) -> Probe:
        size = read_database(self._path, lambda connection: connection.execute(_SIZE).get, timeout=BUSY_TIMEOUT)
        with database.translate_errors(self._path):
            volume = shutil.disk_usage(self._path)
            file_id = self._path.stat().st_ino
        storage: models.Storage = {"volumeBytes": volume.total, "databaseBytes": size, "freeBytes": volume.free}
        return Probe(
            apsw.sqlite_lib_version(), [node(self._path.name, "master-1", "primary")], storage, file_id=file_id
        )

    async def check_data(self) -> DataCheck:
        """Check the pages if the file has changed. This blocks no writer."""
        reader = Reader(self._path, CHECK_TIMEOUT)
        return await reader.in_thread(self._check_data)

    def _check_data(self, reader: Reader) -> DataCheck:
        try:
            files = [path.stat() for path in (self._path, sidecar_path(self._path, "-wal")) if path.exists()]
        except OSError:  # The probe reports a file that is gone.
            return DataCheck()
        version = [(file.st_ino, file.st_size, file.st_mtime_ns) for file in files]
        if version == self._checked_version:
            return DataCheck(self._damage)
        try:
            faults: tuple[str, ...] = ()
            if sum(file.st_size for file in files) <= MAX_CHECKED_BYTES:
                faults = reader.read(self._check_pages, is_bad=bool)
            self._damage = database.damaged(self._path, "; ".join(faults[:3])) if faults else None
        except Corrupt as error:
            self._damage = error
        except MatriarchError as error:  # The file is busy or the disk is slow, so the next poll tries again.
            return DataCheck(self._damage, failure=error)
        self._checked_version = version
        return DataCheck(self._damage)

    def _check_pages(self, connection: apsw.Connection) -> tuple[str, ...]:
        check_length(connection, self._path)
        return check_integrity(connection, quick=True).faults

    def backup_task(self, task: BackupTask, options: Mapping[str, Any]) -> BackupTask:
        refuse_options(options, ("method",))
        return task

    def copy_named(self, target: str) -> Copy:
        path = self._copy_path(target)
        url = f"file:{path}"
        if sqlite_path(url) != path:
            raise Refused(f"No URL names {path}, so restore the copy with the command.", reason="Unsupported")
        files = [path, sidecar_path(path, "-wal"), sidecar_path(path, "-shm")]
        return Copy(
            url=url,
            address=str(path),
            connect_command=shlex.join(["sqlite3", str(path)]),
            remove_command=shlex.join(["rm", "-f", *map(str, files)]),
        )

    async def has_copy(self, target: str) -> bool:
        return await in_thread(lambda: os.path.lexists(self._copy_path(target)))

    def _copy_path(self, target: str) -> Path:
        return self._path.with_name(f"{target}.db")
