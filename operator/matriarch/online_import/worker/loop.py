"""The worker's loop: read the task, observe both sides, run at most one step, and report.

It continues with its last task while the API server or the controller is down.
"""

from __future__ import annotations

import asyncio
import logging
import time
import traceback
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import aiohttp

from matriarch.common.backoff import backoff
from matriarch.common.errors import MatriarchError
from matriarch.decide.online_import.stages import DELETED, ImportFacts, ImportStep, next_step
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.jobs.import_spec import REPORT_INTERVAL, Config, Refusal, Report, Request
from matriarch.online_import.model import NO_IDENTITY, STALLED, ImportStatus, Phase
from matriarch.online_import.side import DRIVER_ERRORS
from matriarch.online_import.state import ENDED
from matriarch.online_import.worker import reports
from matriarch.online_import.worker.exchange import Exchange
from matriarch.online_import.worker.steps import ImportSteps

log = logging.getLogger(__name__)

TASK_POLL = 1.0  # seconds
FIRST_BACKOFF = 3.0
MAX_BACKOFF = 60.0


@dataclass(frozen=True, slots=True)
class RunningStep:
    name: ImportStep
    steps: ImportSteps
    task: asyncio.Task[None]


@dataclass(frozen=True, slots=True)
class FailedAttempt:
    verdict: Verdict
    count: int
    retry_at: float


