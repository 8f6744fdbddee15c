"""The interface between the HTTP layer and what it reports on: Kubernetes, or the database of `matriarch serve`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal, Protocol

from matriarch.reports.activity import Activity, Cancellation, QueryList
from matriarch.reports.forecast import Forecasts
from matriarch.reports.insights import History, Inspection, Report, Topic
from matriarch.web import models
from matriarch.web.requests import ResourceRequest
from matriarch.web.reviews import MaintenanceReview, SecurityReview

NodeAction = Literal["promote", "sync"]


@dataclass(frozen=True, slots=True)
class Selection:
    """The cluster that a request names. The backend chooses a default for each part that is None."""

    namespace: str | None = None
    cluster: str | None = None


class Backend(Protocol):
    """Answers one caller's requests. Methods raise MatriarchError, which `errors.py` turns into a response."""

    async def session(self) -> models.Session: ...

    async def fleet(self, namespace: str | None) -> models.Fleet: ...

    async def deleted_clusters(self, namespace: str | None) -> models.DeletedClusters: ...

    async def permissions(self, selection: Selection) -> models.Permissions: ...

    async def overview(self, selection: Selection) -> models.Overview:
        """Return the cluster's state, from which the health and replication responses are derived as well."""

    async def events(self, selection: Selection, limit: int) -> models.Events: ...

    async def migrations(self, selection: Selection) -> models.Migrations: ...

    async def backups(self, selection: Selection, limit: int) -> models.Backups: ...

    async def backup_health(self, selection: Selection) -> models.Health: ...

    async def recovery(self, selection: Selection) -> models.Recovery: ...

    async def backup(self, namespace: str | None, name: str) -> models.Backup: ...

    async def restore(self, namespace: str | None, name: str) -> models.Restore: ...

    async def submit(self, selection: Selection, request: ResourceRequest) -> models.Backup | models.Restore:
        """Start a backup or a restore, unless a request with the same Idempotency-Key already did."""

    async def start_drill(self, selection: Selection, request: ResourceRequest) -> models.DrillRequest:
        """Start a drill, unless a request with the same Idempotency-Key already did."""

    async def start_operation(self, selection: Selection, action: NodeAction, node_id: str) -> models.Operation: ...

    async def operation(self, selection: Selection, operation_id: str) -> models.Operation: ...

    async def history(self, selection: Selection, seconds: int) -> History: ...

    async def report(self, selection: Selection) -> Report:
        """Return the insights, with query text only if the caller may see it."""

    async def forecasts(self, selection: Selection) -> Forecasts: ...

    async def inspect(self, selection: Selection, topic: Topic) -> Inspection: ...

    async def maintenance(self, selection: Selection) -> MaintenanceReview: ...

    async def audit(self, selection: Selection) -> SecurityReview: ...

    async def queries(self, selection: Selection, period: str) -> QueryList:
        """`period` is a key of QUERY_RANGES. Query text is included as in `report`."""

    async def activity(self, selection: Selection) -> Activity:
        """Query text is included as in `report`."""

    async def cancel(self, selection: Selection, statement_id: str) -> Cancellation: ...
