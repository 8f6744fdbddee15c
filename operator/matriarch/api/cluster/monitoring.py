"""The monitoring settings of a DatabaseCluster."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field

from matriarch.api.model import LIST_ATOMIC, Model, list_map

MetricName = Annotated[str, Field(min_length=1, max_length=63, pattern=r"^[a-zA-Z][a-zA-Z0-9_]*$")]


class MetricQuery(Model):
    """A query whose result is exported. Each column that is not a label becomes the metric `<name>_<column>`."""

    name: MetricName
    """The prefix of its metrics."""
    query: Annotated[str, Field(min_length=1, max_length=4096)]
    """One statement. It runs read-only, with the privileges of the application's owner."""
    database: Annotated[str, Field(min_length=1, max_length=63)] | None = None
    """Defaults to the application database."""
    labels: Annotated[list[MetricName], Field(max_length=8, json_schema_extra=LIST_ATOMIC)] | None = None
    """The columns that become labels."""
    type: Literal["gauge", "counter"] | None = None
    """Defaults to `gauge`."""


class Monitoring(Model):
    """Metrics, history and insights of each instance."""

    enabled: bool | None = None
    """Defaults to true."""
    queries: Annotated[list[MetricQuery], Field(max_length=32, json_schema_extra=list_map("name"))] | None = None
    """Your own metrics. PostgreSQL only."""
