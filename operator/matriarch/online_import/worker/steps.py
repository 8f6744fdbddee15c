"""Run the steps of an import with the access, the consent and the poolers of its resource."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp

from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.decide.online_import.stages import ImportStep
from matriarch.decide.operations.states import OperationState
from matriarch.jobs.import_spec import Config, Request
from matriarch.online_import.engine import Importer
from matriarch.online_import.model import (
    CONSENT_REQUIRED,
    DIFFERS,
    NO_ROLLBACK,
    OBSTACLES,
    ImportStatus,
    Options,
    Phase,
    Verification,
    no_rollback,
)
from matriarch.online_import.side import DRIVER_ERRORS
from matriarch.online_import.worker import reports
from matriarch.online_import.worker.access import SideAccess
from matriarch.online_import.worker.poolers import PoolerRouter
from matriarch.postgres.providers import LeftOut

log = logging.getLogger(__name__)

OBSERVE_TIMEOUT = 30.0  # seconds


class ImportSteps:
    """`request` returns the newest request. `record` stores fields of the status, and that a clean-up is needed."""

    def __init__(
        self,
        config: Config,
        folder: Path,
        http: aiohttp.ClientSession,
        request: Callable[[], Request],
        record: Callable[[dict[str, Any]], Awaitable[None]],
    ) -> None:
        self.config = config
        self._request = request
        self._record = record
        self._source = source = SideAccess(config.source, folder / "source")
        self._target = target = SideAccess(config.target, folder / "target")
        self._sides = {"source": source, "target": target}
        self._stage = ""  # for which the current step runs
        self._are_credentials_current = False
        self.tracker = ProgressTracker()
        self.router = PoolerRouter(
            http, self._sides, lambda: request().poolers, self._require_same_stage, config.longest_drain
        )
        self._options = Options(
            offline=config.offline,
            rollback=config.rollback,
            left_out=LeftOut(config.exclude_schemas, config.exclude_tables, config.exclude_extensions),
            source_conninfo=source.conninfo(target),
            target_conninfo=target.conninfo(source, config.rollback_host, config.rollback_port),
            passwords=config.passwords,
            owner=config.owner,
            max_retained_bytes=config.max_retained_bytes,
            scales_wal_cap=config.scales_wal_cap,
            target_free_bytes=config.target_free_bytes,
            target_kind="DatabaseCluster" if config.owner else "Database",
        )

    async def observe(self, *, owns_slot: bool = True) -> ImportStatus:
        """Return the status, after capping the slot. That must also work while the subscriber is down."""
        try:
            async with asyncio.timeout(OBSERVE_TIMEOUT):
                status = await self._importer().status()
                if owns_slot and not status.replicating:
                    await self._exchange_cas()
        except (MatriarchError, *DRIVER_ERRORS):
            if owns_slot:
                with suppress(MatriarchError, TimeoutError):
                    await self._enforce_wal_cap()
            raise
        if (status.retained_bytes or 0) > (status.retained_limit_bytes or self.config.max_retained_bytes):
            await self._enforce_wal_cap()
        return status

    async def repair_identities(self) -> None:
        """Make one attempt, without involving the poolers. The status reports the problem for as long as it lasts."""
        with suppress(MatriarchError, TimeoutError):
            async with asyncio.timeout(OBSERVE_TIMEOUT):
                await Importer(self._source.server, self._target.server, self._options).recover()

    async def update_credentials(self, status: ImportStatus) -> None:
        """Give the subscription the credentials of this configuration. After a success, this does nothing."""
        has_slot = status.retained_bytes is not None
        if self._are_credentials_current or not has_slot or status.phase not in (Phase.FOLLOWING, Phase.CUT_OVER):
            return
        publisher = self._source if status.phase == Phase.FOLLOWING else self._target
        try:
            async with asyncio.timeout(OBSERVE_TIMEOUT):
                await publisher.create_login(reads_tables=publisher is self._source)
                await self._exchange_cas()
                problem = await self._importer().update_credentials()
        except (MatriarchError, *DRIVER_ERRORS) as error:
            problem = reports.error_verdict(error).message
        if problem:
            log.warning("cannot update the subscription's credentials: %s", problem)
        self._are_credentials_current = not problem

    async def run(self, step: ImportStep, phase: str, *, may_copy_again: bool) -> None:
        self._stage = self._request().stage
        self.tracker.step("")
        match step:
            case "check":
                await self._check()
            case "start":
                await self._start(phase, may_copy_again=may_copy_again)
            case "verify":
                await self._verify(self._request().verify)
            case "recover":
                await self._importer().recover()
            case "cutover":
                await self._prepare_cutover(is_offline=phase == Phase.COPIED)
                await self._switch(self._importer().cutover)
            case "rollback":
                await self._switch(self._importer().rollback)
            case "finish":
                await self._end(await self._importer().finish())
            case "cancel" if phase == Phase.NOT_STARTED:  # Any state in the databases is another import's.
                await self._end(ImportStatus(phase=Phase.CANCELLED))
            case "cancel":
                await self._end(await self._importer().cancel())

    async def _check(self) -> None:
        if (volume_bytes := self.config.target_free_bytes) is not None:
            free_bytes = max(0, volume_bytes - await self._target.size_of_other_databases())
            self._options = replace(self._options, target_free_bytes=free_bytes)
        report = await self._importer().check()
        await self._record(reports.check_fields(report))
        await self._require_all_databases()
        if report.obstacles:
            raise Refused(report.refusal(in_resource=True), reason=OBSTACLES)

    async def _start(self, phase: str, *, may_copy_again: bool) -> None:
        has_copy = phase in (Phase.FOLLOWING, Phase.COPIED)

        def confirm(text: str) -> None:
            nonlocal has_copy
            if has_copy and not may_copy_again:
                raise Refused(text, reason=DIFFERS)
            if not has_copy:
                self._require_consent(text)
            has_copy = False

        if phase == Phase.NOT_STARTED:
            await self._check()
            await self._record({"phase": Phase.COPYING})
        await self._source.create_login(reads_tables=True)
        await self._exchange_cas()
        await self._importer(confirm).start()

    async def _verify(self, request: str) -> None:
        try:
            result = await self._importer().verify()
        except Refused as error:
            result = Verification(differences=(f"Nothing was compared. {error.describe(in_resource=True)}",))
        await self._record(reports.verification_fields(request, result))

    async def _prepare_cutover(self, *, is_offline: bool) -> None:
        await self._require_all_databases()
        if is_offline or not self.config.rollback:
            return
        if not (await self._importer().status()).rollback_available:
            for finding in (await self._importer().check()).findings:
                if finding.reason == NO_ROLLBACK:
                    raise no_rollback(finding)
        await self._target.create_login(reads_tables=False)
        await self._exchange_cas()

    async def _switch(self, operation: Callable[[], Awaitable[ImportStatus]]) -> None:
        await self.router.check()  # before the comparison, which can take long
        status = await operation()
        seconds = self.router.held_seconds or status.pause_seconds or 0
        await self._record(reports.status_fields(status) | {"pauseMilliseconds": round(1000 * seconds)})

    async def _end(self, status: ImportStatus) -> None:
        deleted = self._request().deleted_sides
        if len(status.problems) > len(deleted):
            raise Unavailable(" ".join(problem.message for problem in status.problems), reason="LeftBehind")
        for name in self._sides.keys() - deleted:
            await self._sides[name].drop_login()
        phase = Phase.FINISHED if status.phase is Phase.FINISHED else Phase.CANCELLED
        await self._record(reports.status_fields(status) | {"phase": phase})

    async def _require_all_databases(self) -> None:
        if unlisted := [name for name in await self._source.other_databases() if name not in self.config.leave_behind]:
            raise Refused(
                f"Only the source's application database is imported, and it also has {', '.join(unlisted)}. List "
                "them in spec.leaveBehind, and move each afterwards with an Import that has spec.database.",
                reason="OtherDatabases",
            )

    def _require_consent(self, text: str) -> None:
        if not self.config.consent:
            raise Refused(f"Set spec.consent to true to accept this: {text}", reason=CONSENT_REQUIRED)

    def _require_same_stage(self) -> None:
        if self._request().stage != self._stage:
            raise Unavailable("The request was withdrawn before the switch.", reason=OperationState.STARTING)

    async def _exchange_cas(self) -> None:
        await self._target.trust(self._source)
        await self._source.trust(self._target)

    async def _enforce_wal_cap(self) -> None:
        async with asyncio.timeout(OBSERVE_TIMEOUT):
            await self._importer().enforce_wal_cap()

    def _importer(self, confirm: Callable[[str], None] = lambda _: None) -> Importer:
        """By default, the stage in the spec is the consent."""
        servers = self._source.server, self._target.server
        return Importer(
            *servers,
            self._options,
            tracker=self.tracker,
            router=self.router,
            confirm=confirm,
            confirm_definitions=self._require_consent,
        )
