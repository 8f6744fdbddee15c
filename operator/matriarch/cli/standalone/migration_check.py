"""Run `migrate check`: make a copy, rehearse on it, and print the report."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path

import msgspec

from matriarch.backup.postgresql.drill.isolation import UNCONFINED
from matriarch.cli import terminal
from matriarch.cli.standalone.migrate import Target
from matriarch.cli.standalone.migration_backup import copy_options
from matriarch.cli.standalone.migration_check_copy import CheckedData, make_copy
from matriarch.cli.standalone.migration_check_report import format_markdown, format_text
from matriarch.cli.standalone.migration_safeguard import Safeguard, databases_at_risk
from matriarch.common import console
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.migrations.check import CheckOptions, CheckReport, check_command, check_source
from matriarch.migrations.deploy import DeployProgress
from matriarch.migrations.other_tools.local_command import LocalCommand
from matriarch.migrations.resolve import allowance_entry, migration_name
from matriarch.migrations.restored_copy import Copy
from matriarch.migrations.source import MigrationSource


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
                async with make_copy(data, copy_settings, report, tracker, stop) as copy:
                    await run_command(migrations, copy)
                return None
            source = migrations.read_source()
            allowed = [allowance_entry(source, entry) for entry in options.allow_destructive]
            resolved_options = replace(
                options, allow_destructive=allowed, new=list(_new_names(source, options.new)), progress=on_progress
            )
            engine = data.engine or ("sqlite" if source.provider == "sqlite" else None)
            url = data.url
            with contextlib.suppress(Refused):  # A URL such as file::memory: must not stop the check of a backup.
                url = url and migrations.url
            async with make_copy(replace(data, url=url, engine=engine), copy_settings, report, tracker, stop) as copy:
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
