"""Gather the health facts of a database outside Kubernetes, for `serve`, `status`, `doctor` and notifications."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.common.cache import Cached
from matriarch.common.errors import MatriarchError
from matriarch.decide.conditions import Condition
from matriarch.local import outcomes
from matriarch.local.configuration import Settings
from matriarch.local.health.facts import DataCheck, Facts, StoreFacts
from matriarch.local.health.judgement import judge
from matriarch.local.health.store_reader import STORE_TIMEOUT, StoreReader
from matriarch.local.omissions import describe_omissions
from matriarch.reports.health import Assessment
from matriarch.serve.backups import Backups
from matriarch.serve.continuous import ContinuousBackup
from matriarch.serve.database import Database, Probe
from matriarch.web import models


@dataclass(frozen=True, slots=True)
class LocalState:
    probe: Probe | None
    """None if the database does not respond."""
    conditions: tuple[Condition, ...]
    assessment: Assessment
    worst_store: StoreFacts
    stores: Sequence[StoreFacts]


@dataclass(slots=True)
class HealthReader:
    settings: Settings
    database: Database
    backups: Backups
    continuous: ContinuousBackup
    probe: Cached[Probe]
    check: Cached[DataCheck]
    migrations: Cached[list[models.Migration]]
    _file_id: int | None = None

    async def read(self, *, may_be_stale: bool) -> LocalState:
        """With `may_be_stale`, a slow store, integrity check or migration history reports its previous result."""
        result = await self._probe()
        probe = result if isinstance(result, Probe) else None
        self._forget_replaced_file(probe)
        stores, check, migrations = await asyncio.gather(
            asyncio.gather(*(self._store_facts(store, result, may_be_stale) for store in self.backups.stores)),
            self._check(probe, may_be_stale),
            self._migrations(probe, may_be_stale),
        )
        facts = Facts(
            address=self.database.address,
            database=result,
            check=check,
            migrations=migrations,
            stores=stores,
            continuous=self.continuous.state,
        )
        judged = await judge(self.settings, facts)
        return LocalState(probe, judged.conditions, judged.assessment, judged.worst_store, stores)

    def _forget_replaced_file(self, probe: Probe | None) -> None:
        """Findings are kept for up to minutes, and must not outlive a restore by another process."""
        file_id = probe.file_id if probe else None
        if file_id != self._file_id:
            self._file_id = file_id
            self.check.invalidate()
            for preconditions in self.backups.preconditions.values():
                preconditions.invalidate()

    async def _probe(self) -> Probe | MatriarchError:
        try:
            return await self.probe.get()
        except MatriarchError as error:
            return error

    async def _check(self, probe: Probe | None, may_be_stale: bool) -> DataCheck:
        with contextlib.suppress(MatriarchError):  # A restore is running.
            if probe is not None:
                return await (self.check.latest(STORE_TIMEOUT) if may_be_stale else self.check.get()) or DataCheck()
        return DataCheck()

    async def _migrations(self, probe: Probe | None, may_be_stale: bool) -> list[models.Migration]:
        with contextlib.suppress(MatriarchError):  # `doctor migrations` and their own route explain it.
            if probe is not None:
                return await (self.migrations.latest(STORE_TIMEOUT) if may_be_stale else self.migrations.get()) or []
        return []

    async def _store_facts(self, store: StoreReader, probe: Probe | MatriarchError, may_be_stale: bool) -> StoreFacts:
        contents = await store.last_contents(wait=STORE_TIMEOUT if may_be_stale else None)
        obstacle = None
        if contents.readable:
            # The probe gives up sooner than the preconditions on a database that does not respond.
            obstacle = probe if isinstance(probe, MatriarchError) else await self._obstacle(store, may_be_stale)
        operations = self.backups.operations.of_kind("Backup")
        attempts = [operation for operation in operations if store.address in operation.pending_stores]
        failure = outcomes.last_failed_backup(self.settings.url)
        own_failure = failure if failure is not None and store.address in failure.stores else None
        return StoreFacts(
            store.address, contents, attempts, obstacle, own_failure, describe_omissions(contents.backups)
        )

    async def _obstacle(self, store: StoreReader, may_be_stale: bool) -> MatriarchError | None:
        preconditions = self.backups.preconditions[store]
        errors = await preconditions.latest(STORE_TIMEOUT, may_be_old=store.is_watched) if may_be_stale else None
        if errors is None:
            errors = await preconditions.get(may_be_old=store.is_watched)
        return next(iter(errors), None)
