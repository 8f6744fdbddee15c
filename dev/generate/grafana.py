"""Generate the Grafana dashboards in manifests/monitoring/grafana/.

Queries are abbreviated here: `{}` stands for the dashboard's label filter, and `[]` for Grafana's rate interval.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

Object = dict[str, Any]

_DATASOURCE = {"type": "prometheus", "uid": "${datasource}"}
_GRID_WIDTH = 24
_SIZES = {"stat": (4, 4), "timeseries": (8, 8), "table": (12, 8)}  # width and height


@dataclass(frozen=True, slots=True)
class Panel:
    """`queries` maps legends to PromQL. A stat turns red from the value `red_from`."""

    title: str
    description: str
    unit: str
    queries: Mapping[str, str]
    kind: str = "timeseries"
    red_from: float | None = None


def _stat(title: str, description: str, unit: str, query: str, red_from: float | None = None) -> Panel:
    return Panel(title, description, unit=unit, queries={title: query}, kind="stat", red_from=red_from)


def _table(title: str, description: str, query: str) -> Panel:
    return Panel(title, description, unit="none", queries={title: query}, kind="table")


def _per_cluster(title: str, description: str, unit: str, aggregate: str, query: str) -> Panel:
    expression = f"{aggregate} by (namespace, cluster) ({query})"
    return Panel(title, description, unit=unit, queries={"{{namespace}}/{{cluster}}": expression})


def _by(label: str, query: str, aggregate: str = "sum") -> dict[str, str]:
    return {"{{" + label + "}}": f"{aggregate} by ({label}) ({query})"}


_ALERTS = 'ALERTS{alertname=~"Matriarch.*", alertstate="firing"}'
_BACKUP_AGE = "time() - matriarch_backup_last_success_timestamp_seconds{}"
_VOLUME_USAGE = "matriarch_volume_used_bytes{} / matriarch_volume_size_bytes{}"
_COMMITS = 'rate(pg_stat_database_xact_commit{datname!="postgres"}[])'
_ROLLBACKS = 'rate(pg_stat_database_xact_rollback{datname!="postgres"}[])'
_LATENCY = "sum by (le) (rate(matriarch_query_duration_seconds_bucket{}[]))"
_HITS = "sum by (instance) (rate(pg_stat_database_blks_hit{}[]))"

FLEET: Mapping[str, Sequence[Panel]] = {
    "Overview": (
        _stat("Clusters", "Clusters of both engines.", unit="none", query="count(matriarch_cluster_new{})"),
        _stat(
            "Not ready",
            "Clusters whose Ready condition is not True.",
            unit="none",
            query='count(matriarch_cluster_condition{type="Ready", status!="True"}) or vector(0)',
            red_from=1,
        ),
        _stat(
            "Firing alerts",
            "Matriarch alerts of any severity.",
            unit="none",
            query=f"count({_ALERTS}) or vector(0)",
            red_from=1,
        ),
        _stat(
            "Oldest backup",
            "The largest age of any cluster's last backup.",
            unit="s",
            query=f"max({_BACKUP_AGE})",
            red_from=86400,
        ),
        _stat(
            "Fullest volume",
            "The highest usage of any volume.",
            unit="percentunit",
            query=f"max({_VOLUME_USAGE})",
            red_from=0.8,
        ),
        _stat(
            "Failed migrations",
            "Migrations that need manual intervention.",
            unit="none",
            query="sum(matriarch_migration_failed{}) or vector(0)",
            red_from=1,
        ),
        _table(
            "Readiness",
            "The Ready condition of each cluster.",
            'max by (namespace, cluster, status, reason) (matriarch_cluster_condition{type="Ready"})',
        ),
        _table("Alerts", "Firing alerts.", f"max by (namespace, cluster, alertname, severity) ({_ALERTS})"),
    ),
    "Load": (
        _per_cluster("Transactions", "Commits per second.", unit="ops", aggregate="sum", query=_COMMITS),
        _per_cluster(
            "Connections",
            "Client connections to all instances.",
            unit="none",
            aggregate="sum",
            query="pg_stat_activity_count{}",
        ),
        Panel(
            "Query time, 95th percentile",
            "Estimated from each statement's mean between scrapes.",
            unit="s",
            queries={
                "{{namespace}}/{{cluster}}": "histogram_quantile(0.95, sum by (namespace, cluster, le) "
                "(rate(matriarch_query_duration_seconds_bucket{}[])))"
            },
        ),
        _per_cluster(
            "Query errors",
            "Errors per second.",
            unit="ops",
            aggregate="sum",
            query="rate(matriarch_query_errors_total{}[])",
        ),
        _per_cluster(
            "Connection failures",
            "Rejected connections per second.",
            unit="ops",
            aggregate="sum",
            query="rate(matriarch_connection_failures_total{}[])",
        ),
        _per_cluster(
            "Replica lag",
            "The slowest replica, excluding delayed ones.",
            unit="s",
            aggregate="max",
            query="matriarch_cluster_replica_lag_seconds{}",
        ),
    ),
    "Storage and backups": (
        _per_cluster(
            "Volume usage",
            "The fullest volume of each cluster.",
            unit="percentunit",
            aggregate="max",
            query=_VOLUME_USAGE,
        ),
        _per_cluster(
            "Backup age", "Time since the last successful backup.", unit="s", aggregate="min", query=_BACKUP_AGE
        ),
        _per_cluster(
            "WAL archive delay",
            "How long the oldest WAL file has waited for upload.",
            unit="s",
            aggregate="max",
            query="matriarch_wal_archive_oldest_pending_seconds{}",
        ),
    ),
    "Controller": (
        Panel(
            "Active controllers", "Should be 1.", unit="none", queries={"active": "sum(matriarch_controller_active)"}
        ),
        Panel(
            "Reconciles",
            "Reconciles per second, by result.",
            unit="ops",
            queries=_by("result", "rate(matriarch_controller_reconciles_total[])"),
        ),
        Panel(
            "Work queue",
            "Resources waiting for a reconcile.",
            unit="none",
            queries={"waiting": "sum(matriarch_controller_queue_length)"},
        ),
    ),
}

CLUSTER: Mapping[str, Sequence[Panel]] = {
    "Overview": (
        _stat(
            "Ready instances",
            "Instances that are ready.",
            unit="none",
            query="max(matriarch_cluster_instances_ready{})",
        ),
        _stat(
            "Firing alerts",
            "Matriarch alerts of any severity.",
            unit="none",
            query=f"count({_ALERTS}) or vector(0)",
            red_from=1,
        ),
        _stat(
            "Backup age",
            "Time since the last successful backup.",
            unit="s",
            query=f"min({_BACKUP_AGE})",
            red_from=86400,
        ),
        _stat(
            "Failed backups",
            "Failed Backups that still exist.",
            unit="none",
            query="max(matriarch_backup_failed{})",
            red_from=1,
        ),
        _stat(
            "Fullest volume",
            "The highest usage of any volume.",
            unit="percentunit",
            query=f"max({_VOLUME_USAGE})",
            red_from=0.8,
        ),
        _stat(
            "Pending migrations",
            "Migrations that are not applied yet.",
            unit="none",
            query="sum(matriarch_migration_pending{}) or vector(0)",
            red_from=1,
        ),
        _table(
            "Conditions", "The cluster's conditions.", "max by (type, status, reason) (matriarch_cluster_condition{})"
        ),
        _table("Alerts", "Firing alerts.", f"max by (alertname, severity, instance) ({_ALERTS})"),
    ),
    "Queries": (
        Panel(
            "Transactions",
            "Per second, without the database postgres.",
            unit="ops",
            queries={"commits": f"sum({_COMMITS})", "rollbacks": f"sum({_ROLLBACKS})"},
        ),
        Panel(
            "Query time",
            "Estimated from each statement's mean between scrapes.",
            unit="s",
            queries={f"p{percent}": f"histogram_quantile(0.{percent}, {_LATENCY})" for percent in (50, 95, 99)},
        ),
        Panel(
            "Query errors",
            "Per second, by SQLSTATE class.",
            unit="ops",
            queries=_by("class", "rate(matriarch_query_errors_total{}[])"),
        ),
        Panel(
            "Busiest statements",
            "Execution time per second. `matriarch insights` shows their text.",
            unit="s",
            queries={"{{queryid}}": "topk(10, sum by (queryid) (rate(pg_stat_statements_seconds_total{}[])))"},
        ),
        Panel(
            "Rows written",
            "Per second.",
            unit="rowsps",
            queries={
                verb: f"sum(rate(pg_stat_database_tup_{verb}{{}}[]))" for verb in ("inserted", "updated", "deleted")
            },
        ),
        Panel(
            "Cache hit ratio",
            "Reads served from shared buffers.",
            unit="percentunit",
            queries={
                "{{instance}}": f"{_HITS} / ({_HITS} + sum by (instance) (rate(pg_stat_database_blks_read{{}}[])))"
            },
        ),
    ),
    "Connections and locks": (
        Panel(
            "Connections",
            "Client connections to all instances.",
            unit="none",
            queries=_by("state", "pg_stat_activity_count{}"),
        ),
        Panel(
            "Connection usage",
            "Connections relative to max_connections.",
            unit="percentunit",
            queries={
                "{{instance}}": "sum by (instance) (pg_stat_activity_count{}) "
                "/ max by (instance) (pg_settings_max_connections{})"
            },
        ),
        Panel(
            "Connection failures",
            "Rejected connections per second.",
            unit="ops",
            queries=_by("reason", "rate(matriarch_connection_failures_total{}[])"),
        ),
        Panel(
            "Oldest transaction",
            "The age of the oldest open transaction.",
            unit="s",
            queries=_by("instance", "pg_stat_activity_max_tx_duration{}", "max"),
        ),
        Panel(
            "Blocked sessions",
            "Sessions that wait for a lock.",
            unit="none",
            queries=_by("instance", "matriarch_sessions_blocked{}"),
        ),
        Panel("Deadlocks", "Per second.", unit="ops", queries=_by("instance", "rate(pg_stat_database_deadlocks{}[])")),
    ),
    "Replication and WAL": (
        Panel(
            "Primary",
            "1 for the instance that is the primary.",
            unit="none",
            queries=_by("instance", "1 - pg_replication_is_replica{}", "max"),
        ),
        Panel(
            "Replay lag",
            "The age of the last replayed transaction, while there is WAL to replay.",
            unit="s",
            queries=_by("instance", "pg_replication_lag_seconds{}", "max"),
        ),
        Panel(
            "WAL retained by slots",
            "WAL that each replication slot keeps on a volume.",
            unit="bytes",
            queries=_by("slot_name", "pg_replication_slots_pg_wal_lsn_diff{}", "max"),
        ),
        Panel("WAL written", "Per second.", unit="Bps", queries=_by("instance", "rate(pg_stat_wal_bytes_total{}[])")),
        Panel(
            "WAL archive delay",
            "How long the oldest WAL file has waited for upload.",
            unit="s",
            queries={"delay": "max(matriarch_wal_archive_oldest_pending_seconds{})"},
        ),
        Panel(
            "Checkpoints",
            "Within the last hour.",
            unit="none",
            queries={
                kind: f"sum(increase(pg_stat_checkpointer_num_{kind}_total{{}}[1h]))" for kind in ("timed", "requested")
            },
        ),
    ),
    "Storage": (
        Panel(
            "Volume usage",
            "Each instance's data volume.",
            unit="percentunit",
            queries=_by("instance", _VOLUME_USAGE, "max"),
        ),
        Panel(
            "Database size",
            "Each PostgreSQL database.",
            unit="bytes",
            queries=_by("datname", "pg_database_size_bytes{}", "max"),
        ),
        Panel(
            "Growth per day",
            "The trend of each volume in the last six hours.",
            unit="bytes",
            queries=_by("instance", "deriv(matriarch_volume_used_bytes{}[6h]) * 86400", "max"),
        ),
        Panel(
            "Largest tables",
            "Without their indexes.",
            unit="bytes",
            queries={
                "{{datname}}: {{schemaname}}.{{relname}}": (
                    "topk(10, max by (datname, schemaname, relname) (pg_stat_user_tables_table_size_bytes{}))"
                )
            },
        ),
        Panel(
            "Transaction ID age",
            "Writes stop at about 2.1 billion.",
            unit="short",
            queries=_by("datname", "pg_database_wraparound_age_datfrozenxid_seconds{}", "max"),
        ),
        Panel(
            "SQLite files",
            "Empty for a PostgreSQL cluster.",
            unit="bytes",
            queries={"database": "max(matriarch_sqlite_size_bytes{})", "WAL": "max(matriarch_sqlite_wal_size_bytes{})"},
        ),
    ),
    "Pooler": (
        Panel(
            "Pooled clients",
            "Client connections to all poolers.",
            unit="none",
            queries={state: f"sum(pgbouncer_pools_client_{state}_connections{{}})" for state in ("active", "waiting")},
        ),
        Panel(
            "Server connections",
            "Connections from the poolers to PostgreSQL.",
            unit="none",
            queries={state: f"sum(pgbouncer_pools_server_{state}_connections{{}})" for state in ("active", "idle")},
        ),
        Panel(
            "Longest wait",
            "How long the oldest client has waited for a server connection.",
            unit="s",
            queries=_by("instance", "pgbouncer_pools_client_maxwait_seconds{}", "max"),
        ),
    ),
}


def files() -> dict[str, str]:
    """Return each dashboard's JSON by its path in the project."""
    namespaces = "label_values(matriarch_cluster_new, namespace)"
    clusters = 'label_values(matriarch_cluster_new{namespace="$namespace"}, cluster)'
    any_namespace = _variable("namespace", namespaces) | {"multi": True, "includeAll": True, "allValue": ".*"}
    one_cluster = [_variable("namespace", namespaces), _variable("cluster", clusters)]
    dashboards = (
        _dashboard("Fleet", FLEET, 'namespace=~"$namespace"', [any_namespace]),
        _dashboard("Cluster", CLUSTER, 'namespace="$namespace", cluster="$cluster"', one_cluster),
    )
    return {f"manifests/monitoring/grafana/{dashboard['uid']}.json": _render(dashboard) for dashboard in dashboards}


