"""Restore a physical backup for a drill, replay the archived WAL to its end, and check that replay got there.

The archive is read while the cluster uploads to it in parallel. A gap near its end may be filled moments later, so it
counts only if it persists.
"""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import TypeVar

import asyncpg

from matriarch.backup.postgresql.drill.server import TemporaryServer
from matriarch.backup.postgresql.recovery import restore, settings
from matriarch.backup.postgresql.wal_archive.config import ArchiveConfig
from matriarch.backup.postgresql.wal_archive.fetcher import Fetcher, FetchResult
from matriarch.backup.postgresql.wal_archive.main import open_wal_repository
from matriarch.backup.postgresql.wal_archive.restorable import base_of, read_archive
from matriarch.backup.postgresql.wal_archive.socket_server import serve
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST, Route, route
from matriarch.decide.verdict import Verdict
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.spec import JobSpec
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn, segment_name
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.stores.base import Store

T = TypeVar("T")

CLIENT = "/usr/local/bin/matriarch-wal"  # Installed in the postgres image.
_GAP_EVERY = 5.0  # Seconds between checks of a gap.
_FETCH_WITHIN = 360  # Seconds that PostgreSQL waits for one file. Longer than the fetcher waits for the store.
_PREFETCH = 128 << 20  # Bytes of WAL to spool beside the temporary server.


@dataclass(frozen=True, slots=True)
class Replayed:
    """Where replay ended. `newest` is the time of the last replayed commit, or None if there was none."""

    newest: datetime | None
    end: int
    timeline: int


def find_route(
    store: Store,
    opened: OpenedManifest,
    keys: tuple[Kek, ...],
    task: DrillTask,
    stop: StopFlag,
    every: float = _GAP_EVERY,
) -> Route:
    """Return the WAL route to the end of the archive. This runs before anything is restored.

    Raises Refused (WalMissing) if a gap persists, or if the archive ends before the position that the cluster reports
    as archived.
    """
    until, system = time.monotonic() + task.gap_patience, int(opened.body.origin.system_identifier)
    while True:
        stop.check()
        found = route(base_of(opened.body), read_archive(store, keys, system), LATEST)
        wrong = found.message if isinstance(found, Verdict) else _missing_wal_message(found, task.archived_to)
        if not isinstance(found, Verdict) and wrong is None:
            return found
        if time.monotonic() >= until:
            raise Refused(wrong or "", reason=found.reason if isinstance(found, Verdict) else Reason.WAL_MISSING)
        stop.sleep(min(every, task.gap_patience))


