"""The backup that `migrate deploy` takes before its first change, and the copy of it for a rehearsal."""

from __future__ import annotations

import getpass
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from matriarch.backup.postgresql.drill.isolation import UNCONFINED
from matriarch.backup.postgresql.load.locales import MISSING_LOCALE
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common.console import warn
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.migration.deploy_backups import PendingDeploy
from matriarch.jobs.spec import BackupTask
from matriarch.local import backup
from matriarch.local.stores import create_directory
from matriarch.migrations.database import Timeouts, open_database
from matriarch.migrations.deploy import ProgressCallback
from matriarch.migrations.rehearsal import Rehearsal, rehearse
from matriarch.migrations.restored_copy import Copy, CopyOptions, restored_copy
from matriarch.migrations.source import MigrationSource
from matriarch.repository.stores.base import Store
from matriarch.sql.server import Server


class MigrationBackup:
    def __init__(self, options: StoreOptions, scratch: Path | None) -> None:
        """Check the options, without contacting the store. Raises Refused."""
        self.access = StoreAccess(options)
        self.scratch = scratch
        self._store: Store | None = None
        self._keys = self.access.keys if self.access.encrypts else ()
        if self.access.encrypts and not self._keys:
            raise Refused(
                "The backup is encrypted, and no key was given. Add --key-file, set BACKUP_ENCRYPTION_KEY to a key or "
                "to passphrase:TEXT, or add --unencrypted.",
                reason=Reason.KEY_MISSING,
            )

    async def take(self, url: str, pending: Sequence[str]) -> str:
        """Back up the database before these migrations, and return the backup's name. Raises MatriarchError."""
        task = BackupTask(
            encryption=bool(self._keys),
            compression=self.access.compresses,
            databases=databases_at(url),
            schedule=PendingDeploy.of(pending).to_schedule(),
        )
        request = backup.Request(url=url, task=task, prefer="primary-only", scratch=self.scratch)
        try:
            create_directory(self.access.spec)
            stored = await backup.back_up(self.access, self.access.spec, request)
        except MatriarchError as error:
            error.args = (f"The backup failed, so no migration was applied. {error.cause}",)
            raise
        warn(*stored.warnings)
        self._store = stored.store
        return stored.opened.body.name

    @asynccontextmanager
    async def restore(self, name: str, url: str, *, loopback: bool = False) -> AsyncIterator[Copy]:
        """Restore the backup `name`, which `take` has stored, into a temporary copy of the database at `url`."""
        assert self._store is not None
        async with restored_copy(
            self._store,
            self._keys,
            name,
            replace(copy_options(url, self.scratch, loopback=loopback), reads_foreign_servers=True),
            allow_unencrypted=not self._keys,
            tracker=self.access.tracker,
            stop=self.access.stop,
        ) as copy:
            warn(*self.access.tracker.warnings_of(MISSING_LOCALE, UNCONFINED))
            yield copy

    async def rehearse(
        self, name: str, url: str, source: MigrationSource, timeouts: Timeouts, progress: ProgressCallback
    ) -> Rehearsal:
        async with self.restore(name, url) as copy, open_database(copy.url, durable=False) as database:
            return await rehearse(
                database,
                source,
                timeouts=timeouts,
                progress=progress,
                scratch=self.scratch,
                original_url=copy.original_url,
            )


def databases_at(url: str) -> tuple[str, ...]:
    """A migration changes only the URL's database, even if that is `postgres`."""
    return () if is_sqlite_url(url) else (Server.from_url(url).database or "postgres",)


def copy_options(url: str | None, scratch: Path | None, *, loopback: bool) -> CopyOptions:
    """Describe a copy that is used with the URL's database, role and settings."""
    if url is None or is_sqlite_url(url):
        return CopyOptions(scratch=scratch, loopback=loopback)
    server = Server.from_url(url)
    return CopyOptions(
        scratch=scratch,
        database=server.database or "postgres",
        role=server.settings.get("user") or os.environ.get("PGUSER") or getpass.getuser(),
        schema=server.schema,
        options=server.settings.get("options", ""),
        loopback=loopback,
    )
