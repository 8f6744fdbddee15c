"""Back up the real database before `migrate check` runs a command that was not shown to reach the copy.

A URL in the tool's own configuration, or dotenv's `override`, defeats the redirected variables. The backup goes to the
project's own directory, or else to a temporary one. It never goes to a bucket or to --store, which a check only reads.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.standalone.migration_backup import databases_at
from matriarch.common.cancellation import StopFlag
from matriarch.common.console import note, printable
from matriarch.common.database_url import is_sqlite_url, require_file, sqlite_path
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.scratch_folder import ScratchFolder, remove_abandoned
from matriarch.jobs.spec import BackupTask
from matriarch.local import backup as local_backup
from matriarch.local.transfer import Transfer
from matriarch.migrations.database import open_database
from matriarch.migrations.other_tools.local_command import LocalCommand
from matriarch.migrations.reasons import MigrationReason
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.settings.project import DatabaseChoice, Project
from matriarch.settings.sources.dotenv import read_values

_READ_TIMEOUT = 60  # seconds

Columns = frozenset[tuple[str, str]]  # pairs of a table and a column


@dataclass(frozen=True, slots=True)
class _SafetyBackup:
    database: DatabaseChoice
    columns: Columns
    name: str
    temporary_store: ScratchFolder | None  # None if the project's store has it

    def restore_advice(self) -> str:
        words = ["matriarch", "restore", "--backup", self.name]
        if self.temporary_store is not None:
            target = self.database.url if is_sqlite_url(self.database.url) else "URL"  # It may have a password.
            words += ["--store", str(self.temporary_store.path), "--allow-unencrypted", "--in-place", "--to", target]
        return f"If the command has changed {self.database.address}, undo that with `{shlex.join(words)}`."


@dataclass(slots=True)
class Safeguard:
    urls: Sequence[str] = field(repr=False)
    scratch: Path | None
    stop: StopFlag
    _is_suspect: bool = False

    def on_copy_missed(self) -> None:
        self._is_suspect = True

    @contextlib.asynccontextmanager
    async def protect(self) -> AsyncIterator[None]:
        """Back up before the block. Raises Refused (CopyNotReached) if a real database's columns change in it."""
        backups: list[_SafetyBackup] = []
        try:
            for database in map(DatabaseChoice, self.urls):
                if columns := await _read_columns(database, before_backup=True):
                    backups.append(await self._back_up(database, columns))
                    note(printable(f"backed up {database.address} first, as {backups[-1].name}"))
            try:
                yield
            finally:
                await self._require_unchanged(backups)
        finally:
            for backup in backups:
                if self._is_suspect:
                    note(printable(backup.restore_advice()))
                    if backup.temporary_store is not None:
                        backup.temporary_store.keep()
                elif backup.temporary_store is not None:
                    backup.temporary_store.remove()

    async def _require_unchanged(self, backups: Sequence[_SafetyBackup]) -> None:
        for backup in backups:
            columns = await _read_columns(backup.database)
            if columns == backup.columns:
                continue
            self._is_suspect = True
            if columns is not None:
                raise Refused(
                    f"The tables of the real database changed while the command ran. {backup.name} has their earlier "
                    "state. Make the command take its database from a variable, without dotenv's `override`, or check "
                    "its SQL files with --tool sql.",
                    reason=MigrationReason.COPY_NOT_REACHED,
                )

    async def _back_up(self, database: DatabaseChoice, columns: Columns) -> _SafetyBackup:
        with contextlib.suppress(Refused):  # This clone may lack the key, or the store may belong to another server.
            if name := await self._back_up_in_project(database.url):
                return _SafetyBackup(database, columns, name, None)
        await asyncio.to_thread(remove_abandoned, self.scratch)
        folder = ScratchFolder(self.scratch, "before-check-")
        try:
            spec = StoreSpec(local=LocalStore(path=str(folder.path)))
            transfer = Transfer(open_store(spec, self.stop), (), ProgressTracker(), self.stop, is_temporary=True)
            opened, _ = await local_backup.write(transfer, self._request(database.url, encrypts=False))
        except BaseException as error:
            folder.remove()
            if isinstance(error, MatriarchError):
                error.args = (f"The backup before the command failed. {error.cause} --no-backup checks without it.",)
            raise
        return _SafetyBackup(database, columns, opened.body.name, folder)

    async def _back_up_in_project(self, url: str) -> str | None:
        project = Project.find()
        configured = project.database(None, quiet=True)
        if not project.is_initialized or configured is None or configured.url != url:
            return None
        access = StoreAccess(StoreOptions())
        directory = access.spec.local
        if directory is None or not project.is_private_store(directory.path):
            return None
        if not (project.local_stores[0].exists() and access.encrypts and access.keys):
            return None
        access.stop = self.stop
        stored = await local_backup.back_up(access, access.spec, self._request(url, encrypts=True))
        return stored.opened.body.name

    def _request(self, url: str, *, encrypts: bool) -> local_backup.Request:
        task = BackupTask(encryption=encrypts, databases=databases_at(url))
        return local_backup.Request(url=url, task=task, scratch=self.scratch)


def databases_at_risk(command: LocalCommand) -> list[str]:
    """Return the URLs of the databases that the command could reach instead of the copy."""
    if command.known is not None:
        return []
    urls = list(command.settings.real_urls)
    # Tools load these two files by default. A server in `.env.production` is not contacted unasked.
    for name in (".env", ".env.local"):
        with contextlib.suppress(OSError, Refused), contextlib.chdir(command.folder):
            if url := command.settings.other_database(read_values(Path(".env"), Path(name))):
                database = DatabaseChoice(f"file:{sqlite_path(url)}" if is_sqlite_url(url) else url)
                if database.address not in [DatabaseChoice(listed_url).address for listed_url in urls]:
                    urls.append(database.url)
    return urls


async def _read_columns(database: DatabaseChoice, *, before_backup: bool = False) -> Columns | None:
    """Return None if the database is out of reach, as production is from a pull request's job."""
    is_connected = False
    try:
        if is_sqlite_url(database.url):
            require_file(sqlite_path(database.url))
        async with asyncio.timeout(_READ_TIMEOUT), open_database(database.url) as opened:
            is_connected = True
            tables = await opened.read_tables()
    except (MatriarchError, TimeoutError) as error:
        if before_backup and is_connected and isinstance(error, TimeoutError):
            raise Unavailable(
                f"{database.address} did not list its tables within {_READ_TIMEOUT} s, so it was not backed up and "
                "the command did not run. Try again, or check without a backup with --no-backup."
            ) from None
        note(printable(f"cannot read {database.address}, so the check continues without it"))
        return None
    return frozenset((table.label, column.name) for table in tables for column in table.columns)