class Worker:
    _config: Config
    _request: Request

    def __init__(self, exchange: Exchange, folder: Path) -> None:
        self._exchange = exchange
        self._folder = folder
        self._report = Report()
        self._steps: ImportSteps | None = None
        self._running: RunningStep | None = None
        self._wake = asyncio.Event()
        self._needs_recovery = True  # An earlier process may have been killed during a switch.
        self._checked_for = ""
        self._failures: dict[ImportStep, FailedAttempt] = {}

    async def run(self) -> None:
        self._report = await self._exchange.read_report()
        self._config, self._request = await self._exchange.read_task()
        async with aiohttp.ClientSession() as http, asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_task())
            while True:
                self._wake.clear()
                timer = asyncio.get_running_loop().call_later(REPORT_INTERVAL, self._wake.set)
                request = self._request
                try:
                    verdict = await self._advance(request, http, tasks)
                except (MatriarchError, *DRIVER_ERRORS) as error:
                    verdict = reports.error_verdict(error)
                await self._publish(request, verdict)
                await self._wake.wait()
                timer.cancel()

    async def _follow_task(self) -> None:
        while True:
            await asyncio.sleep(TASK_POLL)
            try:
                task = await self._exchange.read_task()
            except MatriarchError as error:
                log.debug("cannot read the task: %s", error)
                continue
            if task != (self._config, self._request):
                self._config, self._request = task
                self._failures.clear()
                self._wake.set()

    @property
    def _phase(self) -> str:
        """The reported phase. It is Finished or Cancelled only when the clean-up is complete."""
        return str(self._report.status.get("phase", Phase.NOT_STARTED))

    async def _advance(self, request: Request, http: aiohttp.ClientSession, tasks: asyncio.TaskGroup) -> Verdict:
        if self._phase in ENDED:
            return Verdict(Readiness.WORKING, "CleaningUp", "The import has ended.")
        if self._steps is None or self._steps.config != self._config:
            self._steps = ImportSteps(self._config, self._folder, http, lambda: self._request, self._record)
        if self._running is not None and not self._running.task.done():
            return await self._supervise(self._running, self._steps)
        status = await self._observe(self._steps, is_optional=request.stage in (DELETED, "Finished"))
        facts = self._facts(request, status)
        step = next_step(facts)
        if isinstance(step, Verdict):
            if status:
                await self._steps.update_credentials(status)
            if NO_IDENTITY in facts.problems:
                await self._steps.repair_identities()
            has_problem = step.readiness is Readiness.READY and facts.problems
            return reports.problem_verdict(status.problems[0], facts.phase) if status and has_problem else step
        failure = self._failures.get(step)
        if failure is not None and time.monotonic() < failure.retry_at:
            return failure.verdict
        self._running = RunningStep(step, self._steps, tasks.create_task(self._run(self._steps, step, facts, request)))
        return failure.verdict if failure else reports.activity_verdict(step, None, "")

    async def _supervise(self, running: RunningStep, steps: ImportSteps) -> Verdict:
        if running.name in ("check", "start", "verify"):
            is_cap_changed = running.steps.config.max_retained_bytes != steps.config.max_retained_bytes
            is_cap_changed |= running.steps.config.scales_wal_cap != steps.config.scales_wal_cap
            if self._request.stage == DELETED or is_cap_changed:
                running.task.cancel()
        if running.name not in ("check", "finish", "cancel") and not running.steps.router.is_holding:
            with suppress(MatriarchError, *DRIVER_ERRORS):  # The step meets a lasting error too, and reports it.
                status = await steps.observe()
                if not running.task.done() and status.phase not in (*ENDED, Phase.NOT_STARTED):
                    self._update(reports.status_fields(status))
        progress = running.steps.tracker.read()
        detail = ", ".join(filter(None, (progress.step, progress.message)))
        return reports.activity_verdict(running.name, self._report.status.get("progress"), detail)

    async def _observe(self, steps: ImportSteps, *, is_optional: bool) -> ImportStatus | None:
        """A clean-up does not need the status, because it must work with one side too."""
        if self._request.stage == "Checked" and self._phase == Phase.NOT_STARTED:
            return None  # A check must not adopt an import that the command has started, and cancel it when deleted.
        try:
            status = await steps.observe(owns_slot=self._phase != Phase.NOT_STARTED)
        except (MatriarchError, *DRIVER_ERRORS):
            self._update({"lagBytes": None})
            if is_optional:
                return None
            raise
        if status.phase in ENDED and self._phase in (Phase.NOT_STARTED, Phase.COPYING):
            is_own = self._phase == Phase.COPYING and self._request.stage == DELETED
            status = status if is_own else ImportStatus(phase=Phase.NOT_STARTED)  # An earlier import left this state.
        if status.phase not in ENDED:
            self._update(reports.status_fields(status))
        return status

    def _facts(self, request: Request, status: ImportStatus | None) -> ImportFacts:
        report = self._report
        refusal = self._report.refusal
        is_refused = refusal is not None and refusal.request == request.id
        return ImportFacts(
            stage=request.stage,
            phase=status.phase if status else self._phase,
            problems=tuple(problem.reason for problem in status.problems) if status else (),
            needs_recovery=status is not None and (self._needs_recovery or status.writable is None),
            is_checked=self._checked_for == request.id,
            is_retry=request.retry not in ("", report.handled_retry),
            wants_verification=request.verify not in ("", report.status.get("verification", {}).get("request")),
            refusal=Verdict(Readiness.STALLED, refusal.reason, refusal.message) if refusal and is_refused else None,
        )

    async def _run(self, steps: ImportSteps, step: ImportStep, facts: ImportFacts, request: Request) -> None:
        log.info("step %s in phase %s", step, facts.phase)
        try:
            await steps.run(step, facts.phase, may_copy_again=facts.is_retry)
        except Exception as error:  # noqa: BLE001 - the worker must survive in order to cap the slot
            self._fail(step, request, error)
        else:
            self._failures.pop(step, None)
            self._needs_recovery = False
            self._checked_for = request.id if step == "check" else ""
            if step == "start":
                self._report.handled_retry = request.retry
        finally:
            self._wake.set()

    def _fail(self, step: ImportStep, request: Request, error: Exception) -> None:
        verdict = reports.error_verdict(error)
        trace = "" if isinstance(error, MatriarchError) else "".join(traceback.format_tb(error.__traceback__))
        log.warning("step %s failed: %s%s", step, verdict.message, trace)
        if step == "start" and verdict.reason == STALLED:  # After a failover, the old connection can hold the slot.
            verdict = replace(verdict, readiness=Readiness.WORKING)
        self._needs_recovery |= step in ("cutover", "rollback")
        # Repeating these steps would load the source, or pause the clients at an unexpected time.
        is_costly = step in ("start", "cutover", "rollback") and self._phase != Phase.NOT_STARTED
        if verdict.readiness is Readiness.STALLED and is_costly:
            self._report.refusal = Refusal(request.id, verdict.reason, f"{verdict.message} {reports.TRY_AGAIN}")
            self._report.handled_retry = request.retry
        elif request == self._request:
            last = self._failures.get(step) if step != "recover" else None  # Both sides may be closed.
            count = last.count + 1 if last else 1
            retry_at = time.monotonic() + backoff(count, FIRST_BACKOFF, MAX_BACKOFF)
            self._failures[step] = FailedAttempt(verdict, count, retry_at)

    def _update(self, fields: dict[str, Any]) -> None:
        self._report.status = {key: value for key, value in (self._report.status | fields).items() if value is not None}

    async def _record(self, fields: dict[str, Any]) -> None:
        self._update(fields)
        self._report.needs_cleanup |= self._phase != Phase.NOT_STARTED
        await self._exchange.write_report(self._report)

    async def _publish(self, request: Request, verdict: Verdict) -> None:
        report = self._report
        if verdict.reason != report.reason:
            log.info("%s: %s", verdict.reason, verdict.message)
        report.request = request.id
        report.readiness = verdict.readiness
        report.reason = verdict.reason
        report.message = verdict.message
        try:
            await self._exchange.write_report(report)
        except MatriarchError as error:
            log.warning("cannot write the report: %s", error)
