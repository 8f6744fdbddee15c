"""Run maintenance tasks on the database at a URL, without Kubernetes."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from matriarch.cli import insights_output, terminal
from matriarch.cli.doctor.check import Area
from matriarch.cli.standalone.doctor import Subject, diagnose
from matriarch.common import console
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError
from matriarch.decide.maintenance.cleanup import parse_cleanup
from matriarch.decide.maintenance.log_review import LOG_TASKS, skipped_log
from matriarch.decide.maintenance.report import RunReport, TaskResult, build_report
from matriarch.decide.maintenance.reviews import HISTORY_SECONDS, REVIEWS, Insights, review
from matriarch.decide.maintenance.tasks import of_kind
from matriarch.insights.postgresql.server import Server
from matriarch.insights.source import Source
from matriarch.jobs.maintenance_spec import MaintainTask
from matriarch.local.insights import open_source
from matriarch.maintenance.postgresql import APPLICATION_NAME, PostgresDatabase
from matriarch.maintenance.runner import Database, Runner
from matriarch.maintenance.sqlite import SqliteDatabase
from matriarch.reports.insights import Finding, Severity
from matriarch.settings.project import DatabaseChoice
from matriarch.sql import server as postgresql
from matriarch.sql.sessions import Connection

_NEEDS_CLUSTER = {
    "restore-drill": "Test a restore with `matriarch drill --store STORE`.",
    "recovery-test": "Test a restore with `matriarch drill --store STORE`.",
    "updates": "This needs a cluster in Kubernetes. The security tasks report an outdated PostgreSQL.",
    "documentation": "This needs a cluster in Kubernetes.",
}


@dataclass(frozen=True, slots=True)
class Options:
    tasks: tuple[str, ...]
    cleanups: tuple[str, ...]
    dry_run: bool
    timeout: float
    store: str | None
    endpoint: str | None
    uses_configured_stores: bool = False


def maintain_database(url: str, options: Options) -> RunReport:
    cleanups = tuple(map(parse_cleanup, options.cleanups))
    started = datetime.now(UTC)
    in_database = of_kind(options.tasks, "heavy", "security")
    task = MaintainTask(
        tasks=tuple(dict.fromkeys(("cleanup", *in_database))) if cleanups else in_database,
        deadline=(started + timedelta(seconds=options.timeout)).isoformat(),
        dry_run=options.dry_run,
        cleanups=cleanups,
    )
    subject, database = _open(url, task)
    runner = Runner(database, task)

    async def work() -> list[TaskResult]:
        source = open_source(url)
        await source.sample()  # An unreachable database fails here, once, instead of in every task.
        parts = list(await runner.run())
        runner.pace.activity = "Reviewing the database"
        if "health" in options.tasks:
            parts.append(await _health(url, options))
        parts += await _reviews(source, [name for name in options.tasks if name in REVIEWS])
        parts += [skipped_log(n, "a URL gives no access to a server log.") for n in options.tasks if n in LOG_TASKS]
        return parts + [TaskResult(n).log(_NEEDS_CLUSTER[n], "skipped") for n in options.tasks if n in _NEEDS_CLUSTER]

    parts = terminal.run(
        insights_output.with_printable_errors(work()),
        line=lambda: console.printable(runner.pace.activity),
        interrupted="the work that was finished stays in effect",
    )
    begin, end = (f"{time:%Y-%m-%dT%H:%M:%SZ}" for time in (started, datetime.now(UTC)))
    return build_report(subject, parts, started_at=begin, finished_at=end, dry_run=options.dry_run)


def _open(url: str, task: MaintainTask) -> tuple[str, Database]:
    if is_sqlite_url(url):
        return str(sqlite_path(url)), SqliteDatabase(sqlite_path(url), task)
    target = postgresql.Server.from_url(url)

    async def connect(database: str) -> Connection:
        return await target.connect(database, name=APPLICATION_NAME)

    async def connect_as_application(database: str) -> postgresql.Session:
        return await target.connect_as_application(database, name=APPLICATION_NAME, schema=target.schema)

    name = target.database or "postgres"
    server = Server(target.address, connect, connect, name, (name,) if target.database else None)
    return f"{target.address}/{name}", PostgresDatabase(server, connect_as_application, name, task)


async def _health(url: str, options: Options) -> TaskResult:
    """Check the replication and the backups as `matriarch doctor` does."""
    result = TaskResult("health")
    areas: tuple[Area, ...] = ("replication", "backups")
    uses_stores = options.uses_configured_stores
    databases = tuple(DatabaseChoice(url).names) if uses_stores else ()
    subject = Subject(url, options.store, options.endpoint, None, "prisma", uses_stores, databases)
    diagnosis = await diagnose(subject, areas)
    for area, checks in diagnosis.checks.items():
        for check in checks:
            if check.result in ("fail", "warn"):
                severity: Severity = "critical" if check.result == "fail" else "warning"
                result.findings += (Finding(area, severity, check.detail, check.detail, check.next_step or ""),)
            elif (line := f"{area.capitalize()}: {check.detail} {check.next_step or ''}".strip()) not in result.lines:
                result.log(line)
    return result


async def _reviews(source: Source, names: list[str]) -> list[TaskResult]:
    if not names:
        return []
    try:
        report = await source.report()
        history = await source.history(HISTORY_SECONDS)
    except MatriarchError as error:
        return [TaskResult(name).log(str(error), "failed") for name in names]
    insights = Insights(report=report, history=history, primary=history.points[-1].instance if history.points else "")
    return [review(name, insights) for name in names]
