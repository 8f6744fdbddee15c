"""Turn users' own queries into metrics. A query that fails yields no samples and affects no other."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

from matriarch.common.exposition import Metrics
from matriarch.monitor.postgresql.connections import STATEMENT_TIMEOUT, session
from matriarch.postgres.monitoring import INSIGHTS_ROLE, CustomQuery, MonitorConfig

MAX_ROWS = 100
MAX_COLUMNS = 20
MAX_LABEL_LENGTH = 200
_NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9_]*")


async def run_custom_query(config: MonitorConfig, query: CustomQuery) -> Metrics:
    """Raises ValueError if the result is not usable, or one of DATABASE_ERRORS."""
    async with asyncio.timeout(STATEMENT_TIMEOUT), session(config, query.database, INSIGHTS_ROLE) as connection:
        await connection.transaction(readonly=True).start()  # never committed
        cursor = await connection.cursor(query.query)  # a prepared statement cannot hold several statements
        rows = await cursor.fetch(MAX_ROWS + 1)
    return rows_to_metrics(query, [dict(row) for row in rows])


def rows_to_metrics(query: CustomQuery, rows: Sequence[Mapping[str, Any]]) -> Metrics:
    """Raises ValueError with advice for the query's author. It quotes no values, because they are the users' data."""
    if len(rows) > MAX_ROWS:
        raise ValueError(f"it returns more than {MAX_ROWS} rows; aggregate them or add a LIMIT")
    if rows:
        _check_columns(query, list(rows[0]))
    metrics = Metrics()
    seen = set()
    for row in rows:
        labels = {name: _label_value(row[name]) for name in query.labels}
        if (key := tuple(labels.values())) in seen:
            raise ValueError("two rows have the same labels; list the columns that distinguish them under `labels`")
        seen.add(key)
        for column, value in row.items():
            if column not in labels and value is not None:
                description = f"Column {column} of the query {query.name}."
                metrics.add(f"{query.name}_{column}", description, _number(column, value), labels, kind=query.type)
    return metrics


def _check_columns(query: CustomQuery, columns: list[str]) -> None:
    if missing := [label for label in query.labels if label not in columns]:
        raise ValueError(f"it returns no column for the label {missing[0]}")
    if invalid := [name for name in (query.name, *columns) if not _NAME.fullmatch(name)]:
        raise ValueError(f"{invalid[0]!r} is not valid in a metric's name; rename the column with AS")
    if not 0 < len(set(columns) - set(query.labels)) <= MAX_COLUMNS:
        raise ValueError(f"it must return between 1 and {MAX_COLUMNS} columns that are not labels")


def _label_value(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return "" if value is None else str(value)[:MAX_LABEL_LENGTH]


def _number(column: str, value: object) -> float:
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, datetime):
        return value.replace(tzinfo=value.tzinfo or UTC).timestamp()
    if isinstance(value, int | float | Decimal):
        return float(value)
    raise ValueError(f"the column {column} is not a number; cast it or list it under `labels`")
