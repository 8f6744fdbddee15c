"""Recover a temporary server to a recovery target, for commands that read old data while the cluster runs.

The server has the settings of a drill: it archives nothing, runs no subscriptions or jobs, and only this user can
reach its socket.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from matriarch.backup.postgresql.drill import physical
from matriarch.backup.postgresql.drill.server import TemporaryServer, temporary_server
from matriarch.backup.postgresql.recovery import restore, settings
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan
from matriarch.backup.postgresql.recovery.replay import TARGET_NOT_REACHED_LINE
from matriarch.backup.postgresql.wal_archive.fetcher import FetchResult
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.socket_server import serve
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.throttle import Throttle
from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ClusterIdentity, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store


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

    def open(self) -> Store:
        return open_store(self.store, self.stop)

    def open_wal(self, system: int) -> WalRepository:
        return WalRepository(
            self.open(),
            Keyring(self.keys, time.time),
            system=system,
            cluster=ClusterIdentity(namespace="", name="", uid=""),  # Unused, because nothing is archived.
            after_get=Throttle(self.max_rate, self.stop.sleep) if self.max_rate else lambda _: None,
        )


class PlanFetcher(physical.RecordingFetcher):
    """Fetch the WAL of a recovery plan, and report the progress of its replay."""

    def __init__(self, source: RecoverySource, plan: RecoveryPlan, place: TemporaryServer) -> None:
        system = int(plan.opened.body.origin.system_identifier)
        super().__init__(place, lambda: source.open_wal(system), lambda: system, prefetch=2 * SEGMENT_SIZE, parallel=2)
        self._tracker = source.tracker

    async def fetch(self, text: str) -> FetchResult:
        found = await super().fetch(text)
        if found.word == "ok" and "." not in text:
            self._tracker.count(SEGMENT_SIZE)
        return found

    @asynccontextmanager
    async def serving(self, place: TemporaryServer) -> AsyncIterator[None]:
        listener = await serve(physical.wal_socket(place), None, self)
        try:
            yield
        finally:
            listener.close()
            for download in list(self._under_way.values()):
                download.cancel()


@asynccontextmanager
async def restored_files(
    source: RecoverySource, plan: RecoveryPlan, omitted: frozenset[str] = frozenset()
) -> AsyncIterator[TemporaryServer]:
    """Yield a server that has the backup's files and recovery settings but is not started. It is deleted on exit."""
    async with temporary_server(source.folder) as place:
        place.overrides |= {"fsync": "off", "full_page_writes": "off"}
        request = restore.PhysicalRestoreRequest(
            store=await in_thread(source.open),
            keys=source.keys,
            backup=plan.opened.body.name,
            directory=place.data,
            allow_unencrypted=source.allow_unencrypted,
            temporary=True,
            omitted=omitted,
            tracker=source.tracker,
            stop=source.stop,
        )
        await in_thread(lambda: restore.restore(request))
        _configure(place, plan, plan.target, physical.restore_command(place) if plan.route else None)
        source.tracker.step("Replaying", bytes_total=plan.wal)
        yield place


@asynccontextmanager
async def recovered(source: RecoverySource, plan: RecoveryPlan) -> AsyncIterator[TemporaryServer]:
    """Yield a server that was recovered to the plan's target and promoted. The caller must set a timeout."""
    async with restored_files(source, plan) as place:
        fetcher = PlanFetcher(source, plan, place)
        try:
            async with fetcher.serving(place):
                await physical.explaining_wal_failures(place.start, fetcher.failures)
        except Corrupt as error:
            if TARGET_NOT_REACHED_LINE not in str(error):
                raise
            await _recover_to_end(place, plan)
        if plan.target == LATEST:
            physical.require_whole_route(place, plan.route, await physical.read_recovery_end(place))
        yield place


async def _recover_to_end(place: TemporaryServer, plan: RecoveryPlan) -> None:
    """Accept the end of the fetched WAL if it is equivalent to the target. recovery/volume.py explains when it is."""
    kind = plan.target.kind
    if kind not in ("immediate", "lsn") and plan.whole is None:
        raise Refused(
            "Recovery replayed all archived WAL without reaching the target. Choose an earlier target, or `latest`.",
            reason=Reason.TARGET_NOT_REACHED,
        )
    _configure(place, plan, LATEST, None)
    await place.start()
    found = await physical.read_recovery_end(place)
    physical.require_whole_route(place, plan.route if kind == "lsn" else None, found)
    if plan.whole is not None and found.end < plan.whole:
        raise Corrupt(
            f"Replay ended at {format_lsn(found.end)}, but the commits up to {plan.target.value} extend to "
            f"{format_lsn(plan.whole)}: the WAL in between is damaged.",
            reason=Reason.OBJECT_CORRUPT,
        )


def _configure(place: TemporaryServer, plan: RecoveryPlan, target: Target, command: str | None) -> None:
    timeline = plan.route.timeline if plan.route and plan.target.kind != "immediate" else None
    # Replace the source's file, so that none of its ALTER SYSTEM settings apply.
    (place.data / "postgresql.auto.conf").write_text(settings.settings(target, command, timeline), encoding="utf-8")
