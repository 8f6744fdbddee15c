"""The table of routes. The router, the OpenAPI document and the list in a 404 response are all built from it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, get_args

from matriarch.reports import activity, forecast, insights
from matriarch.web import models, reviews
from matriarch.web.requests import ACTIONS, CANCEL, DRILL, NODE, WHERE, Field

BACKUPS = "/api/database/backup"
RESTORES = "/api/database/restore"
RECOVERY = "/api/database/recovery"
DRILLS = "/api/database/drill"
MIGRATIONS = "/api/database/migrations/status"
REPLICATION = "/api/database/replication"
ACTIVITY = "/api/database/activity"
OPEN_ON_LOOPBACK = frozenset(
    {
        "/api/database/health",
        BACKUPS,
        f"{BACKUPS}/{{name}}",
        f"{RESTORES}/{{name}}",
        MIGRATIONS,
        f"{REPLICATION}/status",
        f"{REPLICATION}/health",
        f"{REPLICATION}/promote",
        f"{REPLICATION}/sync",
        f"{REPLICATION}/operations/{{id}}",
    }
)
"""The paths that `matriarch serve` answers without a key, for applications' scripts and monitors. Any local user can
call them, so they must not return query text, row values or findings of the audit."""
MAX_LIMIT = 500
MAX_HISTORY_SECONDS = 90 * 86_400

_LIMIT = Field("The maximum number of entries.", int, default=100, maximum=MAX_LIMIT)
_NAME = {"name": Field("The name of the resource.")}
_NAMESPACE = {"namespace": WHERE["namespace"]}
_ACCEPTED = "Accepted. The Location header gives the path to poll."


@dataclass(frozen=True, slots=True)
class Route:
    """One operation. `handler` names a function in `handlers`, and is also the OpenAPI operation ID."""

    method: Literal["GET", "POST"]
    path: str
    handler: str
    summary: str
    responses: Mapping[int, tuple[str, *tuple[type, ...]]]
    """The description and the models of each status, apart from the errors that all routes share."""
    query: Mapping[str, Field] = field(default_factory=lambda: WHERE)
    path_parameters: Mapping[str, Field] = field(default_factory=dict)
    bodies: Mapping[str, Mapping[str, Field]] = field(default_factory=dict)
    """The fields of the body for each value of its `action`. The key is empty if the body has no action."""


ROUTES = (
    Route(
        "POST", BACKUPS, "start_backup_or_restore", "Start a backup or a restore",
        {202: (_ACCEPTED, models.Backup, models.Restore)},
        bodies=ACTIONS,
    ),
    Route(
        "GET", BACKUPS, "get_backups", "List the backups, or report backup health",
        {
            200: ("The backups, newest first, or a healthy report.", models.Backups, models.Health),
            503: ("Backups are unhealthy. The message gives the reason.", models.Health),
        },
        query={"action": Field("What to return.", words=("list", "health"), default="list"), **WHERE, "limit": _LIMIT},
    ),
    Route(
        "GET", f"{BACKUPS}/{{name}}", "get_backup", "Get a backup",
        {200: ("The current state.", models.Backup)},
        query=_NAMESPACE, path_parameters=_NAME,
    ),
    Route(
        "GET", f"{RESTORES}/{{name}}", "get_restore", "Get a restore",
        {200: ("The current state.", models.Restore)},
        query=_NAMESPACE, path_parameters=_NAME,
    ),
    Route(
        "GET", RECOVERY, "get_recovery", "Get the restorable range, schedules, drills and restores",
        {200: ("The current state.", models.Recovery)},
    ),
    Route(
        "POST", DRILLS, "start_drill", "Test the newest backup by restoring it into a temporary instance",
        {202: (_ACCEPTED, models.DrillRequest)},
        bodies={"": DRILL},
    ),
    Route(
        "GET", MIGRATIONS, "get_migrations", "Get the migration status",
        {200: ("The current state.", models.Migrations)},
    ),
    Route(
        "GET", "/api/database/health", "get_health", "Check whether the database serves clients",
        {
            200: ("The database is healthy or degraded.", models.DatabaseHealth),
            503: ("The database is unavailable.", models.DatabaseHealth),
        },
    ),
    Route(
        "GET", f"{REPLICATION}/status", "get_replication", "Get the instances with their roles and lag",
        {200: ("The current state.", models.Replication)},
    ),
    Route(
        "GET", f"{REPLICATION}/health", "get_replication_health", "Check replication",
        {
            200: ("Replication is healthy.", models.ReplicationHealth),
            503: ("Replication has a problem.", models.ReplicationHealth),
        },
    ),
    Route(
        "POST", f"{REPLICATION}/promote", "start_promote", "Switch over to a replica",
        {202: (_ACCEPTED, models.Operation)},
        bodies={"": NODE},
    ),
    Route(
        "POST", f"{REPLICATION}/sync", "start_sync", "Reconnect a replica and let it catch up, or else re-clone it",
        {202: (_ACCEPTED, models.Operation)},
        bodies={"": NODE},
    ),
    Route(
        "GET", f"{REPLICATION}/operations/{{id}}", "get_operation", "Get a switchover or a synchronization",
        {200: ("The current state.", models.Operation)},
        path_parameters={"id": Field("The operation's ID.")},
    ),
    Route(
        "GET", "/api/database/overview", "get_overview", "Get a cluster's conditions, topology and storage",
        {200: ("The current state.", models.Overview)},
    ),
    Route(
        "GET", "/api/database/metrics", "get_metrics", "Get the history of key metrics",
        {200: ("One point per instance and step, oldest first. Times are Unix times.", insights.History)},
        query={**WHERE, "seconds": Field("The period's length.", int, default=3600, maximum=MAX_HISTORY_SECONDS)},
    ),
    Route(
        "GET", "/api/database/insights", "get_insights", "Get the findings and the most expensive queries",
        {200: ("The report. `query` and `plan` are null without the permission for query text.", insights.Report)},
    ),
    Route(
        "GET", "/api/database/queries", "get_queries", "Get the most expensive queries of a period",
        {200: ("The list. `query` and `summary` are null without the permission for query text.", activity.QueryList)},
        query={**WHERE, "range": Field("The period.", words=tuple(activity.QUERY_RANGES), default="1h")},
    ),
    Route(
        "GET", ACTIVITY, "get_activity", "List the running statements of all instances",
        {200: ("The list. `query` and `summary` are null without the permission for query text.", activity.Activity)},
    ),
    Route(
        "POST", f"{ACTIVITY}/cancel", "cancel_statement", "Cancel a running statement",
        {200: ("The statement got the signal. One that has ended or is protected gives 409.", activity.Cancellation)},
        bodies={"": CANCEL},
    ),
    Route(
        "GET", "/api/database/forecast", "get_forecast", "Get the forecasts and anomalies",
        {200: ("The forecasts, up to five minutes old. A note replaces one that lacks history.", forecast.Forecasts)},
    ),
    Route(
        "GET", "/api/database/inspect/{topic}", "get_inspection", "Get a table about one topic",
        {200: ("The table.", insights.Inspection)},
        path_parameters={"topic": Field("What to inspect.", words=get_args(insights.Topic))},
    ),
    Route(
        "GET", "/api/database/maintenance", "get_maintenance", "Get the latest result of each maintenance task",
        {200: ("The reports, and what the caller may not read.", reviews.MaintenanceReview)},
    ),
    Route(
        "GET", "/api/database/audit", "get_audit", "Get the security audit",
        {200: ("The findings, and what could not be checked.", reviews.SecurityReview)},
    ),
    Route(
        "GET", "/api/database/events", "get_events", "List the events of a cluster and its Pods, backups and restores",
        {200: ("The events.", models.Events)},
        query={**WHERE, "limit": _LIMIT},
    ),
    Route(
        "GET", "/api/database/permissions", "get_permissions", "Report what the caller may do with a cluster",
        {200: ("The permissions.", models.Permissions)},
    ),
    Route(
        "GET", "/api/clusters", "get_fleet", "List the clusters that the caller may see",
        {200: ("The clusters, by namespace and name.", models.Fleet)},
        query={"namespace": Field("List only this namespace. By default, all that the caller may see and find.")},
    ),
    Route(
        "GET", "/api/clusters/deleted", "get_deleted_clusters", "List the deleted clusters that still have Backups",
        {200: ("The clusters, by namespace and name.", models.DeletedClusters)},
        query={"namespace": Field("List only this namespace. By default, all that the caller may see and find.")},
    ),
    Route(
        "GET", "/api/session", "get_session", "Identify the caller and the server",
        {200: ("The token is valid, or none is needed.", models.Session)},
        query={},
    ),
)  # fmt: skip
