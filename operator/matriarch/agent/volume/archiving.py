"""Run the WAL archiver process, inform it whether this member holds the Lease, and record its status.

`backup/postgresql/wal_archive/main.py` explains why the archiver is a separate process. Only this module talks to it.
The main loop and elections depend on neither the archiver nor the store.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import signal
import sys
import time
from dataclasses import replace
from typing import Any

from matriarch.agent.config import ArchiveSettings
from matriarch.agent.instance import Instance
from matriarch.agent.ticks import sleep_aligned
from matriarch.agent.volume.segment_switches import SegmentSwitches
from matriarch.backup.postgresql.wal_archive.config import ENVIRONMENT, KEY_FOLDER, SOCKET, STORE_FOLDER, ArchiveConfig
from matriarch.common.errors import Unavailable
from matriarch.decide.replica_cluster import token as tokens
from matriarch.postgres.lsn import segment_name
from matriarch.postgres.timeline import WalPosition
from matriarch.repository.spec import ClusterIdentity, StoreSpec

log = logging.getLogger(__name__)

POLL_INTERVAL = 1.0  # seconds between status requests
RESPONSE_TIMEOUT = 5.0
SILENCE_TIMEOUT = 60.0  # seconds without a response after which the archiver is restarted
MAX_PAUSE = 10.0
RESTART_DELAY = 3.0
"""Seconds before the archiver is restarted after it exits.

It is killed together with PostgreSQL, just when a successor is being promoted. Its start takes a second or two on a CPU
that both may share.
"""
WARN_AFTER = 300.0  # seconds
FINAL_ARCHIVE_TIMEOUT = 5.0  # seconds at Pod termination to archive what PostgreSQL completed while stopping
_MAX_LINE_BYTES = 1 << 16


class ArchiverProcess:
    """Manage the archiver process. Each agent has one. `socket` exists for tests."""

    def __init__(self, instance: Instance, socket: str = SOCKET) -> None:
        self._instance = instance
        self._socket = socket
        self._process: asyncio.subprocess.Process | None = None
        self._running_settings: ArchiveSettings | None = None
        self._reloaded_pid: int | None = None
        self._stored_last = ""  # the token of the demotion whose last segment has been archived
        self._switches = SegmentSwitches(instance)

    async def run(self) -> None:
        """Keep the archiver running and poll its status, until cancelled."""
        pause = POLL_INTERVAL
        last_response = asyncio.get_running_loop().time()
        while True:
            config = self._instance.config
            settings = config.archive if config is not None else None
            now = asyncio.get_running_loop().time()
            if settings != self._running_settings or now - last_response > SILENCE_TIMEOUT:
                await self.stop()
                self._running_settings = settings
                last_response = now
            if settings is None:
                self._instance.volume.archive = None
                self._warn()
            elif self._process is None or self._process.returncode is not None:
                if self._process is not None:
                    self._instance.volume.archive = None
                    log.warning("the archiver exited with status %s; restarting it", self._process.returncode)
                    pause = min(2 * pause, MAX_PAUSE)
                    await sleep_aligned(RESTART_DELAY)
                await self._start(settings)
            else:
                try:
                    self._instance.volume.archive = {**await self._exchange_status(), "store": settings.name}
                    last_response = now
                    pause = POLL_INTERVAL
                    self._warn()
                    await self._archive_last_segment()
                except (OSError, ValueError, TimeoutError) as error:
                    log.debug("cannot get the archiver's status: %s", error)
            if settings is not None:
                self._wake_checkpointer()
                await self._switches.poll()
            await sleep_aligned(pause)

    def _warn(self) -> None:
        """Warn about damaged files, and if archiving fails on a replica, which the ArchivingWal condition ignores."""
        instance = self._instance
        status = self._instance.volume.archive or {}
        if damaged := status.get("damaged"):
            instance.report.warnings["damaged WAL"] = (
                f"damaged WAL was left out of the archive; check the volume, and then delete {', '.join(damaged)}"
            )
        else:
            instance.report.warnings.pop("damaged WAL", None)

        since = status.get("failing_since") if status.get("pending") else None
        if instance.is_holder or since is None or time.time() - float(since) < WARN_AFTER:
            instance.report.warnings.pop("archive", None)
        else:
            instance.report.warnings["archive"] = (
                f"cannot archive WAL, so it accumulates on the volume: {status.get('error')}"
            )

    def _wake_checkpointer(self) -> None:
        """Reload PostgreSQL once per start as primary, so that `archive_timeout` takes effect.

        The checkpointer starts before recovery ends, when that timeout does not apply yet, and then sleeps for up to
        `checkpoint_timeout` (5 minutes). A reload wakes it.
        """
        pid = self._instance.server.postmaster()
        if pid is not None and pid != self._reloaded_pid and self._instance.server_role == "primary":
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGHUP)
            self._reloaded_pid = pid

    def _flushed(self) -> WalPosition | None:
        status = self._instance.postgres.status
        return status.position if status is not None and self._instance.server_role in ("primary", "standby") else None

    def _replicated(self) -> int | None:
        """Return the LSN that the most advanced standby has, if this is a primary whose commits wait for standbys."""
        instance = self._instance
        status = instance.postgres.status
        if instance.server_role != "primary" or status is None or not status.standby_names:
            return None
        return max((position.lsn for position in instance.primary.standby_wal.values()), default=None)

    async def close(self) -> None:
        """When the Pod terminates, wait briefly for the stopped server's last segments, then stop the archiver."""
        with contextlib.suppress(OSError, ValueError, TimeoutError):
            async with asyncio.timeout(FINAL_ARCHIVE_TIMEOUT):
                while self._process is not None and (await self._exchange_status())["pending"]:  # noqa: ASYNC110 - polls a process
                    await asyncio.sleep(0.1)
        await self.stop()

    async def stop(self) -> None:
        """Kill the archiver. An upload in progress has either completed or is repeated later."""
        process = self._process
        self._process = None
        if process is not None and process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async def _start(self, settings: ArchiveSettings) -> None:
        environment = {**os.environ, ENVIRONMENT: config_for(self._instance, settings, self._socket).to_json()}
        try:
            self._process = await asyncio.create_subprocess_exec(
                sys.executable,
                "-m",
                "matriarch.backup.postgresql.wal_archive.main",
                env=environment,
                stdin=asyncio.subprocess.DEVNULL,
            )
        except OSError as error:
            raise Unavailable(f"the archiver cannot be started: {error}") from error

    async def _archive_last_segment(self) -> None:
        """After a demotion, archive the partial last segment for any site that follows this archive.

        This is retried until it succeeds, or until the cluster follows the site that took over.
        """
        instance = self._instance
        lease = self._instance.lease
        text = lease.site.demoted if lease is not None and lease.mode == "follow" and lease.site is not None else ""
        if not text or text == self._stored_last or not instance.is_holder:
            return
        token = tokens.decode(text)
        if lease is None or lease.timeline != token.timeline:
            return
        response = await send_command(self._socket, f"last {segment_name(token.timeline, token.lsn)} {token.lsn}")
        if response.startswith("ok "):
            self._stored_last = text
            log.info("archived the last WAL record of this cluster, at %s", token.position)
        else:
            log.debug("the last segment is not archived yet: %s", response)

    async def _exchange_status(self) -> dict[str, Any]:
        """Send this member's role and WAL position to the archiver, and return the archiver's status."""
        command = f"status {'leads' if self._instance.is_holder else 'follows'}"
        if (flushed := self._flushed()) is not None:
            command += f" {flushed.timeline} {flushed.lsn}"
            if (replicated := self._replicated()) is not None:
                command += f" {replicated}"
        status = json.loads(await send_command(self._socket, command))
        if not isinstance(status, dict):
            raise TypeError("the archiver's status is not a JSON object")
        return status


