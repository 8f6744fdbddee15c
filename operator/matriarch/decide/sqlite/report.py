"""What the Pod of a SQLite cluster reports to the controller at `GET /v1/status`."""

from __future__ import annotations

from dataclasses import dataclass, field

from matriarch.common.jsonclass import LEFT_OUT
from matriarch.decide.sqlite.litestream import ShippingState

PORT = 7443
"""The port of PostgreSQL's agents, so that existing network policies admit the controller. Here it is plain HTTP."""
STATUS_PATH = "/v1/status"
READY_PATH = "/readyz"


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    """Why the database cannot be used. The reason becomes that of the cluster's conditions."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    version: str
    size_bytes: int
    free_bytes: int
    total_bytes: int
    fault: Fault | None = None
    checked_at: str | None = None  # end of the last integrity check, RFC 3339
    replaced_files: tuple[str, ...] = ()  # paths of the files that restores have replaced and kept
    shipping: ShippingState | None = field(default=None, metadata=LEFT_OUT)  # None without the sidecar
    index_mismatch: bool = field(default=False, metadata=LEFT_OUT)  # the pages are intact, but an index is wrong
