"""What the Pod of a SQLite cluster reports to the controller at `GET /v1/status`."""

from __future__ import annotations

from matriarch.common.records import Record
from matriarch.decide.sqlite.shipping import ShippingState

PORT = 7443
"""The port of PostgreSQL's agents, so that existing network policies admit the controller. Here it is plain HTTP."""
STATUS_PATH = "/v1/status"
READY_PATH = "/readyz"


class Fault(Record, kw_only=True):
    """Why the database cannot be used. The reason becomes that of the cluster's conditions."""

    reason: str
    message: str


class Report(Record, kw_only=True):
    version: str
    size_bytes: int
    free_bytes: int
    total_bytes: int
    fault: Fault | None = None
    checked_at: str | None = None  # end of the last integrity check, RFC 3339
    replaced_files: tuple[str, ...] = ()  # paths of the files that restores have replaced and kept
    shipping: ShippingState | None = None  # None without the sidecar
    index_mismatch: bool = False  # the pages are intact, but an index is wrong
