"""Run `migrate check`: make a copy, rehearse on it, and print the report."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Collection, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import msgspec

from matriarch.backup.postgresql.drill.isolation import UNCONFINED
from matriarch.backup.postgresql.drill.server import temporary_folder
from matriarch.cli import terminal
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.standalone.migrate import Target
from matriarch.cli.standalone.migration_backup import copy_options, databases_at
from matriarch.cli.standalone.migration_check_report import format_markdown, format_text
from matriarch.cli.standalone.migration_safeguard import Safeguard, databases_at_risk
from matriarch.common import console
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask
from matriarch.local import backup as local_backup
from matriarch.local.transfer import Transfer
from matriarch.migrations.check import CheckOptions, CheckReport, check_command, check_source
from matriarch.migrations.deploy import DeployProgress
from matriarch.migrations.other_tools.local_command import LocalCommand
from matriarch.migrations.resolve import allowance_entry, migration_name
from matriarch.migrations.restored_copy import Copy, CopyOptions, empty_copy, require_programs_for, restored_copy
from matriarch.migrations.source import Engine, MigrationSource
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.sql.server import Server


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedData:
    """Where the copy comes from: the store, or else the database at the URL. With neither, it is empty."""

    access: StoreAccess | None = None
    url: str | None = field(default=None, repr=False)  # With a store, it only names the database, role and schema.
    database: str | None = None
    engine: Engine | None = None  # of an empty database


def check(
    data: CheckedData, migrations: LocalCommand | Target, options: CheckOptions, output: str, *, backs_up: bool = True
) -> None:
    report = CheckReport()
    line = "Making a copy"
    tracker = data.access.tracker if data.access else ProgressTracker()
    stop = data.access.stop if data.access else StopFlag()

    def on_progress(progress: DeployProgress) -> None:
        nonlocal line
        line = f"Rehearsing {progress.migration}"

    async def run_command(command: LocalCommand, copy: Copy) -> None:
        nonlocal line
        at_risk = databases_at_risk(command) if backs_up else []
        safeguard = Safeguard(at_risk, options.scratch, stop)
        line = "Backing up the real database"
        async with safeguard.protect():
            line = "Rehearsing the command"
            await check_command(copy, command, options, report, safeguard.on_copy_missed)

    async def work() -> MatriarchError | None:
        try:
            copy_settings = copy_options(data.url, options.scratch, loopback=isinstance(migrations, LocalCommand))
            copy_settings = replace(copy_settings, database=data.database or copy_settings.database)
            if isinstance(migrations, LocalCommand):
                async with _make_copy(data, copy_settings, report, tracker, stop) as copy:
                    await run_command(migrations, copy)
                return None
            source = migrations.read_source()
            allowed = [allowance_entry(source, entry) for entry in options.allow_destructive]
            resolved_options = replace(
                options, allow_destructive=allowed, new=list(_new_names(source, options.new)), progress=on_progress
            )
            engine = data.engine or ("sqlite" if source.provider == "sqlite" else None)
            url = migrations.url if data.url and not data.access else data.url
            async with _make_copy(replace(data, url=url, engine=engine), copy_settings, report, tracker, stop) as copy:
                await check_source(copy, source, resolved_options, report)
        except MatriarchError as error:
            return error
        return None

    error = terminal.run(work(), line=lambda: line, stop=stop.set)
    for warning in tracker.warnings:
        if warning in tracker.warnings_of(UNCONFINED):  # The reviewer of a pull request sees only the report.
            report.warnings.append(warning)
        else:
            console.warn(warning)
    if output == "json":
        failed = None if error is None else {"reason": getattr(error, "reason", ""), "message": str(error)}
        terminal.show_json({"safe": error is None, **msgspec.to_builtins(report), "error": failed})
    else:
        format_report = format_markdown if output == "markdown" else format_text
        terminal.show(format_report(report, error))
    if error is not None:
        terminal.fail(error)


def _new_names(source: MigrationSource, arguments: Collection[str]) -> Iterator[str]:
    """A list from `git diff` may also have other files of the folder, such as down migrations and snapshots."""
    names = {file.name for file in source.files}
    for text in arguments:
        if (name := migration_name(source, text)) in names:
            yield name
        elif not Path(text).is_file():
            raise Refused(f"--new {text} names no migration. Give its name or its path.", reason=Reason.BAD_SPEC)


@contextlib.asynccontextmanager
async def _make_copy(
    data: CheckedData, options: CopyOptions, report: CheckReport, tracker: ProgressTracker, stop: StopFlag
) -> AsyncIterator[Copy]:
    if (access := data.access) is not None:
        store = await in_thread(access.open_cluster)
        backup = (await in_thread(access.find_manifest)).body
        # The reverse is usual: a developer's URL names a SQLite file, and production runs PostgreSQL.
        if backup.sqlite is not None and data.url and not is_sqlite_url(data.url):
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
            tracker=tracker,
            stop=stop,
        ) as copy:
            report.checked_on = f"{backup.name}, taken {console.ago(backup.started)}"
            if copy.superuser is not None:
                server = Server.from_url(copy.url)
                report.checked_on += f" (database {server.database}, role {server.settings['user']})"
            yield copy
    elif data.url is not None:
        await require_programs_for(data.url)
        async with temporary_folder(options.scratch) as folder:
            store = open_store(StoreSpec(local=LocalStore(path=str(folder))), stop)
            task = BackupTask(encryption=False, databases=databases_at(data.url))
            transfer = Transfer(store, (), tracker, stop, is_temporary=True)
            request = local_backup.Request(url=data.url, task=task, scratch=options.scratch)
            opened, _ = await local_backup.write(transfer, request)
            async with restored_copy(store, (), opened.body.name, options, tracker=tracker, stop=stop) as copy:
                report.checked_on = "a new copy of the database"
                yield copy
    else:
        async with empty_copy(data.engine or "postgresql", options) as copy:
            engine_name = "SQLite" if data.engine == "sqlite" else "PostgreSQL"
            report.checked_on = f"an empty {engine_name} database"
            yield copy
