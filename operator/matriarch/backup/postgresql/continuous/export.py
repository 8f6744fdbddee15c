"""Turn a recovered server's databases into a logical backup in scratch space.

A base backup holds the whole server, but a restore must replace only one project's database. The usual logical restore
does that, with all its checks, for a superuser and for an owner.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from matriarch.backup.postgresql.databases import application_databases, format_names
from matriarch.backup.postgresql.drill.server import TemporaryServer, temporary_folder, temporary_server
from matriarch.backup.postgresql.dump.backup import BackupRequest, backup
from matriarch.backup.postgresql.dump.database import translate_errors
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.jobs.spec import BackupTask, RestoreTask
from matriarch.postgres.sql import literal
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store

_NAME = "matriarch restore"
_PREPARED = "SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = current_database()"
_UNLOGGED = "SELECT oid::regclass::text FROM pg_catalog.pg_class WHERE relkind = 'r' AND relpersistence = 'u'"


@dataclass(frozen=True, slots=True)
class Export:
    """An empty store, and a key that exists only in this process. A dump that a crash leaves behind is unreadable."""

    store: Store
    key: Kek = field(repr=False)

    async def dump(
        self, recovered: TemporaryServer, databases: Sequence[str], source: RecoverySource
    ) -> OpenedManifest:
        """Raises MatriarchError. Warnings go to the tracker."""
        for database in databases:
            source.tracker.warnings += await _prepare(recovered, database)
        request = BackupRequest(
            store=self.store,
            servers=[recovered.server],
            prefer="any",
            key=self.key,
            task=BackupTask(databases=tuple(databases)),
            tracker=source.tracker,
            stop=source.stop,
        )
        opened, _ = await backup(request)
        return opened


@asynccontextmanager
async def scratch_export(source: RecoverySource) -> AsyncIterator[Export]:
    async with temporary_folder(source.folder) as folder:
        store = open_store(StoreSpec(local=LocalStore(path=str(folder))))
        yield Export(store, Kek.generate())


async def list_databases(recovered: TemporaryServer) -> list[str]:
    """Return the databases that a logical backup of the whole server would have."""
    with translate_errors():
        async with recovered.server.session("postgres", name=_NAME) as session:
            return [database.name for database in await application_databases(recovered.server, session)]


async def _prepare(recovered: TemporaryServer, database: str) -> list[str]:
    """End the prepared transactions, whose locks would block the dump. Return warnings about what is not restored."""
    with translate_errors():
        async with recovered.server.session(database, name=_NAME) as session:
            prepared = [name for (name,) in await session.fetch(_PREPARED)]
            for name in prepared:
                await session.execute(f"ROLLBACK PREPARED {literal(name)}")
            unlogged = sorted(name for (name,) in await session.fetch(_UNLOGGED))
    warnings = []
    if prepared:
        warnings.append(f"Prepared transactions in {database} are left out: {format_names(prepared)}.")
    if unlogged:
        warnings.append(
            f"Unlogged tables are not in the WAL, and come back empty: {format_names(unlogged)}. A logical backup "
            "has their rows."
        )
    return warnings


async def rehearse_export(databases: Sequence[str], recovered: TemporaryServer, source: RecoverySource) -> None:
    """Dump the databases, or all, and load them into another temporary server. Raises MatriarchError."""
    databases = databases or await list_databases(recovered)
    async with scratch_export(source) as export, temporary_server(source.folder) as target:
        opened = await export.dump(recovered, databases, source)
        source.tracker.step("Loading")
        await target.start_for(opened)
        task = RestoreTask(backup=opened.body.name, mode="new", restore_id=target.folder.name, amcheck=False)
        request = RestoreRequest(
            store=export.store,
            servers=[target.server],
            keys=(export.key,),
            task=task,
            tracker=source.tracker,
            stop=source.stop,
            is_temporary=True,
        )
        await restore(request)
