"""Run the user's own migration tool as a child process, on a copy or on the real database.

`redirection.py` puts the copy's address into the application's variables, and `stand_ins.py` replaces all other
databases there. A tool that has an address of its own would still migrate the real database during a rehearsal. So a
known tool first runs its read-only command, which must open the copy. That alone proves too little, because the
application's code may connect while the tool uses another URL. A column of the copy's history table is therefore
renamed meanwhile, and the command must fail because of it.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shlex
import signal
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from subprocess import DEVNULL, TimeoutExpired

from matriarch.common.child_process import ChildProcess
from matriarch.common.database_url import is_sqlite_url, sqlite_path, unwrap_url
from matriarch.common.database_variables import standard_url
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.common.scratch_folder import scratch_folder
from matriarch.migrations import command_tool
from matriarch.migrations.command_tool import CommandOutcome, libpq_environment, watch_copy
from matriarch.migrations.database import Timeouts, open_database
from matriarch.migrations.known_tools import KnownTool, recognise_command
from matriarch.migrations.other_tools.addresses import format_url
from matriarch.migrations.other_tools.deploy_settings import STANDARD_VARIABLES, DeploySettings
from matriarch.migrations.other_tools.django_settings import redirected_settings
from matriarch.migrations.other_tools.dotenv_overlay import overlaid
from matriarch.migrations.other_tools.redirection import ApplicationSettings
from matriarch.migrations.other_tools.stand_ins import StandIns
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.rehearsal import Rehearsal
from matriarch.migrations.restored_copy import Copy
from matriarch.postgres.sql import quote
from matriarch.sql.server import Server
from matriarch.sql.sessions import DRIVER_ERRORS

_MAX_ERROR_LENGTH = 400  # characters
NAME = "command"  # stands for the name of the migration
_KEPT_OUTPUT = 16_000  # characters
_STOP_TIMEOUT = 10  # seconds
_KEY_VARIABLE = "BACKUP_ENCRYPTION_KEY"
_TLS_SETTINGS = ("sslmode", "sslrootcert", "sslcert", "sslkey")

Echo = Callable[[str], object]


@dataclass(frozen=True, slots=True)
class LocalCommand:
    words: tuple[str, ...] = field(repr=False)
    folder: Path
    timeouts: Timeouts  # `statement` also limits the whole command
    given_url: str = field(default="", repr=False)  # The copy's URL gets its scheme, which may select a driver.
    redirects_django: bool = False
    settings: ApplicationSettings = field(default_factory=ApplicationSettings)

    @property
    def known(self) -> KnownTool | None:
        return recognised[0] if (recognised := recognise_command(self.words)) else None

    async def deploy(self, settings: DeploySettings, echo: Echo) -> CommandOutcome:
        changes = settings.variables() | self._standard_variables(settings.url, is_copy=False)
        environment = self._deploy_environment(settings) | changes
        # A tool that prefers its dotenv file must reach the target just as it has reached the copy.
        files = self.settings.dotenv_files if settings.is_rehearsed else ()
        async with overlaid(settings.arguments(self.words), files, changes) as words:
            return await self._run(words, environment, echo, is_copy=False)

    async def rehearse(
        self,
        copy: Copy,
        scratch: Path | None,
        echo: Echo | None,
        observer: contextlib.AbstractAsyncContextManager[None] | None = None,
        on_copy_missed: Callable[[], None] = lambda: None,
    ) -> Rehearsal:
        """The caller needs the user's consent unless the tool is `known`. Raises Refused.

        `on_copy_missed` is called unless the command is known to have opened the copy, however it ends.
        """
        if recognised := recognise_command(self.words):
            await self._require_copy_is_reached(copy, scratch, *recognised)

        async def run() -> CommandOutcome:
            async with observer or contextlib.nullcontext():
                outcome, opened = await self._run_on_copy(self.words, copy, scratch, echo, on_copy_missed)
            if outcome.exit_code == 0 and not opened:
                raise command_tool.copy_not_opened()
            return outcome

        return await command_tool.rehearse(copy, NAME, run, scratch)

    async def _require_copy_is_reached(
        self, copy: Copy, scratch: Path | None, tool: KnownTool, status: Sequence[str]
    ) -> None:
        async with _unreadable_history(copy, tool) as has_history:
            outcome, opened = await self._run_on_copy(status, copy, scratch, None)
        output = (outcome.output or "").strip()
        missed_the_column = outcome.exit_code != 0 and tool.history_column in output
        if opened and (missed_the_column if has_history else outcome.exit_code == 0):
            return
        last_lines = re.sub(r"://\S*@", "://", " ".join(output.splitlines()[-3:]))[-_MAX_ERROR_LENGTH:]
        failure = f" It exited with code {outcome.exit_code}: {last_lines}" if outcome.exit_code else ""
        raise Refused(
            f"{tool.name}'s read-only command `{shlex.join(tool.status)}` did not read the copy, so a "
            f"rehearsal could migrate the real database. No migration was run. {tool.advice}.{failure}",
            reason=MigrationReason.COPY_NOT_REACHED,
        )

    async def _run_on_copy(
        self,
        words: Sequence[str],
        copy: Copy,
        scratch: Path | None,
        echo: Echo | None,
        on_copy_missed: Callable[[], None] = lambda: None,
    ) -> tuple[CommandOutcome, bool]:
        """Also return whether the command opened the copy. If not, call `on_copy_missed`, even after an interrupt."""
        was_opened = await watch_copy(copy)
        opened = False
        async with contextlib.AsyncExitStack() as stack:
            stand_ins = StandIns(self.settings, copy.url, scratch, stack)
            changes = await stand_ins.variables() | self._standard_variables(copy.url, is_copy=True)
            words = await stand_ins.arguments(words)
            words = await stack.enter_async_context(overlaid(words, self.settings.dotenv_files, changes))
            try:
                outcome = await self._run(words, self._copy_environment(copy.url) | changes, echo, is_copy=True)
            finally:
                with contextlib.suppress(MatriarchError, *DRIVER_ERRORS):  # The command may have crashed the copy.
                    opened = await was_opened()
                if not opened:
                    on_copy_missed()
        stand_ins.require_only_read(opened_copy=opened, has_failed=outcome.exit_code != 0)
        return outcome, opened

    async def _run(
        self, words: Sequence[str], environment: dict[str, str], echo: Echo | None, *, is_copy: bool
    ) -> CommandOutcome:
        with contextlib.ExitStack() as stack:
            if self.redirects_django:
                environment |= stack.enter_context(redirected_settings(self.folder, is_copy=is_copy))
            return await _run_process(words, self.folder, environment, self.timeouts.statement, echo)

    def _copy_environment(self, url: str) -> dict[str, str]:
        # PGSERVICE or PGHOSTADDR would lead libpq back to the real server.
        variables = {**self.settings.passed_on, **_inherited_variables(without=(_KEY_VARIABLE, "PG"))}
        if not is_sqlite_url(url):
            ca_file = Server.from_url(url).settings["sslrootcert"]
            variables["PGSSLROOTCERT"] = ca_file
            variables.setdefault("NODE_EXTRA_CA_CERTS", ca_file)
        return variables

    def _deploy_environment(self, deploy: DeploySettings) -> dict[str, str]:
        url = deploy.url
        variables = {**self.settings.passed_on, **_inherited_variables(without=(_KEY_VARIABLE,))}
        # The rehearsal had no PG* variables. The deploy may need those for the login, but none that choose a server.
        for name, value in list(variables.items()):
            is_unrehearsed_url = deploy.is_rehearsed and name.startswith("PG") and standard_url(value)
            if name in ("PGSERVICE", "PGHOSTADDR") or is_unrehearsed_url:
                del variables[name]
        if not is_sqlite_url(url):
            settings = Server.from_url(url).settings
            variables |= {f"PG{name.upper()}": settings[name] for name in _TLS_SETTINGS if name in settings}
        return variables

    def _standard_variables(self, url: str, *, is_copy: bool) -> dict[str, str]:
        """Return what every command gets."""
        if is_sqlite_url(url):
            tool_url = self._sqlite_url(url)
        else:
            like = self.given_url or self.settings.value("DATABASE_URL") or ""
            tool_url = format_url(url, unwrap_url(like), is_copy=is_copy)
        return libpq_environment(url, self.timeouts) | dict.fromkeys(STANDARD_VARIABLES, tool_url)

    def _sqlite_url(self, url: str) -> str:
        """Use the form that the tool is known to need, or else that of the application's own setting."""
        like = unwrap_url(self.settings.value("DATABASE_URL") or self.given_url)
        names_driver = like.startswith("sqlite+")
        if self.known and self.known.sqlite_prefix is not None and not names_driver:
            return f"{self.known.sqlite_prefix}{sqlite_path(url)}"
        if unwrap_url(self.given_url).startswith("sqlite:") and not names_driver:
            like = "sqlite:///"
        return format_url(url, like, is_copy=False)


