"""The input and the output of the Litestream sidecar of a SQLite cluster. Field names are JSON keys."""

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
class ShippingState:
    """How far shipping has come."""

    shipped_until: str | None = None  # RFC 3339; every commit before this time is in the store
    error: str | None = None  # why the latest attempt failed
