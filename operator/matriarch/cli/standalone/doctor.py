"""Gather the facts for `matriarch doctor` from a database URL, a store and a migrations directory. Changes nothing."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

from matriarch.backup.postgresql.owner.limits import RestoreLimits, read_restore_limits
from matriarch.cli.doctor.backups import BackupFacts, check_backups
from matriarch.cli.doctor.check import Area, Check, Diagnosis, Fault
from matriarch.cli.doctor.migrations import MigrationFacts, MigrationHistory, check_migrations
from matriarch.cli.doctor.performance import PerformanceFacts, check_performance
from matriarch.cli.doctor.problems import checks_of, with_problems
from matriarch.cli.doctor.replication import ReplicationFacts, check_replication
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import backup_policy, read_settings
from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.health.assessment import find_problems, node_conditions
from matriarch.insights.postgresql.reader import ERRORS
from matriarch.jobs.spec import BackupTask
from matriarch.local.health.preconditions import check_next_backup
from matriarch.local.health.replication import read_replication
from matriarch.local.health.store_check import StoreCheck, check_store
from matriarch.local.insights import open_source
from matriarch.local.ownership.backups import subject_of
from matriarch.local.ownership.folder import current_folder
from matriarch.local.ownership.stale_database import require_current_database
from matriarch.local.stores import STORE_OUTAGE, probe
from matriarch.migrations.database import open_database
from matriarch.migrations.drivers.base import read_lock_holder
from matriarch.migrations.known_tools import PRISMA_MIGRATIONS
from matriarch.migrations.plan import Plan, read_plan
from matriarch.migrations.project_tool import detect_tools, why_no_files
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import Tool, read_migrations
from matriarch.reports.health import Assessment, Problem
from matriarch.repository import ownership
from matriarch.repository.manifest_cache import ManifestCache
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.serve.server import assess_once
from matriarch.settings.project import Project
from matriarch.settings.stores import choose_stores, is_on, read_keys, unused_settings
from matriarch.sql.server import Server

_MAX_LISTED = 10  # items that are reported individually
HISTORY_TIMEOUT = 20  # seconds


@dataclass(frozen=True, slots=True)
class Subject:
    url: str | None = field(repr=False)
    store: str | None
    endpoint: str | None
    migrations: Path | None
    tool: Tool
    uses_configured_stores: bool = False
    databases: tuple[str, ...] = ()  # to back up; empty for those that the URL selects
    is_project: bool = False  # `url` comes from the settings


async def diagnose(subject: Subject, areas: Sequence[Area]) -> Diagnosis:
    assessment = await _assess_project(subject)
    stores = []
    if (subject.store or subject.uses_configured_stores) and not {"backups", "migrations"}.isdisjoint(areas):
        project = Project.find() if subject.uses_configured_stores else Project.find().beside_flags()
        specs = choose_stores(project, subject.store, subject.endpoint)
        stores = [await _store_facts(subject, spec, project) for spec in specs]
    if assessment is not None and _has_schedule():  # The list of problems then says when a backup is late.
        stores = [replace(facts, max_age=None) for facts in stores]
    problems = (*assessment.problems, *assessment.advice) if assessment else None
    checks = {area: await _check_area(subject, area, stores, problems, named=len(areas) == 1) for area in areas}
    return Diagnosis(checks, assessment)


async def _assess_project(subject: Subject) -> Assessment | None:
    if not subject.is_project or subject.url is None:
        return None
    options = ServeOptions(endpoint=subject.endpoint, migrations=subject.migrations)
    try:
        return await assess_once(read_settings(options, quiet=True))
    except Refused:  # A setting is invalid. The checks report it, if it concerns them.
        return None


def _has_schedule() -> bool:
    return backup_policy(Project.find().values(["BACKUP_SCHEDULE"]), (), unencrypted=False).cron is not None


async def _check_area(
    subject: Subject, area: Area, stores: Sequence[BackupFacts], problems: Sequence[Problem] | None, *, named: bool
) -> list[Check]:
    """`problems` are those of the project. Without them, each area finds its own."""
    url = subject.url
    if area == "backups":
        return await _backup_checks(subject, stores, problems)
    if url is None:
        return [Check("connectivity", "skip", "No database was given.", "Add --url, or export DATABASE_URL.")]
    if area == "replication":
        return await _replication_checks(url, problems)
    if area == "performance":
        checks = check_performance(await _performance_facts(url))
    else:
        checks = await _migration_checks(subject, url, next(iter(stores), None), named=named)
    return with_problems(checks, problems or (), area)


async def _backup_checks(
    subject: Subject, stores: Sequence[BackupFacts], problems: Sequence[Problem] | None
) -> list[Check]:
    if not stores:
        return [Check("store", "skip", "No store was given.", "Add --store.")]
    checks: list[Check] = []
    for facts in stores:
        own = find_problems(Condition(ConditionType.BACKUP_HEALTHY, "False", *fault) for fault in facts.faults)
        checks += check_backups(facts, own if problems is None else problems)
    if subject.url and not is_sqlite_url(subject.url):
        checks += await _lock_checks(subject.url)
    unused = unused_settings(Project.find()) if subject.uses_configured_stores else []
    checks += [Check("settings", "warn", message, "Correct or remove it.") for message in unused]
    return list(dict.fromkeys(checks))


async def _replication_checks(url: str, problems: Sequence[Problem] | None) -> list[Check]:
    if is_sqlite_url(url):
        return checks_of(problems or (), "replication") or [Check("nodes", "skip", "A SQLite file has no replicas.")]
    try:
        state = await read_replication(Server.from_url(url))
    except MatriarchError as error:
        unreachable = Condition(ConditionType.AVAILABLE, "False", "Unreachable", str(error))
        return check_replication(ReplicationFacts(), find_problems([unreachable]))
    own = find_problems([*state.faults, *node_conditions(state.nodes)])
    facts = ReplicationFacts(nodes=state.nodes, pending_restart=state.pending_restart)
    return list(dict.fromkeys(check_replication(facts, [*(problems or ()), *own])))


async def _migration_checks(subject: Subject, url: str, store: BackupFacts | None, *, named: bool) -> list[Check]:
    """`named` means that the user asked for this area alone."""
    directory = subject.migrations or PRISMA_MIGRATIONS
    tool = subject.tool
    if subject.migrations is None and not await asyncio.to_thread(directory.exists):
        root = Project.find().root
        tools = detect_tools(root)
        if len(tools) == 1 and tools[0].migrations is not None:
            directory = root / tools[0].migrations
            tool = "sql" if tools[0].tool == "sql" else tool
            if not named:  # The files may belong to another database.
                return [
                    Check("files", "skip", f"{tools[0].label} is not checked.", "Run `matriarch doctor migrations`.")
                ]
        elif tools or not named:
            return [Check("files", "skip", *why_no_files(tools))]
    facts = await _migration_facts(url, directory, tool)
    if store and store.latest and not facts.connection and not is_sqlite_url(url):
        facts = await _with_restore_obstacle(facts, url)
    return check_migrations(replace(facts, backup=store.latest if store else None, backups_known=store is not None))


async def _restore_limits(url: str) -> RestoreLimits | None:
    """Return None if they cannot be read."""
    try:
        server = Server.from_url(url)
        async with (
            asyncio.timeout(HISTORY_TIMEOUT),
            server.session(server.database or "postgres", name="matriarch doctor") as session,
        ):
            return await read_restore_limits(session)
    except (*ERRORS, MatriarchError):
        return None


async def _lock_checks(url: str) -> list[Check]:
    limits = await _restore_limits(url)
    if limits is None or limits.lock_warning is None:
        return []
    return [Check("settings", "warn", limits.lock_warning, "Change the server's setting before you need a restore.")]


async def _with_restore_obstacle(facts: MigrationFacts, url: str) -> MigrationFacts:
    limits = await _restore_limits(url)
    if limits is None:
        return replace(facts, backup_unchecked="The objects that a restore would replace could not be read.")
    return replace(facts, restore_obstacle=limits.obstacle)


async def _migration_facts(url: str, directory: Path, tool: Tool) -> MigrationFacts:
    facts = MigrationFacts()
    source = None
    try:
        source = read_migrations(directory, tool, environment=os.environ)
        source.check_engine("sqlite" if is_sqlite_url(url) else "postgresql")
    except MatriarchError as error:
        facts = MigrationFacts(files=Fault.of(error))
        source = None
    try:
        await open_source(url).inspect("connections")  # Unlike the migration driver, this refuses a missing file.
        if source is not None:
            async with asyncio.timeout(HISTORY_TIMEOUT), open_database(url) as database:
                plan = await read_plan(database, source)
                lock = await read_lock_holder(database)
            files = Fault(MigrationReason.BAD_SOURCE, plan.refusals[0]) if plan.refusals else None
            facts = replace(facts, history=_history(plan), files=files, lock=lock)
    except MatriarchError as error:
        return replace(facts, connection=Fault.of(error))
    except TimeoutError:
        message = f"Reading the history took over {HISTORY_TIMEOUT} s. `matriarch insights` shows blocking sessions."
        return replace(facts, connection=Fault(Reason.TIMED_OUT, message))
    return facts


def _history(plan: Plan) -> MigrationHistory:
    failed = [migration for migration in plan.migrations if migration.state == "Failed"]
    destructive = [finding.migration for finding in plan.findings if finding.kind == "Destructive"]
    return MigrationHistory(
        applied=len(plan.names("Applied")),
        pending=plan.pending,
        changed=plan.names("Changed"),
        missing=plan.names("Missing"),
        failed=tuple((migration.name, migration.error or "") for migration in failed),
        rolled_back=plan.rolled_back,
        destructive=tuple(dict.fromkeys(destructive)),
        invalid_indexes=plan.invalid_indexes,
        needs_baseline=plan.needs_baseline,
    )


async def _store_facts(subject: Subject, spec: StoreSpec, project: Project) -> BackupFacts:
    """Read the database's generation of the store, and run the preconditions of its next backup."""
    manifests = ManifestCache()
    open_folder = cache(lambda folder: manifests.attach(open_store(folder, outage=STORE_OUTAGE)))
    folder = spec
    try:
        await in_thread(lambda: probe(open_folder(spec)))
        with contextlib.suppress(MatriarchError):  # The checks report it, on the last generation if that is known.
            folder = await current_folder(spec, open_folder, None)
            folder = await current_folder(spec, open_folder, subject.url)
        keys = tuple(key for key in read_keys(project, []) if key.opens)
        own = subject_of(subject.url, subject.databases) if subject.url else None
        found = await in_thread(lambda: check_store(spec, folder, open_folder, own, keys))
    except MatriarchError as error:
        return BackupFacts(faults=(Fault.of(error),))
    facts = _backup_facts(found, open_folder(folder).address, folder)
    if subject.url is None:
        return facts
    try:
        if subject.is_project:
            require_current_database(Project.find(), subject.url)
        owner = await asyncio.to_thread(ownership.read_owner, open_folder(folder))
        if subject.store and owner and owner.cluster:  # The operator takes the next backup, not this machine.
            return facts
        # With --store, the key may be in an option of the backup that `doctor` does not have.
        encrypts = subject.uses_configured_stores and is_on(project, "BACKUP_ENCRYPTION")
        task = BackupTask(databases=subject.databases, encryption=encrypts)
        await check_next_backup(spec, open_folder, subject.url, task, read_keys(project, [], required=encrypts))
    except MatriarchError as error:
        return replace(facts, faults=(Fault.of(error), *facts.faults), is_writable=False)
    return facts