async def send_command(socket: str, line: str) -> str:
    async with asyncio.timeout(RESPONSE_TIMEOUT):
        reader, writer = await asyncio.open_unix_connection(socket, limit=_MAX_LINE_BYTES)
        try:
            writer.write(f"{line}\n".encode())
            return (await reader.readline()).decode()
        finally:
            writer.close()


async def store_record(packed: str, socket: str = SOCKET) -> None:
    """Have the archiver store the record of a restore point. Raises Unavailable."""
    try:
        response = await send_command(socket, f"record {packed}")
    except OSError as error:
        raise Unavailable(f"the archiver does not respond: {error!r}") from error
    if not response.startswith("ok"):
        raise Unavailable(response.removeprefix("no").strip() or "the archiver has exited")


def config_for(
    instance: Instance, settings: ArchiveSettings, socket: str = SOCKET, credentials: str = STORE_FOLDER
) -> ArchiveConfig:
    """Build the archiver's configuration. Credentials and keys are files in the Pod."""
    env = instance.env
    paths = instance.server.paths
    return ArchiveConfig(
        cluster=ClusterIdentity(
            namespace=env.namespace, name=env.cluster, uid=instance.config.uid if instance.config is not None else ""
        ),
        store=StoreSpec.of(replace(settings.bucket, credentials=credentials)),
        credentials=settings.credentials,
        own_folder=True,
        pgdata=str(paths.pgdata),
        keys=settings.keys,
        key_folder=KEY_FOLDER,
        socket=socket,
        spool=str(paths.volume / "archive-spool"),
        max_rate=settings.max_rate,
        conditional_writes_optional=settings.conditional_writes_optional,
        parent=os.getpid(),
    )