def _inherited_variables(*, without: tuple[str, ...]) -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith(without)}


@contextlib.asynccontextmanager
async def _unreadable_history(copy: Copy, tool: KnownTool) -> AsyncIterator[bool]:
    """Rename a column of the tool's history during the block. Yield whether the copy has that history."""

    async def rename(old: str, new: str) -> bool:
        async with open_database(copy.url, durable=False) as database:
            tables = [
                quote(*filter(None, (table.schema, table.name)))
                for table in await database.read_tables()
                if table.label.removeprefix(f"{database.schema}.") in tool.history_tables
                and any(column.name == old for column in table.columns)
            ]
            for table in tables:
                await database.query(f"ALTER TABLE {table} RENAME COLUMN {old} TO {new}")
        return bool(tables)

    yield await rename(tool.history_column, "hidden_by_matriarch")
    await rename("hidden_by_matriarch", tool.history_column)


async def _run_process(
    words: Sequence[str], folder: Path, environment: Mapping[str, str], timeout: float, echo: Echo | None
) -> CommandOutcome:
    """Run the program in a process group of its own, which ends with it. Raises Refused."""
    started = time.monotonic()
    output = ""
    # A pipe would stay open while a daemon that the command has started lives.
    with (
        scratch_folder() as scratch,
        (scratch / "log").open("wb") as log,
        (scratch / "log").open(errors="replace") as reader,
    ):
        try:
            process = ChildProcess[bytes](
                words, cwd=folder, env=environment, stdin=DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        except OSError as error:
            raise Refused(
                f"Cannot run {words[0]}: {error.strerror}. Install the project's packages, or give another command "
                "with --tool command -- COMMAND.",
                reason=Reason.BAD_SPEC,
            ) from None
        try:
            async with asyncio.timeout(timeout or None):
                while True:
                    code = process.poll()
                    text = reader.read()
                    output = (output + text)[-_KEPT_OUTPUT:]
                    if text and echo is not None:
                        echo(text)
                    if code is not None:
                        return CommandOutcome(code, round((time.monotonic() - started) * 1000), output)
                    await asyncio.sleep(command_tool.POLL_INTERVAL)
        except TimeoutError:
            raise Refused(
                f"The command was stopped after {timeout:g} s. Raise --statement-timeout if it needs longer.",
                reason=MigrationReason.STATEMENT_TIMEOUT,
            ) from None
        finally:
            for number in (signal.SIGTERM, signal.SIGKILL):
                with contextlib.suppress(ProcessLookupError, PermissionError, TimeoutExpired):
                    os.killpg(process.pid, number)
                    await asyncio.to_thread(process.wait, _STOP_TIMEOUT)