def _backup_facts(found: StoreCheck, address: str, folder: StoreSpec) -> BackupFacts:
    faults = [Fault(*fault) for fault in found.faults]
    facts = BackupFacts(store=address, warnings=found.warnings[:_MAX_LISTED])
    if (good := found.newest_good) is not None:
        age = (datetime.now(UTC) - datetime.fromisoformat(good.finished)).total_seconds()
        facts = replace(facts, latest=good.name, latest_age=max(age, 0), needed_bytes=good.stored_size)
    if folder.local is not None:
        writable = os.access(folder.local.path, os.W_OK | os.X_OK)
        if not writable:
            faults.append(Fault(Reason.PERMISSION_DENIED, f"{folder.local.path} is not writable."))
        facts = replace(facts, is_writable=writable, free_bytes=shutil.disk_usage(folder.local.path).free)
    return replace(facts, faults=tuple(faults))


async def _performance_facts(url: str) -> PerformanceFacts:
    try:
        source = open_source(url)
        report = await source.report()
        if report.engine != "sqlite":  # PostgreSQL does not report its volume.
            return PerformanceFacts(report)
        await source.sample()
        history = await source.history(60)
        return PerformanceFacts(report, history.points[-1] if history.points else None)
    except MatriarchError as error:
        return PerformanceFacts(Fault.of(error))
