"""Back up a database outside Kubernetes into one store: for the command, `serve`, a deploy, and after a rollback."""

from __future__ import annotations

import logging
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError
from matriarch.jobs.spec import BackupTask
from matriarch.local.health.loss_watch import remember_backup
from matriarch.local.omissions import check_new_omissions
from matriarch.local.outcomes import record_used_directory
from matriarch.local.ownership.backups import Subject
from matriarch.local.ownership.folder import folder_for_backup, shared_prefix_warnings
from matriarch.local.shrinking import check_new_backup
from matriarch.local.sources import Sources
from matriarch.local.stores import probe
from matriarch.local.transfer import Transfer, selected_databases
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    url: str
    task: BackupTask
    """Without databases, it means those that the URL selects."""
    same_database: bool = False
    """The user has stated that this database replaces the one whose backups the store has."""
    prefer: Literal["any", "primary-only"] = "any"
    scratch: Path | None = None
    level: int = 1
    """The zstd level of a physical backup."""


@dataclass(frozen=True, slots=True)
class NewBackup:
    opened: OpenedManifest
    store: Store
    """The generation that has it."""
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Comparison:
    """Messages about what a new backup lacks, and earlier ones have."""

    emptied: str | None = None
    omission: str | None = None


async def back_up(sources: Sources, spec: StoreSpec, request: Request) -> NewBackup:
    """Store the backup in the database's own generation, and remember it on this machine. Raises MatriarchError."""
    if len(sources.specs) > 1:  # A backup waits minutes for a silent store, which would hold up the others.
        await in_thread(lambda: probe(sources.open_briefly(spec)))
    keys = sources.keys if request.task.encryption else ()
    may_start = request.same_database
    folder = await folder_for_backup(spec, sources.open_folder, request.url, may_start=may_start, keys=keys)
    sources.warn(*await in_thread(lambda: shared_prefix_warnings(spec, sources.open_folder)))
    store = sources.open_folder(folder)
    opened, warnings = await write(sources.transfer(store), request)
    if spec.local is not None:
        record_used_directory(spec.local.path)
    remember_backup(spec, opened.manifest)
    return NewBackup(opened, store, warnings)


async def write(transfer: Transfer, request: Request) -> tuple[OpenedManifest, tuple[str, ...]]:
    """Run the engine, and return the backup with its warnings. Only a temporary store needs no more than that."""
    task = request.task
    if is_sqlite_url(request.url):
        path = sqlite_path(request.url)
        opened = await transfer.back_up_file(path, task, scratch=request.scratch, same_database=request.same_database)
        return opened, opened.body.warnings
    from matriarch.sql.server import Server

    server = Server.from_url(request.url)
    if task.method == "logical":
        task = replace(task, databases=task.databases or selected_databases(server))
        return await transfer.back_up_server(server, task, request.prefer)
    from matriarch.backup.postgresql.basebackup.backup import backup
    from matriarch.backup.postgresql.basebackup.request import PhysicalBackupRequest

    opened = await backup(
        PhysicalBackupRequest(
            store=transfer.store,
            server=server,
            key=transfer.key_for(task),
            encryption=task.encryption,
            workers=task.jobs,
            pgdata=Path(task.pgdata) if task.pgdata else None,
            level=request.level,
            max_increments=task.max_increments,
            tracker=transfer.tracker,
            stop=transfer.stop,
        )
    )
    return opened, opened.body.warnings


def compare_with_earlier(sources: Sources, spec: StoreSpec, manifest: Manifest, subject: Subject) -> Comparison:
    """Blocks. The backup is complete even if the earlier ones cannot be read."""
    try:
        return Comparison(
            emptied=check_new_backup(manifest, subject, spec, sources.open_folder, sources.keys),
            omission=check_new_omissions(manifest, subject, spec, sources.open_folder, sources.keys),
        )
    except MatriarchError as error:
        log.warning("warning: The backup was not compared with earlier ones. %s", error)
        return Comparison()