def _variable(name: str, query: str) -> Object:
    return {"name": name, "type": "query", "datasource": _DATASOURCE, "query": query, "refresh": 2, "sort": 1}


def _dashboard(name: str, rows: Mapping[str, Sequence[Panel]], label_filter: str, variables: list[Object]) -> Object:
    return {
        "uid": f"matriarch-{name.lower()}",
        "title": f"Matriarch / {name}",
        "tags": ["matriarch"],
        "schemaVersion": 39,
        "graphTooltip": 1,
        "refresh": "1m",
        "time": {"from": "now-6h", "to": "now"},
        "links": [{"type": "dashboards", "tags": ["matriarch"], "keepTime": True}],
        "templating": {"list": [{"name": "datasource", "type": "datasource", "query": "prometheus"}, *variables]},
        "panels": [{"id": number, **panel} for number, panel in enumerate(_position_panels(rows, label_filter), 1)],
    }


def _position_panels(rows: Mapping[str, Sequence[Panel]], label_filter: str) -> Iterator[Object]:
    bottom = 0
    for title, panels in rows.items():
        yield {"type": "row", "title": title, "gridPos": {"x": 0, "y": bottom, "w": _GRID_WIDTH, "h": 1}}
        x = _GRID_WIDTH
        y = bottom
        bottom = bottom + 1
        for panel in panels:
            width, height = _SIZES[panel.kind]
            if x + width > _GRID_WIDTH:
                x = 0
                y = bottom
                bottom = bottom + height
            yield _panel(panel, label_filter) | {"gridPos": {"x": x, "y": y, "w": width, "h": height}}
            x += width


