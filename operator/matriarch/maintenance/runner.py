"""Run the tasks that work in a database, one after the other. A task's failure does not stop the others."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import Protocol

from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.common.progress import duration
from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.decide.maintenance.report import TaskResult
from matriarch.decide.maintenance.stored_audit import DATABASE_HEADING
from matriarch.jobs.maintenance_spec import MaintainTask
from matriarch.maintenance.pace import OutOfTime, Pace
from matriarch.reports.audit import Audit
from matriarch.reports.insights import Finding, Inspection, Value

log = logging.getLogger(__name__)

_CHECKS_THAT_READ_TABLES = ("amcheck", "table scan", "integrity_check", "quick_check")

RETRY_DELAYS = (2.0, 10.0, 30.0)  # seconds; enough for a failover or a restart


class Database(Protocol):
    """One engine's tasks. Each method can be repeated, records its work in `result`, and raises MatriarchError."""

    async def lagging_replica(self) -> str | None:
        """Return the name of a replica that is too far behind for heavy work."""

    async def clean_up(self, cleanup: Cleanup, pace: Pace, result: TaskResult) -> None:
        """Delete the expired rows in batches."""

    async def analyze(self, pace: Pace, result: TaskResult, *, thorough: bool) -> None:
        """Refresh the planner's statistics where they are stale or, if `thorough`, merely old."""

    async def reindex(self, pace: Pace, result: TaskResult) -> None:
        """Rebuild bloated indexes."""

    async def check_integrity(self, seconds: float) -> Inspection:
        """Look for damage, for at most `seconds`."""

    async def audit(self) -> Audit:
        """Run the security checks."""


@dataclass(slots=True)
class Runner:
    database: Database
    task: MaintainTask
    retry_delays: tuple[float, ...] = RETRY_DELAYS
    results: list[TaskResult] = field(default_factory=list)
    """The tasks that have started. It is also valid after a cancellation."""
    pace: Pace = field(init=False)

    def __post_init__(self) -> None:
        self.pace = Pace(datetime.fromisoformat(self.task.deadline), self.database.lagging_replica)

    async def run(self) -> list[TaskResult]:
        for name in self.task.tasks:
            result = TaskResult(name)
            self.pace.activity = f"Task {name}"
            self.pace.paused_seconds = 0.0
            self.results.append(result)
            log.info("running task %s", name)
            try:
                await self._run_task(result)
            except OutOfTime as stop:
                result.log(f"{stop} The task continues in the next run.", "unfinished")
            if self.pace.paused_seconds:
                result.log(f"Paused for {duration(self.pace.paused_seconds)} while a replica was lagging.")
        return self.results

    async def _run_task(self, result: TaskResult) -> None:
        database = self.database
        pace = self.pace
        try:
            match result.name:
                case "cleanup" | "old-data":
                    cleanups = [cleanup for cleanup in self.task.cleanups if cleanup.task == result.name]
                    for cleanup in cleanups:
                        await self._attempt(partial(database.clean_up, cleanup, pace, result), result)
                    if not cleanups:
                        result.log("No clean-up is declared for this task.", "skipped")
                case "analyze" | "statistics":
                    thorough = result.name == "statistics"
                    await self._attempt(partial(database.analyze, pace, result, thorough=thorough), result)
                case "reindex":
                    await self._attempt(partial(database.reindex, pace, result), result)
                case "integrity":
                    await self._attempt(partial(self._check_integrity, result), result)
                case "security-review" | "security-audit":
                    await self._attempt(partial(self._audit, result), result)
                case _:
                    result.log("The cluster's image is too old for this task.", "skipped")
        except asyncio.CancelledError:
            result.log("The run was stopped.", "unfinished")
            raise

    async def _attempt(self, work: Callable[[], Awaitable[None]], result: TaskResult) -> None:
        for delay in (*self.retry_delays, None):
            try:
                return await work()
            except MatriarchError as error:
                if delay is None or not isinstance(error, Unavailable):
                    result.log(str(error), "failed")
                    return None
                log.warning("%s; retrying in %g s", error, delay)
                self.pace.activity = "Waiting for the database"
                await asyncio.sleep(delay)
        return None

    async def _check_integrity(self, result: TaskResult) -> None:
        self.pace.check_deadline()
        if self.task.dry_run:
            result.log("Would check the database for damage.")
            return
        _report_integrity(await self.database.check_integrity(self.pace.seconds_left), result)

    async def _audit(self, result: TaskResult) -> None:
        audit = await self.database.audit()
        result.log(f"{DATABASE_HEADING} {len(audit.findings)}.")
        result.lines += audit.not_checked
        result.findings += audit.findings


def _report_integrity(inspection: Inspection, result: TaskResult) -> None:
    rows = [dict(zip(inspection.columns, row, strict=True)) for row in inspection.rows]
    passed = []
    reasons_for_skipping = []
    for row in rows:
        if row["result"] == "ok":
            passed.append(str(row["check"]))
        elif row["result"] == "skipped" and row["detail"]:
            reasons_for_skipping.append(str(row["detail"]))
        elif row["result"] in ("failed", "warning"):
            result.findings += (_integrity_finding(row),)

    passed_checks = ", ".join(dict.fromkeys(passed)) or "no check"
    result.log(f"Passed: {passed_checks}.")
    result.lines += (*inspection.notes, *dict.fromkeys(reasons_for_skipping))

    table_results = {row["result"] for row in rows if row["check"] in _CHECKS_THAT_READ_TABLES}
    if table_results == {"skipped"} or any(row["check"] == "coverage" for row in rows):
        result.log("Not every table was read. The next run checks again.", "unfinished")
    elif not table_results:
        result.log("There is no table to read.", "skipped")


def _integrity_finding(row: Mapping[str, Value]) -> Finding:
    check = row["check"]
    name = row["object"] or ""
    location = name or "the database"
    return Finding(
        id="integrity",
        severity="critical" if row["result"] == "failed" else "warning",
        subject=f"{check} {name}".strip(),
        title=f"The check `{check}` found a problem in {location}: {row['detail']}",
        fix="`matriarch inspect integrity` shows the details.",
        database=str(row["database"]) if row.get("database") else None,
    )
