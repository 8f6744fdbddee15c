"""Read the source's WAL archive on a designated primary: run the reader, track its reports, and clone from backups.

The reader is the archiver program in mode `follow`. It is a separate process for the same reasons as the archiver
(`backup/postgresql/wal_archive/main.py`). PostgreSQL fetches WAL from it through `restore_command`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import msgspec

from matriarch.agent.config import ArchiveSettings
from matriarch.agent.instance import Instance
from matriarch.agent.postgres import files
from matriarch.agent.postgres.facts import CloneProgress, ServerStatus
from matriarch.agent.postgres.handle import DISK_TIMEOUT
from matriarch.agent.ticks import sleep_aligned
from matriarch.agent.volume.archiving import config_for
from matriarch.backup.postgresql.wal_archive.config import ENVIRONMENT, MIB, ArchiveConfig
from matriarch.backup.postgresql.wal_archive.report import FollowerReport
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.replica_cluster import archive_follower
from matriarch.decide.replica_cluster.source import SourceStatus, reclone_instructions, verdict
from matriarch.postgres.timeline import Switch

log = logging.getLogger(__name__)

CLIENT = "/usr/local/bin/matriarch-wal"
POLL_INTERVAL = 2.0  # seconds between polls
RESPONSE_TIMEOUT = 20.0
STALL_TIMEOUT = 600.0  # seconds that a clone may make no progress, including an outage of the store
_MAX_RESPONSE_BYTES = 1 << 20  # maximum response size in bytes, enough for the history of many failovers
_PREFETCH_BYTES = 64 * MIB


class SourceArchive:
    """Manage the archive reader. Each agent has one."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._process: asyncio.subprocess.Process | None = None
        self._running_settings: ArchiveSettings | None = None
        self._report: FollowerReport | None = None
        self._reported_at = 0.0
        self._promotion_requested_at = 0.0  # when the pending forced promotion was first seen
        self._closed = False
        self._read_ahead = True  # a previous agent's reader may have left prefetched WAL

    @property
    def settings(self) -> ArchiveSettings | None:
        """The archive that the spec names."""
        config = self._instance.config
        return config.replica.archive if config is not None and config.replica is not None else None

    @property
    def name(self) -> str:
        """The archive's name, for messages."""
        return f"the archive {self.settings.prefix}" if self.settings is not None else "no archive"

    @property
    def _socket(self) -> str:
        return str(self._instance.server.paths.run / "source.sock")

    @property
    def command(self) -> str:
        """PostgreSQL's `restore_command`.

        Every failure exits with 1, which means "not available yet", because other statuses could terminate the standby.
        Error output is dropped: reaching the end of the archive is normal, and the reader reports real errors.
        """
        return f"{CLIENT} --socket {self._socket} --timeout 30 fetch %f %p 2>/dev/null || exit 1"

    @property
    def last_report(self) -> FollowerReport | None:
        """The reader's latest report, or None if it has not responded recently."""
        return self._report if time.monotonic() - self._reported_at < 3 * RESPONSE_TIMEOUT else None

    @property
    def problem(self) -> str:
        """Why no WAL comes from the archive. Empty if the reader has merely reached its end."""
        report = self.last_report
        config = self._instance.config
        if report is None or config is None:
            return "the reader of the source's archive is not responding yet"
        if report.gap:
            return (
                f"{report.store} is missing {report.gap} but has later WAL, so replay cannot continue: the "
                "archive's retention was shorter than this cluster's downtime. Create a physical Backup of "
                f"the source. {reclone_instructions(config.instances)}"
            )
        return report.error

    def source(self) -> SourceStatus | None:
        """Return the source's status according to its archive, or None if it is not known yet."""
        report = self.last_report
        system = self._instance.postgres.system_identifier
        if report is None or not report.timeline or not system:
            return None
        return SourceStatus(system, report.timeline, tuple(Switch(*s) for s in report.line))

    # --- the reader -------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Start, poll and stop the reader as needed, until cancelled."""
        try:
            while True:
                await self._poll()
                await sleep_aligned(POLL_INTERVAL)
        finally:
            await self._stop()

    async def _poll(self) -> None:
        settings = self.settings if self._should_run() else None
        if settings != self._running_settings or (self._process is not None and self._process.returncode is not None):
            await self._stop()
            self._running_settings = settings
        if settings is None:
            await self._remove_prefetched_wal()
            return
        if self._process is None:
            if self._closed:
                return
            self._read_ahead = True
            self._process = await _start(self._config(settings), "matriarch.backup.postgresql.wal_archive.main")
            return
        with contextlib.suppress(Unavailable):
            await self._send_command("trail closed" if self._closed else "trail open")

    async def _remove_prefetched_wal(self) -> None:
        """Delete the prefetched WAL once the cluster no longer follows a source."""
        lease = self._instance.lease
        if not self._read_ahead or lease is None or lease.mode == "follow":
            return
        with contextlib.suppress(MatriarchError, OSError):  # the next poll retries
            await files.in_thread(DISK_TIMEOUT, files.remove_tree, self._spool)
            self._read_ahead = False

    @property
    def _spool(self) -> Path:
        return self._instance.server.paths.volume / "source-spool"

    def _should_run(self) -> bool:
        """Return whether the reader should run: only on the instance that follows the source, and once it has data."""
        instance = self._instance
        lease = self._instance.lease
        if (
            lease is None
            or lease.mode != "follow"
            or not instance.postgres.system_identifier
            or instance.busy == "cloning"
        ):
            return False
        return instance.is_holder or (lease.holder is None and lease.bootstrap == instance.env.instance)

    async def _stop(self) -> None:
        process = self._process
        self._process = None
        self._report = None
        if process is not None and process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async def _send_command(self, line: str) -> FollowerReport:
        """Send one command to the reader, and record the report that it returns."""
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT):
                reader, writer = await asyncio.open_unix_connection(self._socket, limit=_MAX_RESPONSE_BYTES)
                try:
                    writer.write(f"{line}\n".encode())
                    self._report = msgspec.json.decode(await reader.readline(), type=FollowerReport)
                finally:
                    writer.close()
        except (OSError, ValueError, TimeoutError) as error:
            raise Unavailable(f"the reader of the source's archive is not responding: {error}") from error
        self._reported_at = time.monotonic()
        return self._report

    # --- promotion --------------------------------------------------------------------------------------------

    def promotion_blocker(self, status: ServerStatus, *, wanted: bool) -> str:
        """Return why a forced promotion must wait for WAL in the archive. Empty if it need not, or none is `wanted`."""
        lease = self._instance.lease
        if not wanted or self.settings is None or lease is None:
            self._promotion_requested_at = 0.0
            return ""
        streams = status.receiver is not None and status.receiver.status == "streaming"
        now = time.monotonic()
        self._promotion_requested_at = self._promotion_requested_at or now
        report = self.last_report
        since = now - self._promotion_requested_at
        if report is None:
            return archive_follower.promotion_wait_reason(
                archive_follower.FollowerProgress(streams, since, failing=since)
            )
        source_status = self.source()
        ended = report.ended
        decision = (
            verdict(status.position, lease, source_status, source_status.system_identifier).kind
            if source_status is not None
            else "attach"
        )
        if decision != "attach":  # PostgreSQL fetches nothing more, so the reader never reaches the end
            ended = report.looked if decision == "wait" else None
        return archive_follower.promotion_wait_reason(
            archive_follower.FollowerProgress(
                streams,
                since,
                ended=None if ended is None else ended + now - self._reported_at,
                failing=report.failing,
                refusal=report.error if report.refused else "",
                diverged=decision == "rewind",
            )
        )

    @asynccontextmanager
    async def closed(self) -> AsyncIterator[None]:
        """Keep archived WAL from reaching PostgreSQL, so that it is promoted with the WAL it already has."""
        self._closed = True
        try:
            if self._process is not None:
                try:
                    await self._send_command("trail closed")
                except Unavailable as error:
                    log.warning("%s; stopping it", error)
                    await self._stop()
            yield
        finally:
            self._closed = False

    # --- cloning ------------------------------------------------------------------------------------------------

    async def copy(self, system: str, progress: Callable[[CloneProgress], None]) -> None:
        """Replace the local data with the newest backup that the archived WAL continues from. Raises Unavailable."""
        settings = self.settings
        assert settings is not None
        await self._stop()

        async def make(folder: Path) -> None:
            child = await _start(
                self._config(settings), "matriarch.backup.postgresql.recovery.replica_bootstrap", system, folder=folder
            )
            last_error = ""
            try:
                assert child.stderr is not None
                while True:
                    async with asyncio.timeout(STALL_TIMEOUT):
                        line = (await child.stderr.readline()).decode(errors="replace").strip()
                    if not line:
                        break
                    done, _, total = line.removesuffix(" kB").partition("/")
                    if done.isdecimal() and total.isdecimal():
                        progress(CloneProgress("copy", int(done) << 10, int(total) << 10))
                    else:
                        log.info("clone from the archive: %s", line)
                        last_error = line.removeprefix("error: ")
                if await child.wait() != 0:
                    raise Unavailable(f"cannot clone from the source's archive: {last_error}")
            except TimeoutError:
                raise Unavailable(
                    f"the clone from the source's archive made no progress for {STALL_TIMEOUT:g} s"
                ) from None
            finally:
                with contextlib.suppress(ProcessLookupError):
                    child.kill()
                await child.wait()

        try:
            await self._instance.server.cloning.replace_with(make)
        finally:
            self._promotion_requested_at = (
                0.0  # the reader was stopped during the clone, which does not count as an outage
            )

    def _config(self, settings: ArchiveSettings) -> ArchiveConfig:
        paths = self._instance.server.paths
        return replace(
            config_for(self._instance, settings, self._socket, str(paths.source_store)),
            own_folder=False,
            key_folder=str(paths.source_key),
            spool=str(self._spool),
            prefetch=_PREFETCH_BYTES,
            mode="follow",
        )


async def _start(
    config: ArchiveConfig, module: str, *arguments: str, folder: Path | None = None
) -> asyncio.subprocess.Process:
    """Start a subprocess. If `folder` is given, it is the working directory, and stderr is captured."""
    try:
        return await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            module,
            *arguments,
            env={**os.environ, ENVIRONMENT: config.to_json()},
            cwd=folder,
            stdin=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE if folder is not None else None,
        )
    except OSError as error:
        raise Unavailable(f"the reader of the source's archive cannot be started: {error}") from error
