"""State shared by all parts of `Server`: paths, identity, settings, the postmaster process and SQL sessions."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import threading
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from matriarch.agent.postgres import files, processes, tls_files
from matriarch.agent.postgres.session import Sessions
from matriarch.common.errors import Refused, Unavailable
from matriarch.postgres.config.settings import STREAM_FILE, ServerSettings, StreamSettings, parse_stream, render_stream
from matriarch.postgres.version import MAJOR_VERSIONS, VERSIONS, MajorVersion, major_version

if TYPE_CHECKING:
    from matriarch.agent.postgres.facts import Identity, Paths
    from matriarch.agent.postgres.wal_spool import WalSpool
    from matriarch.agent.supervisor.client import SupervisorClient

log = logging.getLogger(__name__)

DISK_TIMEOUT = 5.0  # Timeout in seconds for small file operations.


class ServerHandle:
    """The running postmaster, its settings and the agent's sessions. Every part holds the same handle."""

    def __init__(self, paths: Paths, identity: Identity, supervisor: SupervisorClient) -> None:
        self.paths = paths
        self.identity = identity
        self.supervisor = supervisor
        self.sessions = Sessions(paths.socket_dir)
        self.settings: ServerSettings | None = None
        # True while the files have higher limits than the spec and must be rewritten later (see
        # `settings.is_raised_by_floors`).
        self.limits_raised = False
        self.stream: StreamSettings | None = None  # cached content of the stream file; None until read
        self._stream_lock = asyncio.Lock()
        self._stream_file_lock = threading.Lock()
        self._written: StreamSettings | None = None  # what this process last wrote; None if uncertain
        self._stream_sequence = 0
        self.main_config = ""  # matriarch.conf as last written
        # matriarch.conf as of the last start, successful or not. None if an earlier agent started the server.
        self.started_with: str | None = None
        self.process: processes.Process | None = None
        self.is_primary = False  # whether the running server was started as a primary or promoted
        self.timeline: int | None = None  # canonical timeline of the newest WAL, as last observed
        self.spec_version = MAJOR_VERSIONS[0]  # the major version of new data directories
        self.data_version: MajorVersion | None = None  # from PG_VERSION, as last read
        self.wal_spool: WalSpool | None = None  # receives WAL for the latest clone until that streams

    @property
    def version(self) -> MajorVersion:
        """The major version of the data directory, or that of the spec if there is none."""
        return self.data_version or self.spec_version

    @property
    def library_dir(self) -> Path:
        return (self.paths.bin or self.version.bin_dir).parent / "lib"

    def read_data_version(self) -> None:
        """Update `data_version`. This reads the volume, so call it in a thread."""
        try:
            text = (self.paths.pgdata / "PG_VERSION").read_text(errors="replace").strip()
        except FileNotFoundError:
            text = ""
        self.data_version = major_version(text) if text in VERSIONS else None

    @property
    def pg_wal(self) -> Path:
        return self.paths.pgdata / "pg_wal"

    def postmaster(self) -> int | None:
        """Return the postmaster's PID, or None if it is not running. Reads only /proc, never the disk."""
        if self.process is not None and not processes.alive(self.process):
            self.process = None
        return None if self.process is None else self.process.pid

    def children(self, wanted: Callable[[str], bool]) -> list[int]:
        postmaster = self.postmaster()
        if postmaster is None:
            return []
        return [p.pid for p in processes.children(postmaster) if wanted(processes.title(p.pid))]

    async def reload(self) -> None:
        """Make the postmaster reload its configuration. Do nothing if it is not running."""
        if (pid := self.postmaster()) is not None:
            os.kill(pid, signal.SIGHUP)

    async def close(self) -> None:
        """Close the agent's own sessions and leave the server running."""
        await self.stop_wal_spool()
        await self.sessions.close()

    async def stop_wal_spool(self) -> None:
        if self.wal_spool is not None:
            await self.wal_spool.stop()
            self.wal_spool = None

    def tool(self, name: str, *, for_new_data: bool = False) -> str:
        """Return the path of a PostgreSQL program. Raise Refused if the image lacks the major version."""
        version = self.spec_version if for_new_data else self.version
        if self.paths.bin is None and not version.bin_dir.is_dir():
            msg = f"this image has no PostgreSQL {version} in {version.bin_dir}; use an image for that version"
            raise Refused(msg, reason="UnsupportedVersion")
        return str((self.paths.bin or version.bin_dir) / name)

    def require_running(self, what: str) -> int:
        pid = self.postmaster()
        if pid is None:
            msg = f"PostgreSQL is not running, so it cannot {what}"
            raise Unavailable(msg)
        return pid

    async def stream_settings(self) -> StreamSettings:
        """Return the replication settings stored in the stream file.

        A damaged file yields the strictest settings: no upstream, and a quorum that no standby can satisfy.
        """
        if self.stream is None:
            try:
                text = await files.in_thread(DISK_TIMEOUT, (self.paths.pgdata / STREAM_FILE).read_text)
                self.stream = parse_stream(text)
            except FileNotFoundError:
                self.stream = StreamSettings(self.settings.standby_names) if self.settings else StreamSettings()
            except ValueError as error:
                log.warning("the replication settings file is damaged; using the strictest defaults: %s", error)
                self.stream = StreamSettings()
        return self.stream

    async def change_stream(
        self, change: Callable[[StreamSettings], StreamSettings], *, key: bool | None = None
    ) -> bool:
        """Apply `change` to the stream file and return whether the file changed.

        `key=True` also installs the credentials that a WAL receiver needs to connect, and `key=False` removes them. The
        server is not reloaded. The file is not fsynced, because every start rewrites it and an election cannot wait for
        the disk.
        """
        if key is False:
            await self.stop_wal_spool()
        async with self._stream_lock:
            before = await self.stream_settings()
            wanted = change(before)
            if key is None and wanted == before == self._written:
                return False  # the common case on every poll; no other process writes the file
            # The content is unknown until the write returns, because a write that timed out may still complete.
            self.stream = self._written = None
            self._stream_sequence += 1
            changed = await files.in_thread(DISK_TIMEOUT, self._write_stream, self._stream_sequence, wanted, key)
            self.stream = self._written = wanted
            return changed

    def _write_stream(self, sequence: int, wanted: StreamSettings, key: bool | None) -> bool:
        # A write that hung until its caller timed out must not overwrite a newer one. That could undo a promise.
        with self._stream_file_lock:
            if sequence != self._stream_sequence:
                return False
            if key is True:
                tls_files.install_receiver_credentials(self.paths)
            elif key is False:
                tls_files.remove_receiver_credentials(self.paths)
            return files.write_durably(self.paths.pgdata / STREAM_FILE, render_stream(wanted), flush=False)

    async def wait_for_exit(self, process: processes.Process, timeout: float) -> bool:
        """Wait for the process to exit. Return False if it is still running after `timeout` seconds."""
        end = asyncio.get_running_loop().time() + timeout
        while processes.alive(process):
            if asyncio.get_running_loop().time() >= end:
                return False
            await asyncio.sleep(0.01)
        return True
