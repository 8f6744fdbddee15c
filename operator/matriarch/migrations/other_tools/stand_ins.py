"""Keep a rehearsed command away from every database but the copy.

Each other database that a variable or an argument names is replaced by a stand-in: a temporary copy of it. The command
can read that, and never learns the real address. A read-only option in the real URL would not do: drivers drop it,
poolers refuse it, and `BEGIN READ WRITE` overrules it.

A server is contacted only when the command connects to its stand-in, since most such settings are never used.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import secrets
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import apsw

from matriarch.backup.postgresql.drill.server import temporary_folder
from matriarch.backup.postgresql.dump.backup import BackupRequest, backup
from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.database_variables import DatabaseSetting
from matriarch.common.errors import MatriarchError, Refused
from matriarch.decide.migration.spellings import as_url, find_all_settings
from matriarch.jobs.spec import BackupTask
from matriarch.migrations.command_tool import libpq_environment
from matriarch.migrations.database import Timeouts
from matriarch.migrations.drivers.sqlite_other_files import copy_database
from matriarch.migrations.other_tools.addresses import format_setting, format_url
from matriarch.migrations.other_tools.redirection import ApplicationSettings, argument_value
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.restored_copy import CopyOptions, restored_copy
from matriarch.postgres.sql import quote
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.sql.server import Server
from matriarch.sql.sessions import DRIVER_ERRORS

# The database and the role. An application that ignores a port variable finds neither on the real server.
_NAME = "matriarch_stand_in"
_SQLITE_HEADER = b"SQLite format 3\0"
# Inside a longer text, as in `sh -c SCRIPT`, JAVA_OPTS or JSON.
_URL_OR_PATH = re.compile(r"""(?:jdbc:)?[\w+]+://[^\s'";]+|[^\s'";=]+""")
_NEXT_TRANSACTION = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text"  # Only a write advances it.


@dataclass(slots=True, repr=False)
class _StandIn:
    label: str  # the first variable or argument that names the database
    url: str = ""
    is_written: bool = False
    error: str = ""  # why the database could not be copied


@dataclass(slots=True, repr=False)
class StandIns:
    """The stand-ins of one run of a command. They are deleted when `stack` closes."""

    settings: ApplicationSettings
    copy_url: str
    scratch: Path | None
    stack: contextlib.AsyncExitStack
    _by_database: dict[str, _StandIn] = field(default_factory=dict)

    async def variables(self) -> dict[str, str]:
        """Return the variables to export, with the copy for the real database and a stand-in for each other one."""
        settings = self.settings
        changes = settings.for_copy(self.copy_url)
        # An earlier source decides which database is copied. The pieces of one address may be spread over several.
        for source in (settings.loaded_by_default, settings.merged(), *settings.sources):
            remaining = dict(source)
            while found := find_all_settings(remaining):  # Further rounds find a DB_HOST beside POSTGRES_HOST.
                for setting in found:
                    if setting.variable not in changes:
                        changes = await self._replace_setting(setting, source) | changes
                    for name in setting.names.values():
                        remaining.pop(name, None)
            for name, value in source.items():
                if name not in changes and (replaced := await self._replace_in(value, name)) != value:
                    changes[name] = replaced
        # libpq prefers these two to the address in PGHOST.
        if settings.value("PGSERVICE"):
            changes["PGSERVICEFILE"] = os.devnull
        if settings.value("PGHOSTADDR"):
            changes["PGHOSTADDR"] = ""
        return changes

    async def arguments(self, words: Sequence[str]) -> list[str]:
        redirected = self.settings.redirect_arguments(words, self.copy_url, is_copy=True)
        for position, word in enumerate(words):
            if redirected[position] == word:
                redirected[position] = await self._replace_in(word, f"argument {position}")
        return redirected

    def require_only_read(self, *, opened_copy: bool, has_failed: bool) -> None:
        """Raise Refused if the command needs more of another database. Call this after `stack` has closed."""
        stand_ins = self._by_database.values()
        written = ", ".join(stand_in.label for stand_in in stand_ins if stand_in.is_written)
        if written and not opened_copy:
            raise Refused(
                f"The command migrates the database in {written}, and did not open the copy. That database is "
                "unchanged. If it is the application's, run `matriarch init`, which records the variable.",
                reason=MigrationReason.COPY_NOT_REACHED,
            )
        if written:
            raise Refused(
                f"The command also writes to the database in {written}, which Matriarch neither backs up nor compares. "
                "Only temporary copies were changed. Back that database up, and deploy without a rehearsal.",
                reason=MigrationReason.REHEARSAL_FAILED,
            )
        # Only the command can tell whether it needs a database that is unavailable.
        if has_failed and (errors := " ".join(stand_in.error for stand_in in stand_ins if stand_in.error)):
            raise Refused(
                f"The command failed in the rehearsal. {errors} Correct that.",
                reason=MigrationReason.REHEARSAL_FAILED,
            )

    async def _replace_setting(self, setting: DatabaseSetting, source: Mapping[str, str]) -> dict[str, str]:
        if setting.url is None:  # The application has the database's name, so only the host can be taken away.
            return {setting.names["host"]: os.devnull} if "host" in setting.names else {}
        url = await self._find(setting.url, setting.variable, may_be_new=True)
        if url is None:
            return {}
        if setting.variable == "PGDATABASE":
            return libpq_environment(url, Timeouts())
        return format_setting(url, setting, source, is_copy=True)

    async def _replace_in(self, text: str, label: str) -> str:
        for part in (argument_value(text), *_URL_OR_PATH.findall(text)):
            is_expanded_later = "$" in part and part != argument_value(text)  # from variables, which are replaced
            if part in text and not is_expanded_later and (url := await self._find(as_url(part), label)):
                text = text.replace(part, format_url(url, part, is_copy=True))
        return text

    async def _find(self, url: str, label: str, *, may_be_new: bool = False) -> str | None:
        """Return the URL to use instead, or None for a path that is no database."""
        addresses = self.settings.addresses(url)
        if addresses & self.settings.real_addresses():  # Closing its file would release this process's locks on it.
            return self.copy_url
        database = url
        if is_sqlite_url(url):
            paths = sorted(address.name for address in addresses)
            if existing := next(filter(_is_sqlite_file, paths), None):
                database = existing
            elif not may_be_new or any(map(_has_content, paths)):
                return None
        if database not in self._by_database:
            stand_in = self._by_database[database] = _StandIn(label)
            start = _file_stand_in if is_sqlite_url(url) else _server_stand_in
            await self.stack.enter_async_context(start(stand_in, database, self.scratch))
        return self._by_database[database].url