def _missing_wal_message(found: Route, archived_to: str | None) -> str | None:
    if archived_to is None or found.end >= parse_lsn(archived_to):
        return None
    missing = segment_name(found.timeline, found.end // SEGMENT_SIZE * SEGMENT_SIZE)
    return (
        f"The archive ends at {format_lsn(found.end)} on timeline {found.timeline}, but the cluster reports "
        f"WAL archived up to {archived_to}: {missing} is missing, as is all later WAL."
    )


async def restore_files(
    place: TemporaryServer,
    spec: JobSpec,
    task: DrillTask,
    store: Store,
    opened: OpenedManifest,
    keys: tuple[Kek, ...],
    tracker: ProgressTracker,
    stop: StopFlag,
) -> Route | None:
    """Restore the files and write the recovery settings.

    Returns the WAL route, or None if the drill does not use the archive. Raises MatriarchError.
    """
    way = None
    if task.archive:
        way = await in_thread(lambda: find_route(store, opened, keys, task, stop))
    request = restore.PhysicalRestoreRequest(
        store=store,
        keys=keys,
        backup=opened.body.name,
        directory=place.data,
        allow_unencrypted=task.allow_unencrypted,
        tracker=tracker,
        stop=stop,
    )
    await in_thread(lambda: restore.restore(request))
    command = restore_command(place) if way is not None else None
    # Replace the source's file, so that none of its ALTER SYSTEM settings apply.
    text = settings.settings(LATEST, command, way.timeline if way is not None else None)
    await asyncio.to_thread((place.data / "postgresql.auto.conf").write_text, text)
    return way


def restore_command(place: TemporaryServer) -> str:
    client = shutil.which(Path(CLIENT).name) or CLIENT
    return f"{client} --socket {wal_socket(place)} --timeout {_FETCH_WITHIN} fetch %f %p"


def wal_socket(place: TemporaryServer) -> Path:
    return place.sockets / "wal"


async def replay(
    place: TemporaryServer, spec: JobSpec, way: Route | None, keys: tuple[Kek, ...], stop: StopFlag
) -> Replayed:
    """Start the server with a WAL fetcher, and replay to the end.

    Raises Corrupt (RestoreFailed, ObjectCorrupt), or Unavailable after a long store outage.
    """
    failures: list[FetchResult] = []
    server: asyncio.Server | None = None
    if way is not None:
        place.sockets.mkdir(mode=0o700, parents=True, exist_ok=True)
        server = await serve(wal_socket(place), None, _fetcher(place, spec, keys, stop, failures))
    try:
        await explaining_wal_failures(place.start, failures)
    finally:
        if server is not None:
            server.close()
    found = await read_recovery_end(place)
    require_whole_route(place, way, found)
    return found


def require_whole_route(place: TemporaryServer, way: Route | None, found: Replayed) -> None:
    if way is not None and way.goes_on_after(found.end):
        raise Corrupt(
            f"Replay ended at {format_lsn(found.end)} although the archive reaches {format_lsn(way.end)} on "
            f"timeline {way.timeline}: the WAL in between is damaged. PostgreSQL log: {place.complaint()}",
            reason=Reason.OBJECT_CORRUPT,
        )


async def explaining_wal_failures(start: Callable[[], Awaitable[T]], failures: list[FetchResult]) -> T:
    try:
        return await start()
    except Corrupt as error:
        if not failures:
            raise
        # Prefer the WAL fetcher's error. PostgreSQL knows only that restore_command failed.
        message = f"The WAL archive could not be replayed: {failures[-1].text}."
        if not failures[-1].reason:  # The store was unavailable for minutes, which is no evidence of damage.
            raise Unavailable(message, reason=Reason.STORE_UNAVAILABLE) from error
        raise Corrupt(message, reason=Reason.OBJECT_CORRUPT) from error


def _fetcher(
    place: TemporaryServer, spec: JobSpec, keys: tuple[Kek, ...], stop: StopFlag, failures: list[FetchResult]
) -> Fetcher:
    config = ArchiveConfig(
        cluster=spec.cluster,  # Unused, because nothing is archived.
        store=spec.required_store,
        pgdata=str(place.data),
        socket=str(wal_socket(place)),
        spool=str(place.spool),
        prefetch=_PREFETCH,
        mode="fetch",
        max_rate=spec.max_rate,
    )
    folder = WalDirectory(place.data)
    listening = RecordingFetcher(
        place,
        lambda: open_wal_repository(config, folder.own_system(), stop, keys),
        folder.own_system,
        prefetch=config.prefetch,
    )
    listening.failures = failures
    return listening


class RecordingFetcher(Fetcher):
    """Fetch WAL for a temporary server, and record why a file could not be delivered."""

    def __init__(
        self,
        place: TemporaryServer,
        repository: Callable[[], WalRepository],
        system: Callable[[], object],
        **limits: int,
    ) -> None:
        super().__init__(repository, system, place.spool, **limits)
        self.failures: list[FetchResult] = []
        self._account = place.account

    async def fetch(self, text: str) -> FetchResult:
        found = await super().fetch(text)
        if found.word == "no":
            self.failures.append(replace(found, text=f"{text}: {found.text.rstrip('.')}"))
        elif self._account is not None:
            self._account.own(self._spool)
        return found


async def read_recovery_end(place: TemporaryServer) -> Replayed:
    """Query where recovery ended. The server keeps these values for as long as it runs."""
    session = await place.server.connect("postgres", name="matriarch drill")
    try:
        (row,) = await session.fetch(
            "SELECT pg_catalog.pg_last_xact_replay_timestamp() AS newest, "
            "pg_catalog.pg_last_wal_replay_lsn()::text AS lsn, "
            "(SELECT timeline_id FROM pg_catalog.pg_control_checkpoint()) AS timeline"
        )
    except (asyncpg.PostgresError, OSError) as error:
        raise Corrupt(
            f"Cannot query the temporary server: {safe_error_text(error)}", reason=Reason.RESTORE_FAILED
        ) from error
    finally:
        await session.close(timeout=5)
    return Replayed(newest=row["newest"], end=parse_lsn(row["lsn"] or "0/0"), timeline=row["timeline"])
