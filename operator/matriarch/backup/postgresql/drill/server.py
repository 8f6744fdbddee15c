"""The temporary PostgreSQL server of drills, rehearsals, undo, table restores, recoveries and major upgrades.

It listens only on a Unix socket, ignores the configuration that came with its data, and connects to no other server.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import subprocess
import threading
from collections import deque
from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any

from matriarch.backup.postgresql.drill.account import Account, find_account
from matriarch.backup.postgresql.drill.isolation import libpq_variables
from matriarch.backup.postgresql.drill.programs import STOP_TIMEOUT, cannot_start, run_program, start_program
from matriarch.backup.postgresql.drill.settings import (
    HBA,
    NO_SCHEDULED_JOBS,
    NO_SESSION_LIBRARIES,
    PORT,
    extension_settings,
    last_log_error,
    lock_settings,
    settings,
    worker_settings,
)
from matriarch.backup.postgresql.installed_tools import find_tool, require_temporary_server
from matriarch.backup.postgresql.load.naming import restored_extensions
from matriarch.backup.postgresql.subprocesses import data_major
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.common.scratch import require_scratch, watching_reserve
from matriarch.common.scratch_folder import ScratchFolder, remove_abandoned
from matriarch.postgres.config.preload import PRELOAD_VARIABLE, libraries
from matriarch.postgres.controldata import ControlData, parse_controldata
from matriarch.postgres.failure_causes import blame_for, shows_full_disk
from matriarch.postgres.restore_marker import failed_on_unlogged_file, origin_limits
from matriarch.postgres.session_settings import supported
from matriarch.repository.manifest import OpenedManifest
from matriarch.sql.reindex.databases import read_databases
from matriarch.sql.server import Server, restore_parameters

log = logging.getLogger(__name__)

_POLL = 0.2  # Seconds between polls.
_TOOL_TIMEOUT = 120.0  # Seconds allowed for initdb and other tools.
START_TIMEOUT = 300.0  # Seconds allowed for a start without recovery.
_DEFAULT_MAJOR = 17  # While the data directory does not exist. No setting is left out for this version.
_LOG_LINES = 200


class ServerExitedError(Corrupt):
    """The server has ended with an error. A full disk raises Refused (NoRoom) instead."""


@dataclass(slots=True)
class TemporaryServer:
    """A server on `data`, whose configuration files are in `folder`.

    `sockets` must be a short path, because a socket path is limited to 107 bytes.
    """

    folder: Path
    sockets: Path
    data: Path
    account: Account | None = None
    bin_dir: Path | None = None  # By default, the programs are found by the version of the data.
    superuser: str = "postgres"
    hba: str = HBA
    overrides: dict[str, str] = field(default_factory=dict)
    """Settings that replace those of a drill."""
    environment: dict[str, str] = field(default_factory=dict)
    reads_foreign_servers: bool = False  # Its own connections are then read-only, instead of failing.
    forwards_log: bool = False  # to this process's log
    log_lines: deque[str] = field(default_factory=lambda: deque(maxlen=_LOG_LINES), repr=False)
    _tables: int | None = None  # of the logical backup that it will load
    _process: subprocess.Popen[str] | None = None
    _log_reader: threading.Thread | None = None

    @property
    def spool(self) -> Path:
        """The directory for fetched WAL, by a path that both this process and the server can use."""
        return (self.account.folder if self.account else self.data.parent) / "archive-spool"

    @property
    def major(self) -> int:
        """The version that decides which settings the server accepts."""
        return data_major(self.data) or _DEFAULT_MAJOR

    @property
    def server(self) -> Server:
        """Return connection settings for the superuser, which override any settings restored with the data.

        They depend on the version, so read them only once the data directory exists.
        """
        port = self.overrides.get("port", str(PORT))
        address = {"host": str(self.sockets), "port": port, "user": self.superuser, "dbname": "postgres"}
        return Server(address, parameters=restore_parameters(self.major * 10000) | NO_SESSION_LIBRARIES)

    def program(self, name: str, major: int | None = None) -> str:
        return str(self.bin_dir / name) if self.bin_dir else find_tool(name, major or data_major(self.data))

    async def run_tool(self, name: str, *arguments: str, major: int | None = None) -> str:
        """Run a short program on the data directory, and return its output. Raises ProgramFailedError."""
        command, options = self._prepare(self.program(name, major), arguments)
        return await run_program(*command, timeout=_TOOL_TIMEOUT, **options)

    async def read_control(self) -> ControlData:
        return parse_controldata(await self.run_tool("pg_controldata"))

    async def create(self, major: int | None = None, *, checksums: bool = True) -> None:
        """Create an empty data directory, of the version `major` if that is installed."""
        await self.run_tool(
            "initdb",
            *("-U", self.superuser, "-E", "UTF8", "--locale=C.UTF-8", "--no-sync"),
            *("--auth-local=peer", "--auth-host=reject", "--data-checksums" if checksums else "--no-data-checksums"),
            major=major,
        )

    async def start_for(self, opened: OpenedManifest, database: str | None = None) -> None:
        """Start an empty server that can hold a logical backup, or one of its databases. Raises MatriarchError."""
        databases = opened.details.databases
        on_source = sum(saved.size for saved in databases if database in (None, saved.name))
        # Only a lower bound: the source may be bloated, and PostgreSQL compresses long values.
        require_scratch(self.folder, min(opened.body.size, on_source) // 4)
        self._tables = opened.details.tables
        await self.start_empty(opened.body.origin.major, restored_extensions(databases))

    async def start_empty(self, major: int | None, extensions: Mapping[str, Collection[str]]) -> None:
        """Create and start a server for a logical backup. Raises MatriarchError."""
        await asyncio.to_thread(require_temporary_server, major)
        await self.create(major)
        try:
            async with asyncio.timeout(START_TIMEOUT):
                await self.start(extensions)
        except TimeoutError:
            raise Refused(
                f"The temporary server did not start within {START_TIMEOUT:g} s: {self.error_message()}",
                reason=Reason.TIMED_OUT,
            ) from None
        except ServerExitedError:  # Nothing has been loaded, so the backup is not at fault.
            raise Refused(
                f"The temporary server did not start: {self.error_message()}. Check that PostgreSQL {self.major} on "
                "this machine has the database's extensions.",
                reason=Reason.RESTORE_FAILED,
            ) from None

    async def start(self, extensions: Mapping[str, Collection[str]] = {}) -> None:
        """Start the server and wait until it accepts writes, after any recovery. The caller must set a timeout.

        `extensions` lists, by database, the extensions that must work. Raises ServerExitedError.
        """
        try:
            await self._start(extensions)
        except ServerExitedError:
            if not failed_on_unlogged_file(self.error_message()):
                raise
            await self._start(extensions)

    async def preload_installed(self) -> None:
        """Restart if the databases have extensions that need a preloaded library. A physical manifest lists none."""
        extensions = {}
        for name in await read_databases(self.server):
            async with self.server.session(name, name="matriarch drill") as session:
                rows = await session.fetch(
                    "SELECT name FROM pg_catalog.pg_available_extensions WHERE installed_version IS NOT NULL"
                )
            extensions[name] = [row[0] for row in rows]
        if extension_settings(extensions) != extension_settings({}):
            await self.shut_down()
            await self.start(extensions)

    async def configure(self, extensions: Mapping[str, Collection[str]]) -> dict[str, str]:
        """Write the configuration files, and return all settings."""
        files = {"config_file": "", "hba_file": self.hba, "ident_file": ""}
        for name, text in files.items():
            (self.folder / name).write_text(text)
        control = await self.read_control()
        further_libraries = os.environ.get(PRELOAD_VARIABLE, "")
        chosen = {
            **{name: str(self.folder / name) for name in files},
            **supported(settings(str(self.sockets), control.critical["max_prepared_transactions"]), self.major),
            **lock_settings(control.critical, self._tables),
            **origin_limits(data_major(self.data)),
            **extension_settings(extensions),
            **worker_settings(extensions, further_libraries, self.major),
            **(NO_SCHEDULED_JOBS if further_libraries else {}),
            **self.overrides,
        }
        preload = libraries(f"{chosen['shared_preload_libraries']},{further_libraries}")
        return chosen | {"shared_preload_libraries": ",".join(preload)}

    async def launch(self, extensions: Mapping[str, Collection[str]]) -> None:
        """Start the server without waiting for it. One that is already running is stopped in immediate mode."""
        await in_thread(self.stop)
        chosen = await self.configure(extensions)
        arguments = [word for name, value in chosen.items() for word in ("-c", f"{name}={value}")]
        command, options = self._prepare(self.program("postgres"), arguments)
        self.log_lines.clear()
        self._process = start_program(*command, stop_signal=signal.SIGQUIT, **options)
        self._log_reader = threading.Thread(target=self._read_log, args=[self._process.stdout], daemon=True)
        self._log_reader.start()

    def check_running(self) -> None:
        """Raise ServerExitedError (RestoreFailed), with PostgreSQL's error message, if the server has exited."""
        if self._process is None or self._process.poll() is not None:
            raise self._exit_error("start on the restored data")

    def error_message(self) -> str:
        return last_log_error("\n".join(self.log_lines))

    async def shut_down(self) -> None:
        """Stop the server with a checkpoint. The caller must set a timeout. Raises ServerExitedError."""
        assert self._process is not None
        self._process.send_signal(signal.SIGINT)
        while self._process.poll() is None:  # noqa: ASYNC110 - Popen has no event
            await asyncio.sleep(_POLL)
        if self._process.returncode != 0:
            raise self._exit_error("shut down")

    def stop(self) -> None:
        """Stop the server in immediate mode, which flushes nothing. Blocks until it has exited and its log is read."""
        if self._process is None or self._log_reader is None:
            return
        for number in (signal.SIGQUIT, signal.SIGKILL):
            self._process.send_signal(number)  # This does nothing once it has exited.
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(STOP_TIMEOUT)
        self._log_reader.join(timeout=2)

    async def _start(self, extensions: Mapping[str, Collection[str]]) -> None:
        await self.launch(extensions)
        while not self._is_ready():
            self.check_running()
            await asyncio.sleep(_POLL)

    def _is_ready(self) -> bool:
        """Return whether postmaster.pid reports "ready". Without hot standby, that happens only when recovery ends."""
        try:
            lines = (self.data / "postmaster.pid").read_bytes().splitlines()
        except FileNotFoundError:
            return False
        return len(lines) >= 8 and lines[7].strip() == b"ready"

    def _prepare(self, program: str, arguments: Iterable[str]) -> tuple[list[str], dict[str, Any]]:
        """Give the files to the server's account, and return the command and the options for `start_program`."""
        command = [program, "-D", str(self.data), *arguments]
        libpq = libpq_variables(self.sockets, may_read=self.reads_foreign_servers)
        options = {"env": {"HOME": str(self.folder), **libpq, **self.environment}}
        if self.account is None:
            return command, options
        try:
            self.account.own(self.folder)
            self.account.own(self.sockets)
        except OSError as error:
            raise cannot_start(program, error, self.account.uid) from None
        command = [word.replace(str(self.folder), str(self.account.folder)) for word in command]
        return command, options | self.account.process_options

    def _read_log(self, pipe: IO[str]) -> None:
        with pipe:
            for line in map(str.rstrip, pipe):
                self.log_lines.append(line)
                if self.forwards_log:
                    log.info("postgres: %s", line)

    def _exit_error(self, action: str) -> ServerExitedError | Refused:
        self.stop()
        cause = self.error_message()
        message = f"PostgreSQL failed to {action}: {cause}"
        if shows_full_disk(cause):
            return Refused(f"{message}. Its disk is full, so choose a larger scratch space.", reason=Reason.NO_ROOM)
        return ServerExitedError(message, reason=Reason.RESTORE_FAILED, blame=blame_for(cause))


