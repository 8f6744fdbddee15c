"""Restore a physical backup into a temporary server, and serve it the archived WAL up to a recovery target."""

from __future__ import annotations

import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from matriarch.backup.postgresql.drill.server import TemporaryServer, remove_folder, temporary_server
from matriarch.backup.postgresql.drill.superuser import find_superuser
from matriarch.backup.postgresql.recovery import restore, settings
from matriarch.backup.postgresql.recovery.member_links import cut_member_links
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan
from matriarch.backup.postgresql.recovery.replay import TARGET_NOT_REACHED_LINE
from matriarch.backup.postgresql.wal_archive.fetcher import Fetcher, FetchResult
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.pipe_server import serving_pipes, shell_command
from matriarch.backup.postgresql.wal_archive.socket_server import serve
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.throttle import Throttle
from matriarch.decide.restore.pitr import LATEST, Route, Target
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ClusterIdentity, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from matriarch.sql.sessions import DRIVER_ERRORS

if TYPE_CHECKING:
    from matriarch.jobs.runner import Job

T = TypeVar("T")

CLIENT = "/usr/local/bin/matriarch-wal"  # Installed in the postgres image.
_FETCH_TIMEOUT = 600  # Seconds that PostgreSQL waits for one file. Longer than the fetcher waits for the store.
_STORE_OUTAGE = 20.0  # Seconds that one call waits for the store. The fetcher's own backoff then takes over.


@dataclass(frozen=True, slots=True)
class RecoverySource:
    """One cluster's backups and WAL archive, and the `folder` for temporary files."""

    store: StoreSpec
    keys: tuple[Kek, ...]
    folder: Path
    allow_unencrypted: bool = False
    max_rate: int | None = None
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)
    read_keys: Callable[[], tuple[Kek, ...]] | None = None  # again, if they are rotated during a recovery
    archive_now: Callable[[], Awaitable[object]] | None = None  # for a server without an archive_command of ours

    @classmethod
    def of_job(cls, job: Job, folder: str, *, allow_unencrypted: bool) -> RecoverySource:
        return cls(
            store=job.spec.required_store,
            keys=job.keys,
            folder=Path(folder),
            allow_unencrypted=allow_unencrypted,
            max_rate=job.spec.max_rate,
            tracker=job.tracker,
            stop=job.stop,
            read_keys=job.read_keys,
        )

    def open(self) -> Store:
        return open_store(self.store, self.stop)

    def open_wal(self, system: int, **store_options: Any) -> WalRepository:
        store = open_store(self.store, self.stop, **store_options)
        store.check()
        return WalRepository(
            store,
            Keyring(self.keys, time.time, self.read_keys),
            system=system,
            cluster=ClusterIdentity(namespace="", name="", uid=""),  # Unused, because nothing is archived.
            after_get=Throttle(self.max_rate, self.stop.sleep) if self.max_rate else lambda _: None,
        )


@dataclass(frozen=True, slots=True)
class RecoveryEnd:
    """Where replay ended. `newest` is the time of the last replayed commit, or None if there was none."""

    newest: datetime | None
    end: int
    timeline: int


class PlanFetcher(Fetcher):
    """Fetch the WAL of a recovery plan, `ahead` segments in advance, and report the progress of its replay."""

    def __init__(self, source: RecoverySource, plan: RecoveryPlan, place: TemporaryServer, *, ahead: int = 2) -> None:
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
        self._tracker = source.tracker
        self._server = place

    async def fetch(self, text: str) -> FetchResult:
        result = await super().fetch(text)
        tracker = self._tracker
        if result.word == "no":
            self.failures.append(replace(result, text=f"{text}: {result.text.rstrip('.')}"))
        elif self._server.account is not None:
            self._server.account.own(self._spool)
        if result.word == "ok" and "." not in text and tracker.bytes_total:
            tracker.count(min(SEGMENT_SIZE, tracker.bytes_total - tracker.bytes_done))  # The total is an estimate.
        return result

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        """Answer the server's restore_command during the block. Prefetched files are removed afterwards."""
        socket = self._server.sockets / "wal"
        listener = await serve(socket, None, self)
        try:
            async with serving_pipes(socket, self):
                yield
        finally:
            listener.close()
            for download in list(self._downloads.values()):
                download.cancel()
            await in_thread(lambda: remove_folder(self._spool))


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


async def restore_files(
    source: RecoverySource, plan: RecoveryPlan, destination: TemporaryServer, **options: Any
) -> None:
    """Restore the backup and write the recovery settings. `options` are those of PhysicalRestoreRequest."""
    request = restore.PhysicalRestoreRequest(
        store=await in_thread(source.open),
        keys=source.keys,
        backup=plan.opened.body.name,
        directory=destination.data,
        allow_unencrypted=source.allow_unencrypted,
        tracker=source.tracker,
        stop=source.stop,
        **options,
    )
    await in_thread(lambda: restore.restore(request))
    destination.superuser = await in_thread(lambda: find_superuser(destination.data))
    if plan.route is None:
        _configure(destination.data, plan.target, None, None)
    else:
        _configure(destination.data, plan.target, _restore_command(destination.sockets / "wal"), plan.route.timeline)


