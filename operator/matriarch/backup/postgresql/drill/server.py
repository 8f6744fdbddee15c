"""The temporary PostgreSQL server of drills, rehearsals, undo and table restores.

It listens only on a Unix socket and is stopped in immediate mode.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import AsyncIterator, Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import asyncpg

from matriarch.backup.postgresql.drill.account import Account, find_account
from matriarch.backup.postgresql.drill.settings import HBA, PORT, extension_settings, last_log_error, settings
from matriarch.backup.postgresql.subprocesses import data_major, find_tool
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.controldata import ControlData, parse_controldata
from matriarch.postgres.restore_marker import origin_limits, unlogged_in_the_way
from matriarch.sql.server import Server, restore_parameters

LOOK_EVERY = 0.2  # Seconds between polls.
STOP_WITHIN = 15.0  # Seconds allowed for an immediate shutdown, out of a grace period of 60.
_TOOL_WITHIN = 120.0  # Seconds allowed for initdb and other tools.
START_TIMEOUT = 300.0  # Seconds allowed for a start without recovery.
_SWEEPS = 20
_VERSION = 170000  # The minimum version. drill.settings uses parameters that older servers reject.
_LOG_END = 20_000  # Bytes to read from the end of the log.


@dataclass(slots=True)
class TemporaryServer:
    """A temporary server whose data, log and settings are all in `folder`.

    `sockets` must be a short path, because a socket path is limited to 107 bytes.
    """

    folder: Path
    sockets: Path
    account: Account | None = None
    loopback_role: str | None = None
    """A role that may also connect to 127.0.0.1 without a password. Use this only in a Pod's own network."""
    loopback_settings: dict[str, str] = field(default_factory=dict)
    overrides: dict[str, str] = field(default_factory=dict)
    """Settings that replace those of a drill."""
    _process: subprocess.Popen[str] | None = field(default=None, repr=False)
    _working: subprocess.Popen[str] | None = field(default=None, repr=False)  # The running initdb or other tool.
    _stopped: bool = False
    _starting: threading.Lock = field(default_factory=threading.Lock, repr=False)

    @property
    def data(self) -> Path:
        return self.folder / "data"

    @property
    def spool(self) -> Path:
        """The directory for fetched WAL, by a path that both this process and the server can use."""
        return (self.account.folder if self.account else self.folder) / "wal-ahead"

    @property
    def server(self) -> Server:
        """Return connection settings for the superuser, which override any settings restored with the data."""
        where = {"host": str(self.sockets), "port": str(PORT), "user": "postgres", "dbname": "postgres"}
        return Server(where, parameters=restore_parameters(_VERSION))

    async def create(self, major: int | None = None) -> None:
        """Create an empty data directory for a logical backup, of the version `major` if that is installed.

        Raises Unavailable (TargetUnavailable).
        """
        arguments = ["-D", str(self.data), "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8", "-k",
                     "--no-instructions"]  # fmt: skip
        await asyncio.to_thread(self._tool, "initdb", arguments, major)

    async def start_empty(self, major: int, extensions: Mapping[str, Collection[str]]) -> None:
        """Create and start a server for a logical backup. Raises MatriarchError."""
        await self.create(major)
        try:
            async with asyncio.timeout(START_TIMEOUT):
                await self.start(extensions)
        except TimeoutError:
            raise Refused(
                f"The temporary server did not start within {START_TIMEOUT:g} s: {self.complaint()}",
                reason=Reason.TIMED_OUT,
            ) from None

    async def start(self, extensions: Mapping[str, Collection[str]] | None = None) -> None:
        """Start the server and wait until it accepts writes, after any recovery. The caller must set a timeout.

        `extensions` lists, by database, the extensions that must work.

        Raises Corrupt (RestoreFailed), with PostgreSQL's error message, if the server does not start.
        """
        try:
            await self._start(extensions or {})
        except Corrupt as error:
            if not unlogged_in_the_way(str(error)):
                raise
            await self._start(extensions or {})

    async def preload_installed(self) -> None:
        """Restart if the databases have extensions that need a preloaded library. A physical manifest lists none."""
        async with self.server.session("postgres", name="matriarch drill") as session:
            names = await session.fetch(
                "SELECT datname FROM pg_catalog.pg_database WHERE datallowconn AND datconnlimit <> -2"
            )
        extensions = {}
        for (name,) in names:
            async with self.server.session(name, name="matriarch drill") as session:
                rows = await session.fetch(
                    "SELECT name FROM pg_catalog.pg_available_extensions WHERE installed_version IS NOT NULL"
                )
            extensions[name] = [row[0] for row in rows]
        if (process := self._process) is None or extension_settings(extensions) == extension_settings({}):
            return
        process.send_signal(signal.SIGINT)
        while process.poll() is None:  # noqa: ASYNC110 - the caller sets the timeout
            await asyncio.sleep(LOOK_EVERY)
        await self.start(extensions)

    async def read_control(self) -> ControlData:
        arguments = ["-D", str(self.data)]
        return parse_controldata(
            await asyncio.to_thread(self._tool, "pg_controldata", arguments, data_major(self.data))
        )

    async def _start(self, extensions: Mapping[str, Collection[str]]) -> None:
        await self.launch(extensions)
        while not await self._answers():
            self.check_running()
            await asyncio.sleep(LOOK_EVERY)

    async def launch(self, extensions: Mapping[str, Collection[str]]) -> None:
        """Start the server without waiting for it. One that is already running is stopped in immediate mode."""
        if self._process is not None:
            await asyncio.to_thread(_quit, self._process)
        major, control = data_major(self.data), await self.read_control()
        hba = HBA if self.loopback_role is None else f'{HBA}host all "{self.loopback_role}" 127.0.0.1/32 trust\n'
        for name, text in (("drill.conf", ""), ("hba", hba), ("ident", "")):
            (self.folder / name).write_text(text)
        self.sockets.mkdir(mode=0o700, parents=True, exist_ok=True)
        prepared = control.critical.get("max_prepared_transactions", 0)
        chosen = settings(str(self.sockets), str(self.folder / "hba"), str(self.folder / "ident"), prepared)
        chosen = {**chosen, **origin_limits(major), **extension_settings(extensions), **self.overrides}
        if self.loopback_role is not None:
            chosen = {**chosen, "listen_addresses": "127.0.0.1", **self.loopback_settings}
        program = find_tool("postgres", major)
        arguments = [program, "-D", str(self.data), "-c", f"config_file={self.folder / 'drill.conf'}"]
        for name, value in chosen.items():
            arguments += ["-c", f"{name}={value}"]
        with (self.folder / "log").open("ab") as log:
            self._process = self._spawn(arguments, log)

    def _spawn(self, command: list[str], output: Any) -> subprocess.Popen[str]:
        """Start a program in a process group of its own. An asyncio process would end with its event loop."""
        account = self.account
        try:
            if account is not None:
                account.own(self.folder)
                account.own(self.sockets)
                command = [word.replace(str(self.folder), str(account.folder)) for word in command]
            return subprocess.Popen(
                command,
                env={"PATH": os.environ.get("PATH", ""), "LC_ALL": "C", "TZ": "UTC", "HOME": str(self.folder)},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                text=True,
                start_new_session=True,
                **(account.process_options if account else {}),
            )
        except OSError as error:
            advice = f" PostgreSQL does not run as root, so user {account.uid} must have access." if account else ""
            raise Refused(
                f"Cannot start {command[0]} ({error.strerror}).{advice}", reason=Reason.VERSION_UNSUPPORTED
            ) from None

    def check_running(self) -> None:
        """Raise Corrupt (RestoreFailed), with PostgreSQL's error message, if the server has exited."""
        if self._process is None or self._process.poll() is not None:
            raise Corrupt(
                f"PostgreSQL failed to start on the restored data: {self.complaint()}", reason=Reason.RESTORE_FAILED
            )

    async def _answers(self) -> bool:
        try:
            async with self.server.session("postgres", name="matriarch drill") as session:
                return await session.fetchval("SELECT pg_catalog.pg_is_in_recovery()") is False
        except (MatriarchError, OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError):
            return False

    def complaint(self) -> str:
        try:
            with (self.folder / "log").open("rb") as file:
                file.seek(max(0, file.seek(0, os.SEEK_END) - _LOG_END))
                return last_log_error(file.read().decode(errors="replace"))
        except OSError:
            return "no log available"

    def stop(self) -> None:
        """Stop the server and any running tool, and prevent later starts. Blocks until they have exited.

        Nothing is flushed, because the data is discarded. Later starts must be prevented because a cancelled task can
        leave behind a thread that is about to start a tool.
        """
        with self._starting:
            self._stopped = True
            working, process, self._process = self._working, self._process, None
        if working is not None:
            _end_group(working)
        if process is not None:
            _quit(process)

    def _tool(self, name: str, arguments: list[str], major: int | None) -> str:
        program = find_tool(name, major)
        with self._starting:
            if self._stopped:
                raise Unavailable("The drill was stopped.", reason=Reason.CANCELLED)
            self._working = process = self._spawn([program, *arguments], subprocess.PIPE)
        try:
            output, complaint = process.communicate(timeout=_TOOL_WITHIN)
        except subprocess.TimeoutExpired:
            _end_group(process)
            process.communicate()
            raise Unavailable(
                f"{name} did not finish within {_TOOL_WITHIN:.0f} s.", reason=Reason.TARGET_UNAVAILABLE
            ) from None
        finally:
            self._working = None
        if process.returncode != 0:
            text = " ".join((complaint or output).split())[-300:]
            raise Unavailable(f"{name} failed on the temporary server: {text}", reason=Reason.TARGET_UNAVAILABLE)
        return output