@contextlib.asynccontextmanager
async def temporary_server(parent: Path | None = None, *, data: Path | None = None) -> AsyncIterator[TemporaryServer]:
    """Yield a server that is not started. On exit it is stopped and deleted, also if the task is cancelled meanwhile.

    A `data` directory belongs to the caller: it stays, and keeps its owner.
    """
    # As root, TMPDIR may be closed to the server's account, and clients need the socket's real path.
    socket_parent = Path("/tmp") if os.geteuid() == 0 and os.access("/tmp", os.W_OK) else None  # noqa: S108
    async with temporary_folder(parent) as folder, temporary_folder(socket_parent) as sockets:
        server = TemporaryServer(folder, sockets, data or folder / "data", None if data else find_account(folder))
        try:
            async with contextlib.nullcontext() if data else watching_reserve(folder, server.stop):
                yield server
        finally:
            await in_thread(server.stop)
            if server.account is not None:
                os.close(server.account.descriptor)


@contextlib.asynccontextmanager
async def temporary_folder(parent: Path | None) -> AsyncIterator[Path]:
    """Yield a private directory in `parent`, or else in TMPDIR, and delete it on exit."""
    await in_thread(lambda: remove_abandoned(parent))
    folder = ScratchFolder(parent)  # Not in a thread, because a cancellation during the call would leak it.
    try:
        yield folder.path
    finally:
        await in_thread(folder.remove)