def _restore_command(socket: Path) -> str:
    client = shutil.which(Path(CLIENT).name) or shutil.which(CLIENT)
    if client is None:
        return shell_command(socket)
    return f"{client} --socket {socket} --timeout {_FETCH_TIMEOUT} fetch %f %p"


@asynccontextmanager
async def restored_files(
    source: RecoverySource, plan: RecoveryPlan, omitted: frozenset[str] = frozenset()
) -> AsyncIterator[TemporaryServer]:
    """Yield a server that has the backup's files and recovery settings but is not started. It is deleted on exit."""
    async with temporary_server(source.folder) as place:
        place.overrides |= {"fsync": "off", "full_page_writes": "off"}
        await restore_files(source, plan, place, temporary=True, omitted=omitted)
        source.tracker.step("Replaying", bytes_total=plan.wal)
        yield place


@asynccontextmanager
async def recovered(source: RecoverySource, plan: RecoveryPlan) -> AsyncIterator[TemporaryServer]:
    """Yield a server that was recovered to the plan's target and promoted. The caller must set a timeout."""
    async with restored_files(source, plan) as place:
        await replay_plan(source, plan, place)
        yield place


async def replay_plan(
    source: RecoverySource, plan: RecoveryPlan, temporary: TemporaryServer, *, ahead: int = 2
) -> RecoveryEnd:
    """Start the server on its restored files, and check that replay reaches the plan's target.

    Raises Corrupt (RestoreFailed, ObjectCorrupt), Refused, or Unavailable after a long store outage.
    """
    fetcher = PlanFetcher(source, plan, temporary, ahead=ahead)
    try:
        async with fetcher.serving():
            await explaining_wal_failures(temporary.start, fetcher.failures)
    except Corrupt as error:
        if TARGET_NOT_REACHED_LINE not in str(error):
            raise
        end = await _recover_to_end(temporary, plan)
    else:
        end = await _read_end(temporary, plan.route if plan.target == LATEST else None)
    await cut_member_links(temporary.server)
    return end


def retarget_to_end(data: Path, plan: RecoveryPlan) -> bool:
    """After PostgreSQL has run out of WAL, make its end the target if that is equivalent. Return whether it is.

    PostgreSQL recognizes a target only from the WAL that follows it, and there may be none. The end of WAL is
    equivalent in three cases:

    - The target is `immediate` and the server was idle during the backup. No WAL follows the consistency point, so all
      of that WAL represents the same state.
    - The target is a time after the last commit, and the archive is known to be complete up to that time.
    - The target is an LSN after the last record. The plan has already checked that the WAL reaches it.

    The second run uses only the WAL that the first run left in pg_wal, so it ends at the same point. With the archive,
    it could replay a commit after the target time that was archived in the meantime.
    """
    kind = plan.target.kind
    if kind not in ("immediate", "lsn") and plan.whole is None:
        return False
    _configure(data, LATEST, None, plan.route.timeline if plan.route and kind != "immediate" else None)
    return True


async def _recover_to_end(temporary: TemporaryServer, plan: RecoveryPlan) -> RecoveryEnd:
    if not retarget_to_end(temporary.data, plan):
        raise Refused(
            "Recovery replayed all archived WAL without reaching the target. Choose an earlier target, or `latest`."
            + plan.gap_note,
            reason=Reason.TARGET_NOT_REACHED,
        )
    await temporary.start()
    end = await _read_end(temporary, plan.route if plan.target.kind == "lsn" else None)
    if plan.whole is not None and end.end < plan.whole:
        raise Corrupt(
            f"Replay ended at {format_lsn(end.end)}, but the commits up to {plan.target.value} extend to "
            f"{format_lsn(plan.whole)}: the WAL in between is damaged.",
            reason=Reason.OBJECT_CORRUPT,
        )
    return end


async def _read_end(temporary: TemporaryServer, route: Route | None) -> RecoveryEnd:
    """Query where recovery ended, which the server keeps while it runs. Raises Corrupt if `route` leads further."""
    try:
        async with temporary.server.session("postgres", name="matriarch drill") as session:
            ((newest, end, timeline),) = await session.fetch("""
                SELECT pg_last_xact_replay_timestamp(), coalesce(pg_last_wal_replay_lsn(), '0/0'), timeline_id
                FROM pg_control_checkpoint()
            """)
    except DRIVER_ERRORS as error:
        raise Corrupt(
            f"Cannot query the temporary server: {safe_error_text(error)}", reason=Reason.RESTORE_FAILED
        ) from error
    if route is not None and route.has_wal_after(end):
        raise Corrupt(
            f"Replay ended at {format_lsn(end)} although the archive reaches {format_lsn(route.end)} on "
            f"timeline {route.timeline}: the WAL in between is damaged. PostgreSQL log: {temporary.error_message()}",
            reason=Reason.OBJECT_CORRUPT,
        )
    return RecoveryEnd(newest, end, timeline)


def _configure(data: Path, target: Target, command: str | None, timeline: int | None) -> None:
    # Replace the source's file, so that none of its ALTER SYSTEM settings apply.
    (data / "postgresql.auto.conf").write_text(settings.settings(target, command, timeline), encoding="utf-8")
