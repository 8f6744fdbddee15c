"""The input of a SQLite cluster's shipping sidecar, and the payloads of a point-in-time restore.

Field names are JSON keys.
"""

from __future__ import annotations

from typing import Literal

from matriarch.common.records import Record
from matriarch.repository.spec import StoreSpec

SPEC_VARIABLE = "MATRIARCH_SHIPPING"
RUN_FOLDER = "/run/litestream"
"""An emptyDir with the program, its configuration and the sidecar's state."""
PROGRAM = f"{RUN_FOLDER}/litestream"
PAGES_RUN_FOLDER = "/run/shipping"
"""An emptyDir with the state of the sidecar that ships changed pages."""

ShippingMethod = Literal["litestream", "pages"]

DEFAULT_SYNC_INTERVAL_MILLISECONDS = 30_000
DEFAULT_RECOVERY_WINDOW_DAYS = 7


class ShippingSpec(Record, kw_only=True):
    """What to ship and where. It contains no secrets, only the folder in which they are mounted."""

    database: str
    store: StoreSpec  # the cluster's folder
    sync_interval_milliseconds: int = DEFAULT_SYNC_INTERVAL_MILLISECONDS
    recovery_window_days: int = DEFAULT_RECOVERY_WINDOW_DAYS
    key: str | None = None  # for pages: the file of the encryption key


class ShippedTarget(Record, kw_only=True):
    """The point in time to restore from the shipped changes. Times are RFC 3339."""

    time: str | None = None  # None: the latest state
    shipped_until: str | None = None  # the source has shipped every commit before this time, if that is known
    method: ShippingMethod = "litestream"
    verified: str | None = None  # `ShippedResult.state` of the verify step


class ShippedResult(Record, kw_only=True):
    """The database that was restored from the shipped changes."""

    time: str  # it contains every commit before this time
    size: int
    tables: int
    rows: int
    location: str
    folder: str | None = None  # the cluster's folder, if the Job had to find it in the store
    state: str | None = None  # the exact time for pages, or Litestream's transaction
