"""The continuous backup of a PostgreSQL server in `matriarch serve`: one archiver for each store."""

from __future__ import annotations

import asyncio
from functools import cache, partial

from matriarch.backup.continuous import ContinuousState, Failure
from matriarch.backup.postgresql.continuous import archiver
from matriarch.backup.postgresql.continuous.archiver import ArchiveRequest, ServerArchiver
from matriarch.backup.postgresql.continuous.folder import ArchiveFolder
from matriarch.backup.postgresql.continuous.requirements import URL_SETTING
from matriarch.common.cancellation import StopFlag, together
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.local import retention
from matriarch.local.configuration import Settings
from matriarch.local.continuous_requirements import try_recovery
from matriarch.local.health.loss_watch import LossWatch
from matriarch.local.ownership.folder import folder_for_backup, identify
from matriarch.local.server_facts import archive_server
from matriarch.local.stores import STORE_OUTAGE
from matriarch.repository.generations import list_generations
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.serve.backups import Backups
from matriarch.sql.sessions import DRIVER_ERRORS

_CHECK_RETRY_SECONDS = 30.0
_RECHECK_SECONDS = 300.0  # Each check may start a temporary server.
_SCOPE = (
    "Continuous backups store all databases of the server, and anyone with the key can read them. Unlogged tables "
    "come back empty."
)


class PostgresWorker:
    def __init__(self, settings: Settings, name: str, backups: Backups) -> None:
        self._settings = settings
        self._backups = backups
        self._subject = f"Database/{name}"
        self._open_folder = cache(partial(open_store, outage=STORE_OUTAGE))
        self._recovery_failure: Failure | None = None
        policy = settings.backups
        self._archivers = [
            ServerArchiver(
                ArchiveRequest(
                    server=archive_server(settings.url),
                    store=spec,
                    keys=policy.archive_keys,
                    interval=max(policy.sync_interval, archiver.MIN_INTERVAL),
                    apply_retention=partial(self._apply_retention, spec),
                    find_folder=partial(self._find_folder, spec),
                    on_event=self._record,
                    on_warning=partial(self._record, warning=True),
                )
            )
            for spec in settings.stores
        ]

    def _apply_retention(self, root: StoreSpec, folder: ArchiveFolder, stop: StopFlag) -> str:
        others = [spec for spec in list_generations(root, self._open_folder(root)) if spec != folder.spec]
        request = retention.Request(
            store=folder.store,
            keys=folder.keys,
            rules=retention.for_base_backups(self._settings.backups.retention),
            other_generations=list(map(self._open_folder, others)),
            losses=LossWatch(root, self._open_folder),
        )
        return retention.apply_retention(request, ProgressTracker(), stop).summary

    @property
    def state(self) -> ContinuousState:
        """The recovery point is that of the store that is furthest behind, which may be the only one to survive."""
        states = [each.state for each in self._archivers]
        points = [state.recovery_point for state in states if state.recovery_point is not None]
        failure = next((state.failure for state in states if state.failure is not None), None)
        return ContinuousState(min(points, default=None), failure, self._recovery_failure)

    async def run(self) -> None:
        self._record("ContinuousBackupScope", _SCOPE)
        await together(self._check_this_machine(), *(each.run() for each in self._archivers))

    async def finish(self) -> None:
        """A store that fails must not keep the commits out of the others."""
        stop = StopFlag()
        try:
            errors = await asyncio.gather(*(each.finish(stop) for each in self._archivers), return_exceptions=True)
        finally:
            stop.set()
        for store, error in zip(self._backups.stores, errors, strict=True):
            if isinstance(error, MatriarchError):
                raise Unavailable(self._backups.labelled(store, str(error))) from error
            if error is not None:
                raise error

    def _record(self, reason: str, message: str, *, warning: bool = False) -> None:
        self._backups.invalidate()
        self._backups.operations.record(self._subject, reason, message, warning=warning)

    async def _find_folder(self, spec: StoreSpec, system: int) -> StoreSpec:
        url = self._settings.url
        if (await identify(url)).system_identifier != str(system):
            raise Refused(
                f"{URL_SETTING} leads to another server than the database's URL. Correct or remove it.",
                reason=Reason.BAD_SPEC,
            )
        return await folder_for_backup(spec, self._open_folder, url, keys=self._settings.backups.archive_keys)

    async def _check_this_machine(self) -> None:
        """Repeat the check until it passes, so that installing what is missing needs no restart."""
        while True:
            try:
                failure = await try_recovery(self._settings.url)
            except (MatriarchError, *DRIVER_ERRORS):  # The archivers report a lost server.
                await asyncio.sleep(_CHECK_RETRY_SECONDS)
                continue
            if failure is not None and failure != self._recovery_failure:
                self._record(failure.reason, failure.message, warning=True)
            self._recovery_failure = failure
            if failure is None:
                return
            await asyncio.sleep(_RECHECK_SECONDS)
