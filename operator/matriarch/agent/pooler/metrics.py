"""Export PgBouncer's statistics under the names of pgbouncer_exporter.

Scrapes have a console connection of their own, so they never delay a command that follows the primary.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path

from aiohttp import web

from matriarch.agent.pooler.console import Console, Row
from matriarch.common.errors import MatriarchError
from matriarch.common.exposition import CONTENT_TYPE, Metrics
from matriarch.postgres.monitoring import METRICS_PORT

MAX_ROWS = 100
"""Clients choose the names of databases and users, so only this many rows of each table are exported."""

# Each maps PgBouncer's column to the end of a metric's name.
_POOLS = {
    "cl_active": "client_active_connections",
    "cl_waiting": "client_waiting_connections",
    "cl_active_cancel_req": "client_active_cancel_connections",
    "cl_waiting_cancel_req": "client_waiting_cancel_connections",
    "sv_active": "server_active_connections",
    "sv_idle": "server_idle_connections",
    "sv_used": "server_used_connections",
    "sv_tested": "server_testing_connections",
    "sv_login": "server_login_connections",
    "maxwait": "client_maxwait_seconds",
}
_DATABASES = {name: name for name in ("pool_size", "max_connections", "current_connections", "paused", "disabled")}
_STATS = {
    "query_count": "queries_pooled_total",
    "query_time": "queries_duration_seconds_total",
    "xact_count": "sql_transactions_pooled_total",
    "xact_time": "server_in_transaction_seconds_total",
    "wait_time": "client_wait_seconds_total",
    "bytes_received": "received_bytes_total",
    "bytes_sent": "sent_bytes_total",
}
_LISTS = (
    "databases",
    "users",
    "pools",
    "free_clients",
    "used_clients",
    "login_clients",
    "free_servers",
    "used_servers",
)
_CONFIG = {"max_client_conn": "max_client_connections", "max_user_connections": "max_user_connections"}


async def collect(console: Console) -> Metrics:
    """Return the metrics, or only `pgbouncer_up 0` if PgBouncer does not respond."""
    metrics = Metrics()
    try:
        pools, databases, stats, lists, config, version = [
            await console.query(f"SHOW {table}", timeout=2.0)
            for table in ("POOLS", "DATABASES", "STATS_TOTALS", "LISTS", "CONFIG", "VERSION")
        ]
    except MatriarchError:
        metrics.add("pgbouncer_up", "Whether PgBouncer responds.", 0)
        return metrics
    metrics.add("pgbouncer_up", "Whether PgBouncer responds.", 1)
    metrics.add("pgbouncer_version_info", "PgBouncer's version.", 1, version[0])
    _add_rows(metrics, "pools", pools, _POOLS, ("database", "user"))
    _add_rows(metrics, "databases", databases, _DATABASES, ("name", "database", "host", "port"))
    for prefix in ("stats_totals", "stats"):  # Dashboards for older releases of the exporter use the second name.
        _add_rows(metrics, prefix, stats, _STATS, ("database",))
    _add_rows(metrics, "config", [{row["key"]: row["value"] for row in config}], _CONFIG, ())
    for row in lists:
        if row["list"] in _LISTS:
            metrics.add(f"pgbouncer_{row['list']}", f"PgBouncer's count of {row['list']}.", int(row["items"]))
    return metrics


def _add_rows(
    metrics: Metrics, prefix: str, rows: list[Row], columns: Mapping[str, str], labels: tuple[str, ...]
) -> None:
    def activity(row: Row) -> int:
        return sum(int(row.get(column, 0)) for column in columns)

    for row in sorted(rows, key=activity, reverse=True)[:MAX_ROWS]:
        for column in columns.keys() & row.keys():
            value = int(row[column]) / 1e6 if column.endswith("_time") else int(row[column])
            if column == "maxwait":
                value += int(row["maxwait_us"]) / 1e6
            name = f"pgbouncer_{prefix}_{columns[column]}"
            metrics.add(name, f"PgBouncer's {column}.", value, {label: row[label] for label in labels})


async def serve_metrics(socket: Path, address: str | None = None, port: int = METRICS_PORT) -> None:
    """Serve /metrics until cancelled."""
    console = Console(socket)

    async def handle(_: web.Request) -> web.Response:
        return web.Response(body=(await collect(console)).render().encode(), headers={"Content-Type": CONTENT_TYPE})

    app = web.Application()
    app.router.add_get("/metrics", handle)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=1.0)
    await runner.setup()
    try:
        await web.TCPSite(runner, address, port, reuse_address=True).start()
        await asyncio.Future()
    finally:
        console.close()
        await runner.cleanup()
