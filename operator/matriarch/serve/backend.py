"""The backend of `matriarch serve`. It presents its one database as a cluster in the namespace `local`."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from functools import partial
from typing import TypeVar, get_args

from matriarch import __version__
from matriarch.common.cache import Cached
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.text_limits import MAX_ECHOED_INPUT
from matriarch.insights.source import Source
from matriarch.local.configuration import Settings
from matriarch.reports.activity import QUERY_RANGES, Activity, Cancellation, QueryList, sqlite_has_no_activity
from matriarch.reports.forecast import Forecasts
from matriarch.reports.health import Assessment
from matriarch.reports.insights import History, Inspection, Report, Topic
from matriarch.serve import migrations, responses, reviews
from matriarch.serve.backups import SCHEDULE, Backups
from matriarch.serve.continuous import ContinuousBackup
from matriarch.serve.database import Database
from matriarch.serve.health import HealthReader
from matriarch.serve.operations import Operation
from matriarch.serve.overview import backup_health, overview
from matriarch.serve.recovery import RecoveryReader
from matriarch.serve.responses import NAMESPACE
from matriarch.web import models
from matriarch.web.backend import NodeAction, Selection
from matriarch.web.requests import ResourceRequest
from matriarch.web.reviews import MaintenanceReview, SecurityReview
from matriarch.web.routes import RECOVERY

T = TypeVar("T")
STATE_MAX_AGE = 1.0  # seconds
ANALYSIS_MAX_AGE = 5.0  # seconds
FORECAST_MAX_AGE = 300.0  # seconds
CHECK_PAUSES = 100  # An integrity check is followed by a pause of this many times its duration.
READ_TIMEOUT = 60.0  # seconds; a shared read may outlast the request that started it
_MAX_NAME_LENGTH = 40


def _cluster_name(database_name: str) -> str:
    """Convert a database's name to one that is valid for a cluster."""
    slug = re.sub(r"[^a-z0-9]+", "-", database_name.lower())
    return slug[:_MAX_NAME_LENGTH].strip("-") or "database"


