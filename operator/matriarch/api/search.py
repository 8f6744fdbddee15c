"""The SearchIndex resource: an OpenSearch or Elasticsearch index that is kept in step with a table."""

from __future__ import annotations

import re
from typing import Annotated, Any, ClassVar, Literal

from pydantic import Field, WithJsonSchema

from matriarch.api.model import (
    LIST_SET,
    ClusterName,
    Column,
    Int64,
    Kind,
    Model,
    ObjectName,
    Quantity,
    Resource,
    Rule,
    SecretKey,
    Time,
    at_least,
)
from matriarch.api.role import SqlName
from matriarch.api.status import AGE, MESSAGE, READY, Status
from matriarch.common.units import quantity

RECOPY = "matriarch.dev/recopy"
"""The annotation that copies the table again. Each new value causes one copy."""
DEFAULT_WAL_CAP = "1Gi"
_MIN_WAL_CAP = "64Mi"

_URL = r"^https?://[^/@?# ]+(/[^?# ]*)?$"
_INDEX = r"^[a-z0-9][-._a-z0-9]*$"
JsonObject = Annotated[dict[str, Any], WithJsonSchema({"type": "object", "x-kubernetes-preserve-unknown-fields": True})]


class TargetCredentials(Model):
    """A Secret with `username` and `password`, or with an Elasticsearch API key in `apiKey`."""

    secret_name: ObjectName
    """The Secret's name, in the same namespace."""


class TargetCa(Model):
    """CA certificates that verify the target, replacing the public CAs."""

    secret_name: ObjectName
    """The Secret's name, in the same namespace."""
    key: SecretKey | None = None
    """Key in the Secret. Defaults to `ca.crt`."""


class SearchTarget(Model):
    """The search engine and the index."""

    url: Annotated[str, Field(max_length=512)]
    """The engine's address, such as `https://search.example.com:9200`."""
    index: Annotated[str, Field(max_length=200)]
    """The index, which is created if it is missing. An existing index must be empty at first."""
    credentials: TargetCredentials | None = None
    ca: TargetCa | None = None
    mappings: JsonObject | None = None
    """The `mappings` with which the index is created. They are not applied to an existing index. Other columns get
    mappings from their types."""
    settings: JsonObject | None = None
    """The `settings` with which the index is created. They are not applied to an existing index."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel=f"self.url.matches('{_URL}')",
            message="the url must start with https:// or http:// and have no query: put a user and password into the "
            "Secret of credentials",
            field=".url",
            broken=lambda t: not re.fullmatch(_URL, t.url),
        ),
        Rule(
            cel=f"self.index.matches('{_INDEX}')",
            message="an index name starts with a lowercase letter or digit: use only those, and - . _",
            field=".index",
            broken=lambda t: not re.fullmatch(_INDEX, t.index),
        ),
    )


class SearchIndexSpec(Model):
    """The table and its index. A change of the table, the columns, the URL or the index name starts a new copy."""

    cluster: ClusterName
    """The DatabaseCluster, in the same namespace."""
    database: SqlName | None = None
    """Defaults to the cluster's application database."""
    schema_name: Annotated[SqlName | None, Field(alias="schema")] = None
    """Defaults to `public`."""
    table: SqlName
    """A table with a primary key, spelled as in the catalog, without quotes."""
    columns: Annotated[list[SqlName], Field(min_length=1, max_length=400, json_schema_extra=LIST_SET)] | None = None
    """The fields of each document. Defaults to all present and future columns."""
    bypass_row_security: bool | None = None
    """Must be true for a table with row-level security, because the index gets every row. Defaults to false."""
    target: SearchTarget
    max_retained_wal: Quantity | None = None
    """When the slot retains more WAL than this, it is dropped, and the table is copied again. Defaults to 1Gi."""
    suspend: bool | None = None
    """Stops the worker, and drops the slot and the publication. Resuming copies the table again. Defaults to false."""
    deletion_policy: Literal["Retain", "Delete"] | None = None
    """`Retain` (default) keeps the index when this resource is deleted. `Delete` deletes it."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="self.cluster == oldSelf.cluster && "
            "(has(self.database) ? self.database : '') == (has(oldSelf.database) ? oldSelf.database : '')",
            message="cluster and database cannot change: delete this SearchIndex and create it again",
        ),
        Rule(
            cel=at_least("maxRetainedWal", _MIN_WAL_CAP),
            message=f"maxRetainedWal must be {_MIN_WAL_CAP} or more, because a healthy slot also retains WAL: "
            "include a unit, as in 1Gi",
            field=".maxRetainedWal",
            broken=lambda s: s.max_retained_wal and quantity(s.max_retained_wal) < quantity(_MIN_WAL_CAP),
        ),
    )


class CopyProgress(Model):
    """The copy that is running."""

    rows: Int64
    """Rows copied so far."""
    estimated_rows: Int64 | None = None
    """From the planner's statistics; unset if the table was never analysed."""


class SearchIndexStatus(Status):
    """Observed state of the index."""

    slot: str | None = None
    """The name of the replication slot and of the publication."""
    progress: CopyProgress | None = None
    lag_seconds: Int64 | None = None
    """How long the index may have lacked a committed change. It grows during a copy or an outage, and is unset
    while the worker is stopped."""
    behind_since: Time | None = None
    """When the lag began; unset while there is none."""
    lag_bytes: Int64 | None = None
    """The cluster's WAL that the worker has not confirmed, rounded down to whole MiB."""
    retained_wal_bytes: Int64 | None = None
    """The WAL that the slot retains, rounded down to whole MiB."""
    rejected_documents: Int64 | None = None
    """Rows that are missing or outdated because their documents were rejected. The count stops at 1000."""


class SearchIndex(Resource):
    """An OpenSearch or Elasticsearch index that is kept in step with a table."""

    about: ClassVar[Kind] = Kind(
        kind="SearchIndex",
        plural="searchindexes",
        short="dbsearch",
        longest_name=56,
        columns=(
            Column("Cluster", ".spec.cluster"),
            Column("Table", ".spec.table"),
            Column("Index", ".spec.target.index", priority=1),
            READY,
            Column("Status", ".status.conditions[?(@.type=='Ready')].reason"),
            Column("Lag", ".status.lagSeconds", "integer"),
            Column("Rejected", ".status.rejectedDocuments", "integer", priority=1),
            AGE,
            MESSAGE,
        ),
    )

    spec: SearchIndexSpec
    status: SearchIndexStatus = Field(default_factory=SearchIndexStatus)