@contextlib.asynccontextmanager
async def _file_stand_in(stand_in: _StandIn, path: str, scratch: Path | None) -> AsyncIterator[None]:
    async with temporary_folder(scratch) as folder:
        file = folder / "stand_in.db"
        stand_in.url = f"file:{file}"
        if not _is_sqlite_file(path):  # The command may create it. It has no data to lose.
            yield
            return
        with contextlib.closing(apsw.Connection(str(file))) as connection:
            try:
                await in_thread(lambda: copy_database(Path(path), connection))
            except MatriarchError as error:
                stand_in.url = f"file:{os.devnull}/stand_in.db"
                stand_in.error = f"The database in {stand_in.label} could not be copied. {error}"
            connection.pragma("journal_mode", "wal")  # Many readers set this, which must not count as a write.
            connection.execute("SELECT 1 FROM sqlite_schema").fetchall()
            before = connection.pragma("data_version")
            yield
            stand_in.is_written = connection.pragma("data_version") != before


@contextlib.asynccontextmanager
async def _server_stand_in(stand_in: _StandIn, url: str, scratch: Path | None) -> AsyncIterator[None]:
    """Listen on a port, copy the database at the first connection, and relay all connections to the copy."""
    password = secrets.token_hex(16)
    copying: asyncio.Task[int] | None = None
    tasks: list[asyncio.Task[object]] = []

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal copying
        with contextlib.closing(writer):
            try:
                if copying is None:
                    copy = _copy_server_database(stand_in, url, password, scratch)
                    copying = asyncio.create_task(stack.enter_async_context(copy))
                    tasks.append(copying)
                copy_reader, copy_writer = await asyncio.open_connection("127.0.0.1", await copying)
            except (MatriarchError, *DRIVER_ERRORS) as error:
                stand_in.error = f"The database in {stand_in.label} could not be copied. {error}"
                return
            await asyncio.gather(_forward(reader, copy_writer), _forward(copy_reader, writer))

    async with contextlib.AsyncExitStack() as stack:
        listener = await asyncio.start_server(
            lambda reader, writer: tasks.append(asyncio.create_task(relay(reader, writer))), "127.0.0.1", 0
        )
        stand_in.url = f"postgresql://{_NAME}:{password}@127.0.0.1:{listener.sockets[0].getsockname()[1]}/{_NAME}"
        try:
            yield
        finally:
            listener.close()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


@contextlib.asynccontextmanager
async def _copy_server_database(
    stand_in: _StandIn, url: str, password: str, scratch: Path | None
) -> AsyncIterator[int]:
    """Yield the port of a temporary server that has the copy."""
    server = Server.from_url(url)
    database = server.database or server.settings.get("user", "postgres")
    task = BackupTask(encryption=False, databases=(database,))
    options = CopyOptions(scratch=scratch, database=database, role=server.settings.get("user", ""), loopback=True)
    async with temporary_folder(scratch) as folder:
        store = open_store(StoreSpec(local=LocalStore(path=str(folder))))
        opened, _ = await backup(BackupRequest(store=store, servers=[server], prefer="any", key=None, task=task))
        async with restored_copy(store, (), opened.body.name, options, allow_unencrypted=True) as copy:
            assert copy.superuser is not None
            login = Server.from_url(copy.url).settings
            role = quote(login["user"])
            async with copy.superuser.session("template1", name="matriarch rehearsal") as session:
                await session.execute(
                    f"ALTER DATABASE {quote(login['dbname'])} RENAME TO {_NAME};"
                    "SET password_encryption = 'scram-sha-256';"
                    f"CREATE ROLE {_NAME} LOGIN PASSWORD '{password}' IN ROLE {role};"
                    f"ALTER ROLE {_NAME} SET role = {role}"
                )
                before = await session.fetchval(_NEXT_TRANSACTION)
                yield int(login["port"])
                stand_in.is_written = await session.fetchval(_NEXT_TRANSACTION) != before


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()


def _is_sqlite_file(path: str) -> bool:
    try:
        if not Path(path).is_file():
            return False
        with Path(path).open("rb") as file:
            return file.read(len(_SQLITE_HEADER)) == _SQLITE_HEADER
    except OSError:
        return False


def _has_content(path: str) -> bool:
    try:
        return Path(path).stat().st_size > 0
    except OSError:
        return False
