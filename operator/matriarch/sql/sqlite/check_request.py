"""Ask the Pod of a SQLite cluster to check its file now.

The request is an empty file beside the database, because the Pod, its monitor and the Jobs share only the volume. It
stays until a check passes, so a new Pod finds the damage again.
"""

from __future__ import annotations

import contextlib
import logging
from pathlib import Path

log = logging.getLogger(__name__)


def request_check(database: Path) -> None:
    """Never raise, because the caller is about to report the damage that it found."""
    try:
        _marker(database).touch()
    except OSError as error:
        log.warning("cannot ask the cluster's Pod to check %s: %s", database, error)


def requested_at(database: Path) -> int | None:
    """Return the time of the latest open request in nanoseconds, or None if there is none."""
    try:
        return _marker(database).stat().st_mtime_ns
    except OSError:
        return None


def close_request(database: Path, answered: int) -> None:
    """Remove the request of time `answered`. A request that was made during the check stays."""
    if requested_at(database) == answered:
        with contextlib.suppress(OSError):
            _marker(database).unlink()


def _marker(database: Path) -> Path:
    return database.with_name(f"{database.name}.check-requested")