def _panel(panel: Panel, label_filter: str) -> Object:
    query_type: Object = {} if panel.kind == "timeseries" else {"instant": True}
    steps: list[Object] = [{"color": "green", "value": None}]
    if panel.red_from is not None:
        steps.append({"color": "red", "value": panel.red_from})
    extra: Object = {}
    if panel.kind == "table":
        query_type["format"] = "table"
        extra["transformations"] = [{"id": "organize", "options": {"excludeByName": {"Time": True, "Value": True}}}]
    return {
        "type": panel.kind,
        "title": panel.title,
        "description": panel.description,
        "datasource": _DATASOURCE,
        "targets": [
            {"refId": chr(ord("A") + index), "expr": _expand(query, label_filter), "legendFormat": legend, **query_type}
            for index, (legend, query) in enumerate(panel.queries.items())
        ],
        "fieldConfig": {"defaults": {"unit": panel.unit, "thresholds": {"mode": "absolute", "steps": steps}}},
        **extra,
    }


def _expand(query: str, label_filter: str) -> str:
    def add_filter(selector: re.Match[str]) -> str:
        matchers = filter(None, (label_filter, selector[1]))
        return "{" + ", ".join(matchers) + "}"

    return re.sub(r"\{(.*?)\}", add_filter, query).replace("[]", "[$__rate_interval]")


def _render(dashboard: Object) -> str:
    """Write one panel per line, which keeps the file short and its diffs readable."""
    settings = [f"  {json.dumps(key)}: {json.dumps(value)},\n" for key, value in dashboard.items() if key != "panels"]
    panels = ",\n".join(f"    {json.dumps(panel)}" for panel in dashboard["panels"])
    return f'{{\n{"".join(settings)}  "panels": [\n{panels}\n  ]\n}}\n'
