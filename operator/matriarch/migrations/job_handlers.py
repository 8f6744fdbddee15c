"""The handlers of a Migration's Jobs. `jobs/kinds.py` names them.

A result must fit into 4 KiB, so everything is also written to the Job's log.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import logging
import os
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import get_args
from urllib.parse import urlencode

import msgspec

from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.migration_paths import CREDENTIALS_FOLDER, SOURCE_FOLDER
from matriarch.common.plural import counted
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.decide.public_errors import public_message
from matriarch.jobs.migration_spec import (
    SEARCH_INDEXES_VARIABLE,
    FindingResult,
    HistoryResult,
    IndexedTable,
    MigrateTask,
    MigrationOptions,
    MigrationResult,
    RehearseTask,
    TimingResult,
)
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.migrations import command_tool
from matriarch.migrations.database import Database, Timeouts, open_database
from matriarch.migrations.deploy import DeployFailed, DeployProgress, deploy
from matriarch.migrations.drivers.base import JudgesResult, WarnsAboutDeploy
from matriarch.migrations.plan import Plan, check_plan, pending_files, read_plan
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.rehearsal import RehearsedMigration, check_rehearsal, rehearse
from matriarch.migrations.resolve import Resolution, adopt, migration_name, record_corrections, resolve
from matriarch.migrations.restored_copy import CopyOptions, restored_copy
from matriarch.migrations.runner import AppliedMigration, Failure
from matriarch.migrations.search_indexes import search_index_findings
from matriarch.migrations.source import MigrationSource, Tool, read_migrations

log = logging.getLogger(__name__)


async def run_migrate(job: Job, task: MigrateTask) -> Result:
    """Check or deploy. A temporary error is raised, so that Kubernetes runs another Pod."""
    url = production_url(task)
    if task.options.tool == "command":
        return await _run_command(task, url)
    return await check_or_deploy(open_database(url), task)


async def check_or_deploy(opened: contextlib.AbstractAsyncContextManager[Database], task: MigrateTask) -> Result:
    source = _read_source(task.options)
    async with opened as database:
        if task.action == "deploy":
            return await _deploy(database, source, task)
        return await _check(database, source, task)


async def _check(database: Database, source: MigrationSource, task: MigrateTask) -> Result:
    if task.resolve is not None:
        await _resolve(database, source, task.resolve, task.options)
    # The lock waits for the session of a killed deploy, whose last statement may still be running.
    async with database.deploy_lock(_timeouts(task.options), lambda: _log_progress(DeployProgress("Waiting"))):
        plan = await read_plan(database, source)
        await record_corrections(database, source)  # After a revert, nothing is pending and no deploy follows.
        unfinished = isinstance(database, JudgesResult) and await database.is_deploy_unfinished()
        search_findings = await _search_findings(database, source, plan)
    report = _report(plan, source)
    findings = (*search_findings, *report.findings)
    report = replace(report, unfinished=unfinished, harmless=plan.harmless, findings=findings)
    try:
        check_plan(plan, task.options.allow_destructive, allow_missing=task.options.allow_missing)
    except Refused as error:
        return _result("migrate", report, error.describe(in_resource=True), error.reason)
    return _result(
        "migrate", report, f"{counted(_applied_count(plan), 'migration')} applied, {len(plan.pending)} pending."
    )


async def _search_findings(database: Database, source: MigrationSource, plan: Plan) -> list[FindingResult]:
    indexes = [
        msgspec.convert(entry, IndexedTable) for entry in json.loads(os.environ.get(SEARCH_INDEXES_VARIABLE, "[]"))
    ]
    if not indexes or database.engine != "postgresql":
        return []
    findings = search_index_findings(await pending_files(database, source, plan), indexes)
    for finding in findings:
        log.warning("%s: %s", finding.migration, finding.message)
    return findings


async def _resolve(database: Database, source: MigrationSource, request: str, options: MigrationOptions) -> None:
    action, _, argument = request.strip().partition("/")
    if action == "adopt" or (action == "up-to" and argument):
        table = argument if action == "adopt" and argument else None
        up_to = argument if action == "up-to" else None
        adoption = await adopt(database, source, up_to=up_to, table=table, allow_missing=options.allow_missing)
        log.info("recorded %d migrations as applied", len(adoption.applied))
        for warning in adoption.warnings:
            log.warning("%s", warning)
        return
    resolution: Resolution | None = next((choice for choice in get_args(Resolution) if choice == action), None)
    if resolution is None or not argument:
        raise Refused(
            "The annotation matriarch.dev/resolve must be applied/NAME, rolled-back/NAME, pending/NAME, "
            "accept-edit/NAME, accept-missing/NAME, adopt, adopt/TABLE or up-to/NAME, "
            f"not {request[:MAX_ERROR_EXCERPT]!r}.",
            reason=MigrationReason.NOT_RESOLVABLE,
        )
    name = migration_name(source, argument)
    # A retried Pod, or a Migration that was recreated from Git, finds the request already carried out.
    if name not in (await read_plan(database, source)).names("Applied"):
        await resolve(database, source, {name: resolution})
        log.info("recorded %s as %s", name, resolution)


async def _deploy(database: Database, source: MigrationSource, task: MigrateTask) -> Result:
    options = task.options
    error: DeployFailed | Refused | None = None
    applied: tuple[AppliedMigration, ...] = ()
    try:
        result = await deploy(
            database,
            source,
            allow_destructive=options.allow_destructive,
            allow_missing=options.allow_missing,
            timeouts=_timeouts(options),
            progress=_log_progress,
        )
        applied = result.applied
    except DeployFailed as failed:
        if failed.reason in (MigrationReason.CONNECTION_LOST, MigrationReason.DATABASE_UNAVAILABLE):
            raise Unavailable(str(failed), reason=MigrationReason.CONNECTION_LOST) from failed
        applied = failed.result.applied
        error = failed
    except Refused as refused:
        error = refused
    plan = await read_plan(database, source)
    count = _applied_count(plan) - (task.applied_before or 0)
    timings = tuple(
        TimingResult(name=migration.name, milliseconds=round(migration.seconds * 1000)) for migration in applied
    )
    warnings = tuple(f"{migration.name}: {warning}" for migration in applied for warning in migration.warnings)
    if isinstance(database, WarnsAboutDeploy):
        warnings = (*await database.read_deploy_warnings(), *warnings)
    untouched = count == 0 and not plan.names("Failed")
    report = _report(plan, source, timings=timings, untouched=untouched, deploy_warnings=warnings)
    if error is None:
        return _result("migrate", report, f"Applied {counted(count, 'migration')}.")
    if isinstance(error, DeployFailed):
        cause = f"Migration {error.failure.migration} failed. {error.failure.message}"
        message = error.next_step.after(cause, in_resource=True)
        log.error("%s", message)
        message = _public_failure(message, error.failure, source)
    else:
        message = error.describe(in_resource=True)
    return _result("migrate", report, f"{message} Migrations applied by this run: {count}.", error.reason)


async def _run_command(task: MigrateTask, url: str) -> Result:
    if task.resolve is not None:
        raise Refused(
            "The annotation matriarch.dev/resolve does not apply to tool: command. Remove it, and repair the history "
            "with that tool.",
            reason=MigrationReason.NOT_RESOLVABLE,
        )
    if task.action == "check":  # The Pod has started, so the image can be pulled and has a shell.
        async with open_database(url) as database:
            is_empty = not await database.read_tables()
            report = MigrationResult(invalid_indexes=await database.invalid_indexes(), harmless=is_empty)
        return _result("migrate", report, "The database and the image are available.")
    try:
        tool_url = await command_tool.deploy_url(url)
    except (Refused, Unavailable) as error:
        return _result("migrate", MigrationResult(untouched=True), error.describe(in_resource=True), error.reason)
    outcome = await command_tool.run(tool_url, task.options)
    invalid: tuple[str, ...] = ()
    with contextlib.suppress(MatriarchError):  # A lost connection must not hide the command's outcome.
        async with open_database(url) as database:
            invalid = await database.invalid_indexes()
    timing = TimingResult(name=task.options.image, milliseconds=outcome.milliseconds)
    if outcome.exit_code == 0:
        return _result("migrate", MigrationResult(timings=(timing,), invalid_indexes=invalid), "The command succeeded.")
    message = f"{outcome.describe()} It may have applied some of its migrations."
    return _result("migrate", MigrationResult(invalid_indexes=invalid), message, MigrationReason.COMMAND_FAILED)


async def run_rehearsal(job: Job, task: RehearseTask) -> Result:
    """Apply the pending migrations to a restored copy. A failure or an unexpected loss of data fails the Job."""
    options = task.options
    source = _read_source(options) if options.tool != "command" else None
    log.info("restoring %s", task.backup)
    scratch = Path(task.folder)
    copy_options = CopyOptions(
        scratch=scratch,
        database=task.database,
        role=task.role,
        schema=options.schema,
        loopback=not source,
        in_pod=True,
        reads_foreign_servers=True,
    )
    async with restored_copy(
        job.store,
        job.keys,
        task.backup,
        copy_options,
        allow_unencrypted=task.allow_unencrypted,
        tracker=job.tracker,
        stop=job.stop,
    ) as copy:
        for warning in job.tracker.warnings:
            log.warning("%s", warning)
        if source is None:
            run_tool = partial(command_tool.run_on_copy, copy, options)
            rehearsal = await command_tool.rehearse(copy, options.image, run_tool, scratch)
        else:
            async with open_database(copy.url, durable=False) as database:
                rehearsal = await rehearse(
                    database,
                    source,
                    timeouts=_timeouts(options),
                    progress=_log_progress,
                    scratch=scratch,
                    original_url=copy.original_url,
                )
    report = MigrationResult(
        timings=tuple(map(_timing_result, rehearsal.migrations)), verified_lossless=rehearsal.verified
    )
    for timing, migration in zip(report.timings, rehearsal.migrations, strict=True):
        log.info(
            "%s: strongest lock: %s; lost: %s; changed: %s; not compared: %s",
            timing.name,
            timing.lock or "none",
            ", ".join(migration.describe_lost()) or "nothing",
            ", ".join(migration.describe_changed()) or "nothing",
            ", ".join(migration.not_compared) or "nothing",
        )
        for warning in migration.warnings:
            log.warning("%s: %s", migration.name, warning)
    try:
        check_rehearsal(rehearsal, options.allow_destructive)
    except Refused as error:
        message = error.describe(in_resource=True)
        log.warning("%s", message)
        if rehearsal.failure is not None and source is not None:
            message = _public_failure(message, rehearsal.failure, source)
        return _result("rehearse", report, message, error.reason)
    return _result("rehearse", report, f"{counted(len(report.timings), 'migration')} succeeded on the copy.")


def _public_failure(message: str, failure: Failure, source: MigrationSource) -> str:
    """Remove row values here, where the file is known, so that an error can keep the names that the file uses."""
    sql = "".join(file.sql for file in source.files if file.name == failure.migration)
    return public_message(message, failure.reason, sql=sql)


def production_url(task: MigrateTask) -> str:
    if task.sqlite_path is not None:
        return f"file:{task.sqlite_path}"
    parameters = {"sslmode": "verify-full", "sslrootcert": f"{CREDENTIALS_FOLDER}/ca.crt"}
    if task.options.schema is not None:
        parameters["schema"] = task.options.schema
    return f"{Path(CREDENTIALS_FOLDER, 'uri').read_text()}?{urlencode(parameters)}"


def _read_source(options: MigrationOptions) -> MigrationSource:
    """Read the mounted migrations. Raises Refused if they are not the ones that the check saw, or there are none."""
    tool: Tool = "sql" if options.tool == "sql" else "prisma"
    source = read_migrations(SOURCE_FOLDER, tool, placeholders=options.placeholders, flat=options.flat)
    if not source.files:
        raise Refused(
            "The source contains no migrations. Check source.image.path, or the keys of the ConfigMap.",
            reason=MigrationReason.BAD_SOURCE,
        )
    if options.source_digest not in (None, _digest(source)):
        raise Refused(
            "The migration files have changed since they were checked. Give each release its own image tag.",
            reason=Reason.SOURCE_CHANGED,
        )
    return replace(source, in_resource=True)


def _digest(source: MigrationSource) -> str:
    return hashlib.sha256("\0".join(f"{file.name}\0{file.checksum}" for file in source.files).encode()).hexdigest()


def _timeouts(options: MigrationOptions) -> Timeouts:
    return Timeouts(lock=options.lock_timeout, statement=options.statement_timeout)


def _applied_count(plan: Plan) -> int:
    return sum(migration.applied_at is not None for migration in plan.migrations)


def _report(
    plan: Plan,
    source: MigrationSource,
    *,
    timings: tuple[TimingResult, ...] = (),
    untouched: bool = False,
    deploy_warnings: tuple[str, ...] = (),
) -> MigrationResult:
    applied = [migration.name for migration in plan.migrations if migration.applied_at is not None]
    for problem in (*plan.warnings, *plan.refusals):
        log.warning("%s", problem)
    for migration in plan.migrations:
        if migration.state != "Applied":
            log.info("%s: %s", migration.name, migration.state)
    findings = tuple(
        FindingResult(migration=finding.migration, kind=finding.kind, message=f"Line {finding.line}: {finding.message}")
        for finding in plan.findings
    )
    for finding in findings:
        log.info("%s: %s: %s", finding.migration, finding.kind, finding.message)
    history = HistoryResult(
        applied_count=len(applied),
        latest=applied[-1] if applied else None,
        pending_count=len(plan.pending),
        pending=plan.pending,
        failed=plan.names("Failed"),
        rolled_back=plan.rolled_back,
        changed=plan.names("Changed"),
        missing=plan.names("Missing"),
        out_of_order=tuple(migration.name for migration in plan.migrations if migration.out_of_order),
        warnings=_abridged((*deploy_warnings, *plan.warnings), limit=3),
    )
    return MigrationResult(
        source_digest=_digest(source),
        history=history,
        findings=findings,
        timings=timings,
        invalid_indexes=plan.invalid_indexes,
        untouched=untouched,
    )


def _timing_result(migration: RehearsedMigration) -> TimingResult:
    lock = migration.lock
    return TimingResult(
        name=migration.name,
        milliseconds=round(migration.seconds * 1000),
        lock=None if lock is None else lock.description,
        lost=_abridged(migration.describe_lost()),
        changed=_abridged(migration.describe_changed()),
        not_compared=_abridged(migration.not_compared),
    )


def _abridged(texts: Iterable[str], limit: int = 5) -> tuple[str, ...]:
    all_texts = tuple(texts)
    return all_texts if len(all_texts) <= limit else (*all_texts[:limit], f"and {len(all_texts) - limit} more")


def _result(task: str, report: MigrationResult, message: str, failure: str | None = None) -> Result:
    return Result(
        ok=failure is None, task=task, reason=str(failure or Reason.COMPLETED), message=message, migration=report
    )


def _log_progress(progress: DeployProgress) -> None:
    if progress.step == "Waiting":
        log.info("waiting for another deploy to finish")
    elif progress.step == "Applying":
        log.info("applying %s (%d of %d)", progress.migration, progress.done + 1, progress.total)
    else:
        log.info("applied %s in %.3f s", progress.migration, progress.seconds)
        for warning in progress.warnings:
            log.warning("%s: %s", progress.migration, warning)
