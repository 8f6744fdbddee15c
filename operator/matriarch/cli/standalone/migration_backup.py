"""The backup that `migrate deploy` takes before its first change, and the rehearsal on a copy of it."""

from __future__ import annotations

import contextlib
import getpass
import os
from pathlib import Path

from matriarch.backup.postgresql.dump import backup as postgresql_backup
from matriarch.backup.sqlite import backup as sqlite_backup
from matriarch.cli.standalone.context import format_progress, parse_store, read_keys, start_tracking
from matriarch.cli.terminal import note
from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask
from matriarch.migrations.database import Timeouts, open_database
from matriarch.migrations.deploy import ProgressCallback
from matriarch.migrations.rehearsal import Rehearsal, rehearse, restored_copy
from matriarch.migrations.source import MigrationSource
from matriarch.repository.stores.factory import open_store
from matriarch.sql.server import Server


class MigrationBackup:
    def __init__(
        self, store: str, endpoint: str | None, key_files: list[Path], *, unencrypted: bool, scratch: Path | None
    ) -> None:
        """Check the options, without contacting the store. Raises Refused."""
        self.stop, self._tracker = start_tracking(None)
        self._spec = parse_store(store, endpoint)
        self._keys = () if unencrypted else read_keys(key_files)
        self._scratch = scratch
        if not self._keys and not unencrypted:
            raise Refused(
                "The backup is encrypted, and no key was given. Add --key-file, set BACKUP_ENCRYPTION_KEY to a key or "
                "to passphrase:TEXT, or add --unencrypted.",
                reason=Reason.KEY_MISSING,
            )

    def progress(self) -> str:
        return format_progress(self._tracker)

    async def take(self, url: str) -> str:
        """Back up the database, and return the backup's name. Raises MatriarchError."""
        try:
            name, warnings = await self._take(url)
        except MatriarchError as error:
            error.args = (f"The backup failed, so no migration was applied. {error}",)
            raise
        for warning in warnings:
            note(f"warning: {warning}")
        return name

    async def _take(self, url: str) -> tuple[str, tuple[str, ...]]:
        if self._spec.local is not None:
            with contextlib.suppress(OSError):  # The store's own check reports a missing parent.
                Path(self._spec.local.path).mkdir(mode=0o700)  # noqa: ASYNC240 - a local directory
        store, key = open_store(self._spec, self.stop), next(iter(self._keys), None)
        if is_sqlite_url(url):
            file_request = sqlite_backup.BackupRequest(
                store=store,
                path=sqlite_path(url),
                key=key,
                task=BackupTask(encryption=key is not None),
                scratch=self._scratch,
                tracker=self._tracker,
                stop=self.stop,
            )
            opened = await in_thread(lambda: sqlite_backup.backup(file_request))
            return opened.body.name, opened.body.warnings
        server = Server.from_url(url)
        request = postgresql_backup.BackupRequest(
            store=store,
            servers=[server],
            prefer="primary-only",
            key=key,
            task=BackupTask(databases=(server.database or "postgres",), encryption=key is not None),
            tracker=self._tracker,
            stop=self.stop,
        )
        opened, warnings = await postgresql_backup.backup(request)
        return opened.body.name, warnings

    async def rehearse(
        self, name: str, url: str, source: MigrationSource, timeouts: Timeouts, progress: ProgressCallback
    ) -> Rehearsal:
        """Restore the backup `name` and run the migrations on the copy, as the role in `url`."""
        server = Server({}) if is_sqlite_url(url) else Server.from_url(url)
        copy = restored_copy(
            open_store(self._spec, self.stop),
            self._keys,
            name,
            database=server.database or "postgres",
            role="" if is_sqlite_url(url) else _login_role(server),
            schema=server.schema,
            options=server.settings.get("options", ""),
            scratch=self._scratch,
            allow_unencrypted=not self._keys,
            tracker=self._tracker,
            stop=self.stop,
        )
        async with copy as copy_url, open_database(copy_url) as database:
            return await rehearse(database, source, timeouts=timeouts, progress=progress, scratch=self._scratch)


def _login_role(server: Server) -> str:
    return server.settings.get("user") or os.environ.get("PGUSER") or getpass.getuser()