@contextlib.asynccontextmanager
async def temporary_server(parent: Path | None) -> AsyncIterator[TemporaryServer]:
    """Yield a server without data. On exit it is stopped and deleted, also if the task is cancelled meanwhile."""
    # As root, TMPDIR may be closed to the server's account, and clients need the socket's real path.
    socket_parent = Path("/tmp") if os.geteuid() == 0 and os.access("/tmp", os.W_OK) else None  # noqa: S108
    async with temporary_folder(parent) as folder, temporary_folder(socket_parent) as sockets:
        server = TemporaryServer(folder, sockets, find_account(folder))
        try:
            yield server
        finally:
            await in_thread(server.stop)
            if server.account is not None:
                os.close(server.account.descriptor)


@contextlib.asynccontextmanager
async def temporary_folder(parent: Path | None) -> AsyncIterator[Path]:
    """Yield a private directory in `parent`, or else in TMPDIR, and delete it on exit."""
    folder = _create_folder(parent)  # Not in a thread, because a cancellation during the call would leak it.
    try:
        yield folder
    finally:
        await in_thread(lambda: _remove_folder(folder))


def _create_folder(parent: Path | None) -> Path:
    try:
        if parent is not None:
            parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        return Path(tempfile.mkdtemp(prefix="drill-", dir=parent)).absolute()
    except OSError as error:
        raise Refused(
            f"Cannot create {error.filename}: {error.strerror}. Choose another scratch directory.",
            reason=Reason.BAD_SPEC,
        ) from None


def _remove_folder(folder: Path) -> None:
    for _ in range(_SWEEPS):  # A file that was being fetched may still arrive.
        shutil.rmtree(folder, ignore_errors=True)
        if not folder.exists():
            return
        time.sleep(0.2)


def _quit(postmaster: subprocess.Popen[str]) -> None:
    for number in (signal.SIGQUIT, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            postmaster.send_signal(number)
        with contextlib.suppress(subprocess.TimeoutExpired):
            postmaster.wait(STOP_WITHIN)
            return


def _end_group(process: subprocess.Popen[str]) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(STOP_WITHIN)
