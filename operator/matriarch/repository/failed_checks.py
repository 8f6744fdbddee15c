"""Record in the store that a backup failed a check, so that the result outlives the command or Job that found it.

The record is `checks/<id>.json`, which older releases ignore. It is cleared by overwriting it, because the credentials
of restores may not delete. It is neither encrypted nor authenticated. It therefore holds no error message, which could
quote data, and it never makes retention delete a backup or a restore lose writes.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from datetime import UTC, datetime

from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth, FailedCheck, shows_bad_backup
from matriarch.repository import catalog, names
from matriarch.repository.crypto.format import canonical
from matriarch.repository.manifest import Manifest
from matriarch.repository.stores.base import Store

log = logging.getLogger(__name__)

_UNREADABLE = FailedCheck(Depth.READ, "its record is damaged", "an unknown time")


def read_failure(store: Store, manifest: Manifest) -> FailedCheck | None:
    """Return the backup's own failed check. A damaged record counts as one."""
    try:
        if (raw := store.get(catalog.check_key(manifest))) is None:
            return None
        record = json.loads(raw)
        if record["passed"] is True or record["manifest_sha256"] != manifest.sha256:
            return None
        time = names.parse_timestamp(record["time"]).astimezone(UTC)
        return FailedCheck(Depth(record["depth"]), Reason(record["reason"]), f"{time:%Y-%m-%dT%H:%M:%SZ}")
    except (Corrupt, ValueError, KeyError, TypeError, OverflowError, RecursionError):
        return _UNREADABLE


@contextmanager
def recording(store: Store, manifest: Manifest, depth: Depth, *, is_complete: bool = True) -> Iterator[None]:
    """Record the outcome of the check in the block. A check that is not complete can only fail."""
    try:
        yield
    except Corrupt as error:
        record_failure(store, manifest, depth, error)
        raise
    if is_complete:
        record_success(store, manifest, depth)


@asynccontextmanager
async def recording_failure(store: Store, manifest: Manifest, depth: Depth) -> AsyncIterator[None]:
    """Record a failure of the check in the block, without blocking the event loop."""
    try:
        yield
    except Corrupt as error:
        await asyncio.to_thread(record_failure, store, manifest, depth, error)
        raise


def record_failure(store: Store, manifest: Manifest, depth: Depth, error: Corrupt) -> None:
    """Record the error if it is the backup's fault. A store that cannot be written causes only a warning."""
    if not shows_bad_backup(depth, error.reason, error.blame):
        return
    try:
        if store.size(manifest.key) is None:  # retention deleted the backup while it was being read
            return
        if (earlier := read_failure(store, manifest)) is None or depth.includes(earlier.depth):
            _write(store, manifest, depth, error.reason)
    except MatriarchError as problem:
        _warn(f"The store cannot record that {manifest.body.name} is bad, so it still counts as good: {problem}")


def record_success(store: Store, manifest: Manifest, depth: Depth) -> None:
    """Clear a failure that this check refutes. Otherwise, nothing is written."""
    try:
        if (earlier := read_failure(store, manifest)) is not None and depth.includes(earlier.depth):
            _write(store, manifest, depth, None)
    except MatriarchError as problem:
        _warn(f"The store cannot record that {manifest.body.name} passed this check: {problem}")


def _write(store: Store, manifest: Manifest, depth: Depth, reason: str | None) -> None:
    record = {
        "format": 1,
        "manifest_sha256": manifest.sha256,
        "passed": reason is None,
        "depth": str(depth),
        "reason": reason and str(reason),
        "time": names.timestamp(datetime.now(UTC)),
    }
    store.put(catalog.check_key(manifest), canonical(record))


def _warn(message: str) -> None:
    log.warning("warning: %s", message)  # The command configures no logging, so it prints only this text.
