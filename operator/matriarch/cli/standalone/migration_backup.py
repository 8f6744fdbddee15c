"""The backup that `migrate deploy` takes before its first change, and the rehearsal on a copy of it."""

from __future__ import annotations

import getpass
import os
from dataclasses import replace
from pathlib import Path

from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess, create_directory
from matriarch.cli.standalone.transfer import Transfer
from matriarch.cli.terminal import warn
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask
from matriarch.migrations.database import Timeouts, open_database
from matriarch.migrations.deploy import ProgressCallback
from matriarch.migrations.rehearsal import Rehearsal, rehearse, restored_copy
from matriarch.migrations.source import MigrationSource
from matriarch.sql.server import Server


class MigrationBackup:
    def __init__(self, options: StoreOptions, *, unencrypted: bool, scratch: Path | None) -> None:
        """Check the options, without contacting the store. Raises Refused."""
        self.access = StoreAccess(options)
        self._keys = () if unencrypted else self.access.keys
        self._scratch = scratch
        if not self._keys and not unencrypted:
            raise Refused(
                "The backup is encrypted, and no key was given. Add --key-file, set BACKUP_ENCRYPTION_KEY to a key or "
                "to passphrase:TEXT, or add --unencrypted.",
                reason=Reason.KEY_MISSING,
            )

    async def take(self, url: str) -> str:
        """Back up the database, and return the backup's name. Raises MatriarchError."""
        try:
            name, warnings = await self._take(url)
        except MatriarchError as error:
            error.args = (f"The backup failed, so no migration was applied. {error}",)
            raise
        warn(*warnings)
        return name

    async def _take(self, url: str) -> tuple[str, tuple[str, ...]]:
        create_directory(self.access.spec)
        transfer = Transfer(self.access.open(), self._keys, self.access.tracker, self.access.stop)
        task = BackupTask(encryption=bool(self._keys))
        if is_sqlite_url(url):
            opened = await transfer.back_up_file(sqlite_path(url), task, scratch=self._scratch)
            return opened.body.name, opened.body.warnings
        server = Server.from_url(url)
        task = replace(task, databases=(server.database or "postgres",))
        opened, warnings = await transfer.back_up_server(server, task, "primary-only")
        return opened.body.name, warnings

    async def rehearse(
        self, name: str, url: str, source: MigrationSource, timeouts: Timeouts, progress: ProgressCallback
    ) -> Rehearsal:
        """Restore the backup `name` and run the migrations on the copy, as the role in `url`."""
        server = Server({}) if is_sqlite_url(url) else Server.from_url(url)
        copy = restored_copy(
            self.access.open(),
            self._keys,
            name,
            database=server.database or "postgres",
            role="" if is_sqlite_url(url) else _login_role(server),
            schema=server.schema,
            options=server.settings.get("options", ""),
            scratch=self._scratch,
            allow_unencrypted=not self._keys,
            tracker=self.access.tracker,
            stop=self.access.stop,
        )
        async with copy as copy_url, open_database(copy_url) as database:
            return await rehearse(database, source, timeouts=timeouts, progress=progress, scratch=self._scratch)


def _login_role(server: Server) -> str:
    return server.settings.get("user") or os.environ.get("PGUSER") or getpass.getuser()
