"""What the controller and the worker exchange: the worker's configuration, and its report."""

from __future__ import annotations

from typing import Any

import msgspec

from matriarch.common.digests import short_digest
from matriarch.common.records import Document, MutableDocument
from matriarch.postgres.conninfo import SEARCH_SLOT_PREFIX

STREAMING = "Streaming"
COPYING = "Copying"
STARTING = "Starting"
DELETED = "IndexDeleted"


class Source(Document):
    """The table of one SearchIndex, and the names of its objects in PostgreSQL."""

    resource: str  # namespace/name
    database: str
    schema: str
    table: str
    columns: tuple[str, ...] = ()  # empty for all
    bypass_row_security: bool = False

    @property
    def slot(self) -> str:
        """The name of the slot, of the publication, and of the login that has REPLICATION."""
        return SEARCH_SLOT_PREFIX + short_digest(self.resource, length=12)

    @property
    def reader(self) -> str:
        """The login that reads rows. That can run the table owner's casts, so this login has no REPLICATION."""
        return f"{self.slot}_read"


class Config(Document):
    source: Source
    host: str
    url: str
    index: str
    index_definition: dict[str, Any] = msgspec.field(default_factory=dict)  # mappings and settings
    port: int = 5432


class Report(MutableDocument):
    """The worker's state. It ends up in the status, so it never has row content or credentials."""

    reason: str = STARTING
    message: str = "The worker is starting."
    stalled: bool = False
    lag_seconds: int | None = None  # None unless the index is complete and the worker has caught up once
    copied_rows: int | None = None  # None unless a copy is running
    estimated_rows: int | None = None
    rejected: int | None = None
    lossy_fields: str | None = None  # a description; empty if there are none, and None if that is not known yet
