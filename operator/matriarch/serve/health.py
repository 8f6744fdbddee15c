"""Gather the health facts of a database outside Kubernetes, for `serve`, `status`, `doctor` and notifications."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from matriarch.backup.continuous import Failure, tablespace_refusal
from matriarch.common.cache import Cached
from matriarch.common.errors import MatriarchError, Refused
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.health.assessment import HealthFacts, assess
from matriarch.decide.maintenance.report import RunReport
from matriarch.decide.recovery.ranges import Method, Range, choose_latest, stated_time
from matriarch.local import outcomes
from matriarch.local.configuration import Settings
from matriarch.local.continuous_requirements import check_programs, check_settings
from matriarch.local.health.lost_backups import loss_conditions, restore_proved_at
from matriarch.local.health.only_copies import unsaved_key_condition, work_tree_conditions
from matriarch.local.health.store_reader import STORE_TIMEOUT, StoreContents, StoreReader
from matriarch.local.omissions import describe_omissions
from matriarch.reports.health import Assessment
from matriarch.serve import conditions
from matriarch.serve.backups import Backups
from matriarch.serve.conditions import StoreFacts
from matriarch.serve.continuous import ContinuousBackup
from matriarch.serve.database import Database, DataCheck, Probe
from matriarch.settings.project import Project
from matriarch.settings.stores import NO_STORE
from matriarch.web import models


@dataclass(frozen=True, slots=True)
class LocalState:
    probe: Probe | None
    """None if the database does not respond."""
    conditions: tuple[Condition, ...]
    """`Available`, then `BackupHealthy`, then those that report a fault."""
    assessment: Assessment
    worst_store: StoreFacts
    """The one that `BackupHealthy` describes."""


@dataclass(frozen=True, slots=True)
class HealthReader:
    settings: Settings
    database: Database
    backups: Backups
    continuous: ContinuousBackup
    probe: Cached[Probe]
    check: Cached[DataCheck]
    migrations: Cached[list[models.Migration]]

    async def read(self, *, may_be_stale: bool) -> LocalState:
        """With `may_be_stale`, a slow store, integrity check or migration history reports its previous result."""
        result = await self._probe()
        probe = result if isinstance(result, Probe) else None
        stores, check, migrations = await asyncio.gather(
            asyncio.gather(*(self._store_facts(store, result, may_be_stale) for store in self.backups.stores)),
            self._check(probe, may_be_stale),
            self._migrations(probe, may_be_stale),
        )
        url = self.settings.url
        policy = self.settings.backups
        contents = [store.contents for store in stores]
        drill = outcomes.last_drill(url)
        now = datetime.now(UTC)

        (backed_up, worst_store), *other_stores = self._judge_stores(stores, now)
        found = [conditions.availability_condition(self.database.address, check.damage or result), backed_up]
        found += [condition for condition, _ in other_stores if condition.status == "False"]
        if probe is not None:
            found += [*conditions.probe_conditions(probe), *probe.replication_faults]
        found += loss_conditions(self.settings.stores, contents)
        found += conditions.key_conditions(contents, policy, now)
        found += conditions.earlier_gap_conditions(contents)
        found += conditions.drill_conditions(drill)
        found += conditions.migration_conditions(migrations)
        found += conditions.lost_change_conditions(contents)
        found += conditions.maintenance_conditions(outcomes.load_result(url, "maintenance", RunReport))

        ranges = [
            each
            for reader, store in zip(self.backups.stores, contents, strict=True)
            for each in store.ranges(reader.address, now)
        ]
        latest = choose_latest(ranges)
        is_archived = latest is not None and latest.method is Method.STREAM
        is_continuous = policy.continuous or is_archived
        state = self.continuous.state
        written_until = state.recovery_point if state is not None else None
        until = stated_time(ranges, written_until=written_until, rolled_back_at=outcomes.last_rollback(url))
        failure = state.failure if state is not None else None
        if failure is None and probe is not None and probe.tablespaces and is_continuous:
            failure = Failure.of(tablespace_refusal(probe.tablespaces))
        if failure is not None:
            found.append(Condition(ConditionType.SHIPPING, "False", failure.reason, failure.message))
        elif state is None and policy.continuous:
            found += await self._explain(list(conditions.archive_conditions(contents, policy, now)))
        if is_continuous and (missing := await self._recovery_failure(probe)):
            found.append(Condition(ConditionType.RECOVERABLE_HERE, "False", missing.reason, missing.message))
            until = stated_time(self._logical_ranges(contents, now), rolled_back_at=outcomes.last_rollback(url))
            is_continuous = False

        key_fault = self.settings.key_watch.fault() if self.settings.key_watch else None
        with contextlib.suppress(Refused):  # The settings cannot be read just now.
            project = Project.find()  # A running server notices an acknowledgement.
            key_fault = key_fault or unsaved_key_condition(project, self.settings, contents)
            found += work_tree_conditions(project, self.settings)
        if key_fault is not None:
            found.append(key_fault)
        if key_fault is not None or any(store.is_stale for store in stores):
            until = None
        elif until is not None and probe is not None and probe.is_behind:
            until = min(until, probe.replayed_at) if probe.replayed_at else None

        advice = (*conditions.check_conditions(check), *conditions.offsite_conditions(self.settings.stores))
        facts = HealthFacts(
            now=now,
            conditions=(*found, *advice),
            nodes=probe.replication_nodes if probe else (),
            recoverable_until=until,
            restore_proved_at=restore_proved_at(drill, contents),
            is_continuous=is_continuous,
        )
        return LocalState(probe, tuple(found), assess(facts), worst_store)

    def _logical_ranges(self, contents: list[StoreContents], now: datetime) -> list[Range]:
        """Loading a logical backup needs no server on this machine."""
        ranges = []
        for reader, store in zip(self.backups.stores, contents, strict=True):
            logical = tuple(backup for backup in store.backups if backup.manifest.body.kind == "logical")
            ranges += replace(store, backups=logical, stream=None).ranges(reader.address, now)
        return ranges

    async def _explain(self, stalled: list[Condition]) -> list[Condition]:
        """Name the requirement that keeps another process from storing changes, if there is one."""
        settings = self.settings
        if stalled and (cause := await check_settings(settings.url, settings.stores, settings.backups.archive_keys)):
            return [Condition(ConditionType.SHIPPING, "False", cause.reason, cause.message)]
        return stalled

    async def _recovery_failure(self, probe: Probe | None) -> Failure | None:
        if (state := self.continuous.state) is not None:
            return state.recovery_failure
        if probe is None or self.database.engine == "sqlite":
            return None
        return await check_programs(self.settings.url, probe.major)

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
        contents = await (store.recent_contents() if may_be_stale else store.contents.get())
        obstacle = None
        if contents.readable:
            # The probe gives up sooner than the preconditions on a database that does not respond.
            obstacle = probe if isinstance(probe, MatriarchError) else await self._obstacle(store, may_be_stale)
        operations = self.backups.operations.of_kind("Backup")
        attempts = [operation for operation in operations if store.address in operation.pending_stores]
        failure = outcomes.last_failed_backup(self.settings.url)
        own_failure = failure if failure is not None and store.address in failure.stores else None
        return StoreFacts(contents, attempts, obstacle, own_failure, describe_omissions(contents.backups))

    async def _obstacle(self, store: StoreReader, may_be_stale: bool) -> MatriarchError | None:
        preconditions = self.backups.preconditions[store]
        errors = await preconditions.latest(STORE_TIMEOUT) if may_be_stale else None
        if errors is None:
            errors = await preconditions.get()
        return next(iter(errors), None)

    def _judge_stores(self, stores: list[StoreFacts], now: datetime) -> list[tuple[Condition, StoreFacts]]:
        """Return each store with its condition, the worst first."""
        if not stores:
            return [
                (Condition(ConditionType.BACKUP_HEALTHY, "False", "NoStore", NO_STORE), StoreFacts(StoreContents()))
            ]
        judged = []
        for reader, facts in zip(self.backups.stores, stores, strict=True):
            condition = conditions.backup_condition(facts, self.settings.backups, now)
            if condition.status == "False" and reader.address not in condition.message:
                condition = replace(condition, message=self.backups.labelled(reader, condition.message))
            judged.append((condition, facts))
        # The advice for these two is to take a backup, which another store's problem may prevent.
        minor = ("NoBackup", "Overdue")
        return sorted(judged, key=lambda pair: (pair[0].status == "True", pair[0].reason in minor))
