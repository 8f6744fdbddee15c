"""Make the copy on which `migrate check` rehearses: of the database, of a backup, or an empty one.

A deploy acts on the database, so that comes first. A backup lacks the deploys and rows since it was taken, and is used
only if the database is out of reach, or if the store is that of another database, such as production's.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from matriarch.backup.postgresql.drill.server import temporary_folder
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.standalone.migration_backup import databases_at
from matriarch.common import console
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask
from matriarch.local import backup as local_backup
from matriarch.local.ownership.backup_source import is_source_of
from matriarch.local.transfer import Transfer
from matriarch.migrations.check import CheckReport
from matriarch.migrations.restored_copy import Copy, CopyOptions, empty_copy, require_programs_for, restored_copy
from matriarch.migrations.source import Engine
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.settings.project import Project
from matriarch.sql.server import Server


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedData:
    """Where the copy can come from. With neither a store nor a URL, it is empty."""

    access: StoreAccess | None = None
    url: str | None = field(default=None, repr=False)  # For a backup, it names the database, role and schema.
    only_backup: bool = False  # The user has named a backup, or a database in it.
    database: str | None = None
    engine: Engine | None = None  # of an empty database


@contextlib.asynccontextmanager
async def make_copy(
    data: CheckedData, options: CopyOptions, report: CheckReport, tracker: ProgressTracker, stop: StopFlag
) -> AsyncIterator[Copy]:
    """Yield the copy, and record in the report what it is a copy of."""
    access = data.access
    if access is None:
        if data.url is None:
            made = _empty(data.engine or "postgresql", options, report)
        else:
            made = _copy_of_database(data.url, options, report, tracker, stop)
        async with made as copy:
            yield copy
        return

    async with contextlib.AsyncExitStack() as cleanup:
        chosen: Copy | None = None
        if data.url is not None and not data.only_backup and await _is_backed_up_in(access, data.url, report):
            try:
                chosen = await cleanup.enter_async_context(_copy_of_database(data.url, options, report, tracker, stop))
            except MatriarchError as error:  # A pull request's job may have a login that cannot read every table.
                stop.check()
                _report_unreachable(error, report)
        if chosen is None:
            chosen = await cleanup.enter_async_context(_copy_of_backup(access, data.url, options, report))
        yield chosen


async def _is_backed_up_in(access: StoreAccess, url: str, report: CheckReport) -> bool:
    directory = access.spec.local
    if access.are_configured and directory is not None and Project.find().is_private_store(directory.path):
        return True
    store = await in_thread(access.open_cluster)
    manifest = await in_thread(access.find_manifest)
    try:
        return await is_source_of(url, store, manifest, access.keys)
    except (Refused, Unavailable) as error:
        _report_unreachable(error, report)
        return False


def _report_unreachable(error: MatriarchError, report: CheckReport) -> None:
    """The report may be posted to a pull request, so it has only the reason, without addresses or values."""
    reason = getattr(error, "reason", "") or type(error).__name__
    report.not_checked.append(
        f"The database could not be copied ({reason}), so deploys and rows since the backup are unknown."
    )


@contextlib.asynccontextmanager
async def _copy_of_database(
    url: str, options: CopyOptions, report: CheckReport, tracker: ProgressTracker, stop: StopFlag
) -> AsyncIterator[Copy]:
    await require_programs_for(url)
    async with temporary_folder(options.scratch) as folder:
        store = open_store(StoreSpec(local=LocalStore(path=str(folder))), stop)
        task = BackupTask(encryption=False, databases=databases_at(url))
        transfer = Transfer(store, (), tracker, stop, is_temporary=True)
        request = local_backup.Request(url=url, task=task, scratch=options.scratch)
        opened, _ = await local_backup.write(transfer, request)
        async with restored_copy(store, (), opened.body.name, options, tracker=tracker, stop=stop) as copy:
            report.checked_on = "a new copy of the database"
            yield copy


@contextlib.asynccontextmanager
async def _copy_of_backup(
    access: StoreAccess, url: str | None, options: CopyOptions, report: CheckReport
) -> AsyncIterator[Copy]:
    store = await in_thread(access.open_cluster)
    backup = (await in_thread(access.find_manifest)).body
    # The reverse is usual: a developer's URL names a SQLite file, and production runs PostgreSQL.
    if backup.sqlite is not None and url and not is_sqlite_url(url):
        raise Refused(
            f"{backup.name} is a SQLite backup, but the database is PostgreSQL. Name its store with --store, "
            "or give only --url to check on a new copy.",
            reason=Reason.BAD_SPEC,
        )
    report.backup = backup.name
    async with restored_copy(
        store,
        access.keys,
        backup.name,
        options,
        allow_unencrypted=not access.encrypts,
        record_failure=False,
        tracker=access.tracker,
        stop=access.stop,
    ) as copy:
        report.checked_on = f"the data and history of {backup.name}, taken {console.ago(backup.started)}"
        if copy.superuser is not None:
            server = Server.from_url(copy.url)
            report.checked_on += f" (database {server.database}, role {server.settings['user']})"
        yield copy


@contextlib.asynccontextmanager
async def _empty(engine: Engine, options: CopyOptions, report: CheckReport) -> AsyncIterator[Copy]:
    async with empty_copy(engine, options) as copy:
        engine_name = "SQLite" if engine == "sqlite" else "PostgreSQL"
        report.checked_on = f"an empty {engine_name} database"
        yield copy
