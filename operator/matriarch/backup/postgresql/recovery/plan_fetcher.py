"""Serve a temporary server the archived WAL of a recovery plan, no faster than its disk can take it."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from matriarch.backup.postgresql.drill.server import TemporaryServer
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.wal_archive.fault_records import record_fault, shows_damage
from matriarch.backup.postgresql.wal_archive.fetcher import FetchResult
from matriarch.backup.postgresql.wal_archive.guarded_fetcher import GuardedFetcher
from matriarch.backup.postgresql.wal_archive.listing import SegmentFault
from matriarch.backup.postgresql.wal_archive.names import WalName, parse
from matriarch.backup.postgresql.wal_archive.pipe_server import serving_pipes, shell_command
from matriarch.backup.postgresql.wal_archive.socket_server import serve
from matriarch.common.cancellation import in_thread
from matriarch.common.scratch_folder import remove_folder
from matriarch.decide.restore.slices import OpenSegment
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn

CLIENT = "/usr/local/bin/matriarch-wal"  # Installed in the postgres image.
_FETCH_TIMEOUT = 600  # Seconds that PostgreSQL waits for one file. Longer than the fetcher waits for anything.
_STORE_OUTAGE = 20.0  # Seconds that one call waits for the store. The fetcher's own backoff then takes over.
_RESTARTPOINT_TIMEOUT = 120.0  # seconds
_RESTARTPOINT_POLL = 0.02  # seconds
_AMPLE_FREE_BYTES = 4 << 30  # More WAL than this is not replayed during one restartpoint.


class PlanFetcher(GuardedFetcher):
    """Fetch the WAL of a recovery plan, `ahead` segments in advance, and report the progress of its replay."""

    waits_for_free_space = False

    def __init__(self, source: RecoverySource, plan: RecoveryPlan, place: TemporaryServer, *, ahead: int = 2) -> None:
        assert plan.opened.body.physical is not None
        system = int(plan.opened.body.origin.system_identifier)
        parallel = min(ahead, 4)
        open_wal = partial(source.open_wal, system, outage=_STORE_OUTAGE, connections=parallel + 2)
        super().__init__(
            open_wal,
            lambda: system,
            place.spool,
            prefetch=ahead * SEGMENT_SIZE,
            parallel=parallel,
            pg_wal=place.data / "pg_wal",
        )
        self.failures: list[FetchResult] = []
        self._damaged: set[WalName] = set()
        self._backup_end = parse_lsn(plan.opened.body.physical.stop_lsn)
        self._open_segment = plan.route.open_segment if plan.route else None
        self._source = source
        self._server = place

    async def fetch(self, text: str) -> FetchResult:
        await self._await_restartpoint()
        result = await super().fetch(text)
        if result.word == "no" and shows_damage(result.reason) and (name := parse(text)) is not None:
            self._damaged.add(name)
            if self._is_in_backup(name):
                return FetchResult("missing", f"{name} is damaged in the archive, but the backup has a copy")
        tracker = self._source.tracker
        if result.word == "no":
            self.failures.append(replace(result, file=text))
        elif self._server.account is not None:
            self._server.account.own(self._spool)
        if result.word == "ok" and "." not in text and tracker.bytes_total:
            tracker.count(min(SEGMENT_SIZE, tracker.bytes_total - tracker.bytes_done))  # The total is an estimate.
        return result

    def _find_slices(self, name: WalName) -> OpenSegment | None:
        planned = self._open_segment
        return planned if planned is not None and name.start < planned.end < name.end else None

    def _is_in_backup(self, name: WalName) -> bool:
        """The backup's copy of its last segment may lack later WAL, so only the earlier ones count."""
        is_complete = name.kind == "segment" and name.start + SEGMENT_SIZE <= self._backup_end
        return is_complete and (self._server.data / "pg_wal" / name.text).is_file()

    async def record_faults(self) -> None:
        """Record the segments that the replay found to be damaged, or to have a record that cannot be replayed."""
        faults = dict.fromkeys(self._damaged, SegmentFault.DAMAGED)
        if self.limit is not None:
            faults[self.limit.segment] = SegmentFault.UNREPLAYABLE
        for name, fault in faults.items():
            await in_thread(partial(record_fault, await in_thread(self._source.open), name, fault))

    def explain(self, message: str) -> None:
        """The replay raises the error itself."""

    async def _await_restartpoint(self) -> None:
        """On a small disk, pause the replay while PostgreSQL writes the restartpoint that removes replayed WAL."""
        if shutil.disk_usage(self._server.data).free > _AMPLE_FREE_BYTES:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_RESTARTPOINT_TIMEOUT):
                while is_in_restartpoint(self._server.log_lines.copy()):  # noqa: ASYNC110 - A thread reads the log.
                    await asyncio.sleep(_RESTARTPOINT_POLL)

    @contextlib.asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        """Answer the server's restore_command during the block. Prefetched files are removed afterwards."""
        socket = _socket(self._server)
        listener = await serve(socket, None, self)
        try:
            async with serving_pipes(socket, self):
                yield
        finally:
            listener.close()
            for download in list(self._downloads.values()):
                download.cancel()
            await in_thread(lambda: remove_folder(self._spool))


def is_in_restartpoint(log_lines: Sequence[str]) -> bool:
    """Return whether the log shows a restartpoint that has neither completed nor failed."""
    for line in reversed(log_lines):
        if line.startswith(("LOG:  restartpoint complete", "ERROR:", "FATAL:", "PANIC:")):
            return False
        if line.startswith("LOG:  restartpoint starting"):
            return True
    return False


def restore_command(server: TemporaryServer) -> str:
    """Return the command with which this server asks its PlanFetcher for a file."""
    client = shutil.which(Path(CLIENT).name) or shutil.which(CLIENT)
    if client is None:
        return shell_command(_socket(server))
    return f"{client} --socket {_socket(server)} --timeout {_FETCH_TIMEOUT} fetch %f %p"


def _socket(server: TemporaryServer) -> Path:
    return server.sockets / "wal"
