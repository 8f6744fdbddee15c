"""The input of the Litestream sidecar, and the payloads of a point-in-time restore. Field names are JSON keys."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.repository.spec import StoreSpec

SPEC_VARIABLE = "MATRIARCH_SHIPPING"
RUN_FOLDER = "/run/litestream"
"""An emptyDir with the program, its configuration and the sidecar's state."""
PROGRAM = f"{RUN_FOLDER}/litestream"

DEFAULT_SYNC_INTERVAL_MILLISECONDS = 30_000
DEFAULT_RECOVERY_WINDOW_DAYS = 7


@dataclass(frozen=True, slots=True, kw_only=True)
class ShippingSpec:
    """What to ship and where. It contains no secrets, only the folder in which they are mounted."""

    database: str
    store: StoreSpec  # the cluster's folder
    sync_interval_milliseconds: int = DEFAULT_SYNC_INTERVAL_MILLISECONDS
    recovery_window_days: int = DEFAULT_RECOVERY_WINDOW_DAYS


@dataclass(frozen=True, slots=True, kw_only=True)
class ShippedTarget:
    """The point in time to restore from the shipped changes. Times are RFC 3339."""

    time: str | None = None  # None: the latest state
    shipped_until: str | None = None  # the source has shipped every commit before this time, if that is known


@dataclass(frozen=True, slots=True, kw_only=True)
class ShippedResult:
    """The database that was restored from the shipped changes."""

    time: str  # it contains every commit before this time
    size: int
    tables: int
    rows: int
    location: str
    folder: str | None = None  # the cluster's folder, if the Job had to find it in the store
