"""Run a restore or a drill that was requested through the REST API, as the command would."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import RestoreTask
from matriarch.local.configuration import Settings
from matriarch.local.ownership.handover import hand_over
from matriarch.local.restore import rollback
from matriarch.local.restore.request import Request
from matriarch.local.transfer import require_application_restored
from matriarch.repository.names import new_id
from matriarch.serve.operations import Operation
from matriarch.serve.stores import ServedStores
from matriarch.settings.project import Project

CHOICE_WAIT = 30.0  # seconds for which the response waits to learn whether the request names a backup
_BAD_REQUESTS = (Reason.BACKUP_NOT_FOUND, Reason.BACKUP_AMBIGUOUS, Reason.TARGET_TOO_EARLY, Reason.TARGET_TOO_LATE)


class Restore:
    def __init__(self, settings: Settings, operation: Operation, url: str) -> None:
        """Start choosing the source. Then either call `abandon`, or pass `run` to the operation."""
        self._settings = settings
        self._operation = operation
        is_in_place = operation.target is None
        task = RestoreTask(
            backup=operation.requested_backup,
            mode="in-place" if is_in_place else "new",
            restore_id=f"serve-{new_id()}",
            databases=settings.subject if isinstance(settings.subject, tuple) else (),
            keep_old=True,
            allow_unencrypted=not settings.backups.encrypt,
        )
        self._request = Request(
            url=url,
            task=task,
            target=operation.recovery_target or LATEST,
            replays=operation.recovery_target is not None,
            is_project=is_in_place and settings.is_project,
        )
        self._sources = ServedStores(settings, operation)
        self._sources.look_for(task.backup, [settings.subject], is_own_required=True)
        self._choosing = asyncio.create_task(self._choose())

    async def check(self) -> None:
        """Raise Refused for an unknown backup or a time out of reach. Any other failure is that of the operation."""
        await asyncio.wait([self._choosing], timeout=CHOICE_WAIT)
        error = self._choosing.exception() if self._choosing.done() else None
        if isinstance(error, Refused) and error.reason in _BAD_REQUESTS:
            raise error

    def abandon(self) -> None:
        self._operation.stop.set()
        self._choosing.cancel()

    async def run(self) -> str:
        description, apply = await self._choosing
        request = self._request
        sources = self._sources
        restored = self._operation.manifest
        assert restored is not None
        is_rollback = request.is_in_place and rollback.is_rollback(sources, request, sources.specs)
        stores = await rollback.stores_to_update(sources, request) if is_rollback else []
        result = await apply()
        messages = [f"Restored {description} to {', '.join(result.databases)}."]
        messages += [f"The replaced database is kept as {name}." for name in result.kept]
        messages += [f"The replaced rows are kept in the schema {name}." for name in result.kept_schemas]
        messages += sources.tracker.warnings
        if request.is_project:
            require_application_restored(request.task, result)
            messages += await hand_over(Project.find(), sources.specs, request.url, restored)
        if is_rollback:
            messages += await rollback.back_up_restored(sources, request, restored, stores)
        return " ".join(messages)

    async def _choose(self) -> tuple[str, Callable[[], Awaitable[RestoreResult]]]:
        """Load only the engine that the database needs."""
        if is_sqlite_url(self._request.url):
            from matriarch.local.restore import sqlite

            source = await sqlite.choose(self._sources, self._request)
            self._operation.manifest = source.opened.manifest

            async def apply() -> RestoreResult:
                replaces = await in_thread(lambda: sqlite.check_destination(self._sources, self._request, source))
                return await sqlite.apply(self._sources, self._request, source, replaces=replaces)

            return source.description, apply
        from matriarch.local.restore import postgresql

        choice = await postgresql.choose(self._sources, self._request)
        self._operation.manifest = choice.opened.manifest
        return choice.description, partial(postgresql.apply, self._sources, self._request, choice)


async def run_drill(settings: Settings, operation: Operation) -> str:
    """Drill the newest data. The engines are loaded only now."""
    from matriarch.backup.postgresql.drill.run import Clock
    from matriarch.local.restore import drill

    operation.tracker = clock = Clock()
    sources = ServedStores(settings, operation)
    sources.look_for("latest", [settings.subject], is_own_required=True)
    await in_thread(sources.choose_store)
    request = drill.Request(own_url=settings.url, allow_unencrypted=not settings.backups.encrypt)
    outcome = await drill.drill(sources, request, clock)
    operation.drilled = outcome.result
    return " ".join([outcome.summary, *clock.warnings])
