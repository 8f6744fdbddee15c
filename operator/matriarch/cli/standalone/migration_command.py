"""Run `migrate deploy --tool command`: back up, rehearse and compare, then run the tool on the real database."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Collection
from dataclasses import replace
from functools import partial

from matriarch.cli import terminal
from matriarch.cli.standalone.migrate import DeployDisplay, advising_no_rehearse
from matriarch.cli.standalone.migration_backup import MigrationBackup
from matriarch.cli.standalone.migration_report import format_invalid_indexes, format_rehearsal
from matriarch.common import console
from matriarch.common.errors import MatriarchError, Refused
from matriarch.decide.migration.rehearsal import should_rehearse
from matriarch.migrations.database import Database, open_database
from matriarch.migrations.deploy import DeployProgress
from matriarch.migrations.other_tools.deploy_settings import DeploySettings
from matriarch.migrations.other_tools.local_command import NAME, LocalCommand
from matriarch.migrations.other_tools.target_check import TargetCheck, find_aliases
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.rehearsal import check_rehearsal
from matriarch.migrations.restored_copy import require_programs_for
from matriarch.migrations.runner import AppliedMigration


def confirm_rehearsal(command: LocalCommand, *, yes: bool) -> None:
    if command.known is None:
        terminal.confirm(
            f"Matriarch cannot test whether {command.words[0]} will use the copy. With a URL in its own configuration, "
            "or with dotenv's `override`, the rehearsal will migrate the real database. Does it take its database "
            "from variables?",
            yes=yes,
        )


async def _settings_for_deploy(
    database: Database, url: str, command: LocalCommand, *, is_rehearsed: bool
) -> DeploySettings:
    settings = DeploySettings(command.settings, url, is_rehearsed)
    aliases = await find_aliases(database, settings.possible_aliases(command.words))
    settings = replace(settings, aliases=aliases)
    replaced = settings.replaced_names()
    if settings.arguments(command.words) != list(command.words):
        replaced.append("its arguments")
    if replaced:
        console.note(console.printable(f"the command gets {database.description} in {', '.join(replaced)}"))
    return settings


def deploy(
    url: str,
    command: LocalCommand,
    backup: MigrationBackup | None,
    *,
    rehearse: bool | None,
    allow_destructive: Collection[str],
    as_json: bool,
) -> None:
    display = DeployDisplay(as_json)
    # Even for an empty database, only the rehearsal shows in time that the command would migrate another one.
    is_rehearsed = should_rehearse(rehearse, backs_up=backup is not None, is_harmless=False)

    async def back_up_and_rehearse(backup: MigrationBackup, target: TargetCheck) -> None:
        with advising_no_rehearse():
            await require_programs_for(url)
        name = await display.back_up(backup, url)
        with advising_no_rehearse():
            display.line = lambda: "Rehearsing the command"
            advise = partial(console.note, f"If the command has changed the real database, restore {name}.")
            async with backup.restore(name, url, loopback=True) as copy, target.watch_rehearsal(copy.url):
                rehearsal = await command.rehearse(copy, backup.scratch, sys.stderr.write, on_copy_missed=advise)
            if failure := rehearsal.failure:  # The tool's output may have credentials, so it stays out of the JSON.
                rehearsal = replace(rehearsal, failure=replace(failure, message=failure.error))
            display.rehearsal = rehearsal
            display.print(format_rehearsal(rehearsal))
            check_rehearsal(rehearsal, allow_destructive)

    async def run_command(settings: DeploySettings) -> AppliedMigration:
        display.line = lambda: "Running the command"
        try:
            outcome = await command.deploy(settings, sys.stderr.write)
            if outcome.exit_code != 0:
                raise Refused(outcome.describe(), reason=MigrationReason.COMMAND_FAILED)
        except Refused as error:
            if error.reason in (MigrationReason.COMMAND_FAILED, MigrationReason.STATEMENT_TIMEOUT):
                undo = f" Restoring {display.backup} undoes them, and all writes since." if display.backup else ""
                error.args = (f"{error.cause} It may have applied some of its migrations.{undo}",)
            raise
        return AppliedMigration(NAME, outcome.milliseconds / 1000, atomic=False)

    async def work() -> MatriarchError | None:
        try:
            async with open_database(url, create=True) as database, contextlib.AsyncExitStack() as lock:
                on_wait = partial(display.on_progress, DeployProgress("Waiting"))
                await lock.enter_async_context(database.deploy_lock(command.timeouts, on_wait))
                settings = await _settings_for_deploy(database, url, command, is_rehearsed=is_rehearsed)
                target = TargetCheck(database, url)
                await target.start()
                if backup is not None and is_rehearsed:
                    await back_up_and_rehearse(backup, target)
                elif backup is not None:
                    await display.back_up(backup, url)
                if command.known is None:  # It may be Prisma up to 7, which takes the same lock.
                    await lock.aclose()
                await target.before_command()
                applied = await run_command(settings)
                has_changed = await target.confirm()
                display.command = applied
                display.print(f"The command succeeded in {applied.seconds:.2f} s.")
                if not has_changed and not is_rehearsed:
                    console.note(
                        f"No change was seen in the columns or the migration history of {database.description}. "
                        "If migrations were pending, check which database the command uses."
                    )
                with contextlib.suppress(MatriarchError):  # A lost connection must not hide the outcome.
                    for warning in format_invalid_indexes(await database.invalid_indexes()):
                        console.note(warning)
        except MatriarchError as error:
            return error
        return None

    stop = None if backup is None else backup.access.stop.set
    interrupted = "the tool's own history shows which migrations were applied"
    error = terminal.run(work(), line=display.current_line, stop=stop, interrupted=interrupted)
    display.finish(error)
    if error is not None:
        terminal.fail(error)
