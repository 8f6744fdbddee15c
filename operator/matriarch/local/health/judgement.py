"""Turn the facts about a database outside Kubernetes into its list of problems, and its stated time."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from matriarch.backup.continuous import Failure, tablespace_refusal
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import Refused
from matriarch.decide.backup.recovery_point import UNREADABLE
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.health.assessment import Addressee, HealthFacts, assess
from matriarch.decide.maintenance.report import RunReport
from matriarch.decide.recovery.ranges import Method, Range, choose_latest, stated_time
from matriarch.local import outcomes
from matriarch.local.configuration import Settings
from matriarch.local.continuous_requirements import check_programs, check_settings
from matriarch.local.health import conditions
from matriarch.local.health.facts import DatabaseState, Facts, StoreFacts
from matriarch.local.health.lost_backups import loss_conditions, restore_proved_at
from matriarch.local.health.only_copies import unsaved_key_condition, work_tree_conditions
from matriarch.local.health.store_reader import StoreContents
from matriarch.reports.health import Assessment
from matriarch.settings.project import Project
from matriarch.settings.stores import NO_STORE


@dataclass(frozen=True, slots=True)
class Judgement:
    conditions: tuple[Condition, ...]
    """`Available`, then `BackupHealthy`, then those that report a fault."""
    assessment: Assessment
    worst_store: StoreFacts
    """The one that `BackupHealthy` describes."""


async def judge(settings: Settings, facts: Facts) -> Judgement:
    """This adds the results that the machine has saved, and the requirements of continuous backups."""
    url = settings.url
    policy = settings.backups
    database = facts.database if isinstance(facts.database, DatabaseState) else None
    contents = [store.contents for store in facts.stores]
    drill = outcomes.last_drill(url)
    now = datetime.now(UTC)

    (backed_up, worst_store), *other_stores = _judge_stores(facts.stores, settings, now)
    found = [conditions.availability_condition(facts.address, facts.check.damage or facts.database), backed_up]
    found += [condition for condition, _ in other_stores if condition.status == "False"]
    if database is not None:
        found += [*conditions.probe_conditions(database), *database.replication_faults]
    found += loss_conditions(settings.stores, contents)
    found += conditions.key_conditions(contents, policy, now)
    found += conditions.earlier_gap_conditions(contents)
    found += conditions.drill_conditions(drill)
    found += conditions.migration_conditions(facts.migrations)
    found += conditions.lost_change_conditions(contents)
    found += conditions.earlier_damage_conditions(facts.stores, policy, now)
    found += conditions.maintenance_conditions(outcomes.load_result(url, "maintenance", RunReport))
    if settings.settings_watch is not None and settings.settings_watch.condition is not None:
        found.append(settings.settings_watch.condition)

    ranges = [each for store in facts.stores for each in store.contents.ranges(store.address, now)]
    latest = choose_latest(ranges)
    is_continuous = policy.continuous or (latest is not None and latest.method is Method.STREAM)
    written_until = facts.continuous.recovery_point if facts.continuous is not None else None
    found += await _shipping_conditions(settings, facts, now, is_continuous=is_continuous)
    if is_continuous and (missing := await _recovery_failure(url, facts)):
        found.append(Condition(ConditionType.RECOVERABLE_HERE, "False", missing.reason, missing.message))
        ranges = _logical_ranges(facts.stores, now)
        written_until = None
        is_continuous = False
    until = stated_time(ranges, written_until=written_until, rollback=outcomes.last_rollback(url))
    if until is None and choose_latest(ranges) is not None and backed_up.status == "True":
        found[found.index(backed_up)] = conditions.ROLLED_BACK

    key_fault = settings.key_watch.fault() if settings.key_watch else None
    with contextlib.suppress(Refused):  # The settings cannot be read just now.
        project = Project.find()  # A running server notices an acknowledgement.
        key_fault = key_fault or unsaved_key_condition(project, settings, contents)
        found += work_tree_conditions(project, settings)
    if key_fault is not None:
        found.append(key_fault)
    if key_fault is not None or any(store.is_stale for store in facts.stores):
        until = None
    elif until is not None and database is not None and database.is_behind:
        until = min(until, database.replayed_at) if database.replayed_at else None

    advice = (*conditions.check_conditions(facts.check), *conditions.offsite_conditions(settings.stores))
    health = HealthFacts(
        now=now,
        conditions=(*found, *advice),
        nodes=database.replication_nodes if database else (),
        addressee=Addressee(options=settings.command_options),
        recoverable_until=until,
        restore_proved_at=restore_proved_at(drill, contents),
        is_continuous=is_continuous,
    )
    return Judgement(tuple(found), assess(health), worst_store)


def _judge_stores(
    stores: Sequence[StoreFacts], settings: Settings, now: datetime
) -> list[tuple[Condition, StoreFacts]]:
    """Return each store with its condition, the worst first."""
    if not stores:
        condition = Condition(ConditionType.BACKUP_HEALTHY, "False", "NoStore", NO_STORE)
        return [(condition, StoreFacts("", StoreContents()))]
    judged = []
    for store in stores:
        condition = conditions.backup_condition(store, settings.backups, now)
        if condition.status == "False" and len(stores) > 1 and store.address not in condition.message:
            condition = replace(condition, message=f"{store.address}: {condition.message}")
        judged.append((condition, store))
    # The advice for these two is to take a backup, which another store's problem may prevent.
    minor = ("NoBackup", "Overdue")
    return sorted(judged, key=lambda pair: (pair[0].status == "True", pair[0].reason in minor))


async def _shipping_conditions(
    settings: Settings, facts: Facts, now: datetime, *, is_continuous: bool
) -> list[Condition]:
    policy = settings.backups
    failure = facts.continuous.failure if facts.continuous is not None else None
    if failure and failure.reason == UNREADABLE and any(store.contents.read_refusal for store in facts.stores):
        return []  # BackupHealthy reports it.
    tablespaces = facts.database.tablespaces if isinstance(facts.database, DatabaseState) else ()
    if failure is None and tablespaces and is_continuous:
        failure = Failure.of(tablespace_refusal(tablespaces))
    stalled = []
    if failure is None and facts.continuous is None and policy.continuous:
        stalled = list(conditions.archive_conditions([store.contents for store in facts.stores], policy, now))
    if stalled:  # A requirement may keep the other process from storing changes.
        failure = await check_settings(settings.url, settings.stores, policy.archive_keys)
    return stalled if failure is None else [Condition(ConditionType.SHIPPING, "False", failure.reason, failure.message)]


async def _recovery_failure(url: str, facts: Facts) -> Failure | None:
    if facts.continuous is not None:
        return facts.continuous.recovery_failure
    if not isinstance(facts.database, DatabaseState) or is_sqlite_url(url):
        return None
    return await check_programs(url, facts.database.major)


def _logical_ranges(stores: Sequence[StoreFacts], now: datetime) -> list[Range]:
    """Loading a logical backup needs no server on this machine."""
    ranges = []
    for store in stores:
        logical = tuple(backup for backup in store.contents.backups if backup.manifest.body.kind == "logical")
        ranges += replace(store.contents, backups=logical, stream=None).ranges(store.address, now)
    return ranges