class LocalBackend:
    def __init__(self, settings: Settings, database: Database, source: Source) -> None:
        self.name = _cluster_name(database.name)
        self.address = database.address
        self.repository = Backups(settings, database)
        self.continuous = ContinuousBackup(settings, database, self.repository)
        self._settings = settings
        self._database = database
        self._source = source
        self._operations = self.repository.operations
        self._recovery = RecoveryReader(self.name, settings, database, self.repository)
        self._starting_restore = asyncio.Lock()
        self._migrations = self._cached_read(partial(migrations.read_state, settings), STATE_MAX_AGE)
        self.health = HealthReader(
            settings,
            database,
            self.repository,
            self.continuous,
            probe=self._cached_read(database.probe, STATE_MAX_AGE),
            check=Cached(lambda: self.read_database(database.check_data), STATE_MAX_AGE, idle_factor=CHECK_PAUSES),
            migrations=self._migrations,
        )
        self.repository.assess = self.assess
        self._report = self._cached_read(source.report, ANALYSIS_MAX_AGE)
        self._forecasts = Cached(source.forecast, FORECAST_MAX_AGE, idle_factor=0)
        self._activity = self._cached_read(source.activity, STATE_MAX_AGE)
        self._audit = self._cached_read(partial(reviews.security, settings.url, self.name), reviews.AUDIT_MAX_AGE)
        self._queries = {
            name: self._cached_read(partial(source.queries, seconds), ANALYSIS_MAX_AGE)
            for name, seconds in QUERY_RANGES.items()
        }
        self._inspections = {
            topic: self._cached_read(partial(source.inspect, topic), ANALYSIS_MAX_AGE) for topic in get_args(Topic)
        }

    async def session(self) -> models.Session:
        return {"mode": "local", "user": None, "namespace": NAMESPACE, "version": __version__}

    async def fleet(self, namespace: str | None) -> models.Fleet:
        clusters = [(await self.overview(Selection()))["summary"]] if namespace in (None, NAMESPACE) else []
        return {"allNamespaces": namespace is None, "clusters": clusters}

    async def deleted_clusters(self, namespace: str | None) -> models.DeletedClusters:
        return {"clusters": []}

    async def permissions(self, selection: Selection) -> models.Permissions:
        self._require_own_cluster(selection)
        has_backups = bool(self._settings.stores) and not self._settings.backups.lacks_key
        return {
            "view": True,
            "queryText": True,
            "events": True,
            "backup": has_backups,
            "restore": self._settings.allow_restore,
            "drill": has_backups,
            "promote": False,
            "sync": False,
            "cancel": self._settings.allow_cancel and self._database.engine != "sqlite",
        }

    async def overview(self, selection: Selection) -> models.Overview:
        self._require_own_cluster(selection)
        return overview(self.name, self._database, await self.health.read(may_be_stale=True))

    async def assess(self) -> Assessment:
        return (await self.health.read(may_be_stale=False)).assessment

    async def events(self, selection: Selection, limit: int) -> models.Events:
        self._require_own_cluster(selection)
        return {"events": list(self._operations.events)[:limit]}

    async def migrations(self, selection: Selection) -> models.Migrations:
        self._require_own_cluster(selection)
        entries = await self._migrations.get()
        state = await self.health.read(may_be_stale=True)
        return {
            "assessment": state.assessment,
            "upToDate": bool(entries) and entries[0]["upToDate"],
            "cluster": self.name,
            "namespace": NAMESPACE,
            "migrations": [migrations.with_backups(entry, state.stores) for entry in entries],
        }

    async def backups(self, selection: Selection, limit: int) -> models.Backups:
        self._require_own_cluster(selection)
        inspected = await self.repository.stored()
        restores = self._operations.of_kind("Restore")
        verified = {
            restore.manifest.body.id for restore in restores if restore.manifest and restore.state == "Complete"
        }
        stored: list[models.Backup] = [
            {**responses.stored_backup(self.name, backup, verified=backup.id in verified), "store": store.address}
            for store, backup in inspected
        ]
        unstored = [
            responses.backup(self.name, operation)
            for operation in self._operations.of_kind("Backup")
            if not operation.manifest
        ]
        listed = sorted([*unstored, *stored], key=lambda entry: entry["created"] or "", reverse=True)
        return {"total": len(listed), "backups": listed[:limit]}

    async def backup_health(self, selection: Selection) -> models.Health:
        self._require_own_cluster(selection)
        state = await self.health.read(may_be_stale=False)
        return backup_health(self.name, state, self._settings.backups, datetime.now(UTC))

    async def recovery(self, selection: Selection) -> models.Recovery:
        self._require_own_cluster(selection)
        return await self._recovery.read()

    async def backup(self, namespace: str | None, name: str) -> models.Backup:
        self._require_own_cluster(Selection(namespace))
        if (operation := self._operations.find("Backup", name)) is not None:
            stores = self.repository.stores if operation.completed else []
            backups = [backup for store in stores for backup in (await store.recent_contents()).backups]
            problems = (b.problem for b in backups if b.defects and responses.backup_name(b.manifest) == name)
            return {**responses.backup(self.name, operation), "defect": next(problems, None)}
        for _, stored in await self.repository.stored():
            if responses.backup_name(stored.manifest) == name:
                return responses.stored_backup(self.name, stored)
        raise Refused(f"There is no backup {name[:MAX_ECHOED_INPUT]}.", reason="NotFound")

    async def restore(self, namespace: str | None, name: str) -> models.Restore:
        self._require_own_cluster(Selection(namespace))
        if (operation := self._operations.find("Restore", name)) is None:
            raise Refused(
                f"There was no restore {name[:MAX_ECHOED_INPUT]} since the server started.", reason="NotFound"
            )
        return responses.restore(self.name, operation)

    async def submit(self, selection: Selection, request: ResourceRequest) -> models.Backup | models.Restore:
        self._require_own_cluster(selection)
        operation = self._new_operation(request)
        if request.action == "create":
            operation.is_anonymous = request.is_anonymous
            if request.is_anonymous and self._earlier_operation(request) is None:
                await self.repository.require_space_for_anonymous_backup()
            started = self._earlier_operation(request) or self.repository.start_backup(operation, request.given)
            return responses.backup(self.name, started)
        if not self._settings.allow_restore:
            raise Refused("Restores are off: restart `matriarch serve` with --allow-restore.", reason="RestoreDisabled")
        async with self._starting_restore:  # A repeated request must find the operation of the first.
            started = self._earlier_operation(request) or await self.repository.start_restore(operation, request.given)
        return responses.restore(self.name, started)

    async def start_drill(self, selection: Selection, request: ResourceRequest) -> models.DrillRequest:
        self._require_own_cluster(selection)
        if request.given.get("schedule", SCHEDULE) != SCHEDULE:
            raise Refused(f"This server has only the schedule {SCHEDULE}.", reason="BadRequest")
        if self._earlier_operation(request) is None:
            self.repository.start_drill(self._new_operation(request))
        return {"schedule": SCHEDULE, "watch": RECOVERY}

    async def start_operation(self, selection: Selection, action: NodeAction, node_id: str) -> models.Operation:
        self._require_own_cluster(selection)
        if self._database.engine == "sqlite":
            raise Refused(f"{self.name} has engine sqlite, which has no replicas.", reason="UnsupportedByEngine")
        raise Refused(f"{action} needs a cluster that the operator manages in Kubernetes.", reason="Unsupported")

    async def operation(self, selection: Selection, operation_id: str) -> models.Operation:
        raise Refused("`matriarch serve` runs no switchovers or synchronizations.", reason="NotFound")

    async def history(self, selection: Selection, seconds: int) -> History:
        self._require_own_cluster(selection)
        return await self._source.history(seconds)

    async def report(self, selection: Selection) -> Report:
        self._require_own_cluster(selection)
        return (await self._report.get()).with_findings((await self._forecasts.get()).findings)

    async def forecasts(self, selection: Selection) -> Forecasts:
        self._require_own_cluster(selection)
        return await self._forecasts.get()

    async def inspect(self, selection: Selection, topic: Topic) -> Inspection:
        self._require_own_cluster(selection)
        return await self._inspections[topic].get()

    async def maintenance(self, selection: Selection) -> MaintenanceReview:
        self._require_own_cluster(selection)
        return await reviews.maintenance(self._settings.url)

    async def audit(self, selection: Selection) -> SecurityReview:
        self._require_own_cluster(selection)
        return await self._audit.get()

    async def queries(self, selection: Selection, period: str) -> QueryList:
        self._require_own_cluster(selection)
        return await self._queries[period].get()

    async def activity(self, selection: Selection) -> Activity:
        self._require_own_cluster(selection)
        if self._database.engine == "sqlite":
            raise sqlite_has_no_activity()
        return await self._activity.get()

    async def cancel(self, selection: Selection, statement_id: str) -> Cancellation:
        self._require_own_cluster(selection)
        if not self._settings.allow_cancel:
            raise Refused("Cancelling is off: restart `matriarch serve` with --allow-cancel.", reason="CancelDisabled")
        try:
            return await self._source.cancel(statement_id)
        finally:
            self._activity.invalidate()

    async def read_database(self, read: Callable[[], Awaitable[T]]) -> T:
        """Run `read` unless a restore needs the database. Its errors become Unavailable: no request is at fault."""
        async with self._database.reading():
            try:
                async with asyncio.timeout(READ_TIMEOUT):
                    return await read()
            except TimeoutError:
                raise Unavailable(f"{self._database.address} did not respond within {READ_TIMEOUT:g} s.") from None
            except MatriarchError as error:
                raise Unavailable(str(error), reason=getattr(error, "reason", "Unavailable")) from error

    def _cached_read(self, read: Callable[[], Awaitable[T]], max_age: float) -> Cached[T]:
        return Cached(lambda: self.read_database(read), max_age, idle_factor=0)

    def _require_own_cluster(self, selection: Selection) -> None:
        if selection.namespace not in (None, NAMESPACE) or selection.cluster not in (None, self.name):
            raise Refused(f"This server has only the cluster {self.name} in namespace {NAMESPACE}.", reason="NotFound")

    def _new_operation(self, request: ResourceRequest) -> Operation:
        name = request.kept_name or request.new_name(self.name, datetime.now(UTC))
        return Operation(request.kind, name, request.digest)

    def _earlier_operation(self, request: ResourceRequest) -> Operation | None:
        """Return the operation of an earlier request with the same Idempotency-Key."""
        operation = self._operations.find(request.kind, request.kept_name)
        if operation is not None and operation.digest != request.digest:
            raise Refused("This Idempotency-Key was used by a different request: use a new key.", reason="KeyReused")
        return operation
