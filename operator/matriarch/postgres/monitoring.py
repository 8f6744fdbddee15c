"""The names and settings that the monitor process shares with the agent, the controller and its readers. Pure."""

from __future__ import annotations

from typing import Literal

import msgspec

from matriarch.common.records import Document

METRICS_PORT = 9187
"""Plain HTTP: metrics, and insights without query text."""
QUERIES_PORT = 9188
"""TLS: insights with query text for callers with the token, and the history for other instances."""
TOKEN_HEADER = "Matriarch-Insights-Token"  # noqa: S105 - the header's name
TOKEN_KEY = "token"  # noqa: S105 - the key's name in the Secret `<cluster>-insights`

MONITOR_ROLE = "matriarch_monitor"
"""Has `pg_monitor`. It reads statistics, but no table."""
INSIGHTS_ROLE = "matriarch_insights"
"""Has the application owner's privileges and no others, because planning a statement can run the owner's functions."""
MONITOR_SCHEMA = "matriarch_monitor"
"""The schema of `pg_stat_statements` in the database `postgres`, unless a user had already installed it elsewhere."""

CONFIG_FILE = "/run/matriarch/monitor.json"
"""A `MonitorConfig`. The agent replaces the file whenever the content changes."""


class CustomQuery(Document):
    """A user's query. Each column that is not a label becomes the metric `<name>_<column>`."""

    name: str
    query: str
    database: str
    labels: tuple[str, ...] = ()
    type: Literal["gauge", "counter"] = "gauge"


class MonitorConfig(Document):
    """What the monitor of one instance needs. The defaults are those of a database Pod."""

    cluster: str
    namespace: str
    instance: str
    database: str = "app"
    peers: dict[str, str] = msgspec.field(default_factory=dict)
    """The other instances and their addresses."""
    queries: tuple[CustomQuery, ...] = ()
    socket_directory: str = "/run/matriarch/pg"
    postgres_port: int = 5432
    volume: str = "/var/lib/matriarch"
    """The history is kept in its folder `monitor`."""
    volume_bytes: int = 0
    """The size of its PVC, or 0 if unknown."""
    tls_directory: str = "/etc/matriarch/tls"
    token_file: str = "/etc/matriarch/insights/token"  # noqa: S105 - a path
    address: str = ""
    """The address to listen on. Empty means all."""
    metrics_port: int = METRICS_PORT
    queries_port: int = QUERIES_PORT
