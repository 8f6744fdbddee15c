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

from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.chain import chain_of
from matriarch.decide.backup.failed_checks import Depth, FailedCheck, shows_bad_backup
from matriarch.repository import catalog, names
from matriarch.repository.catalog import Catalog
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


def read_failures(store: Store, known: Catalog) -> dict[str, FailedCheck]:
    """Return the deepest failed check by backup ID. An incremental backup inherits those of its chain."""
    keys = {entry.key for entry in store.list(catalog.CHECKS)}
    own = {m.body.id: read_failure(store, m) for m in known.manifests if catalog.check_key(m) in keys}
    parents = known.parents
    found: dict[str, FailedCheck] = {}
    for backup in parents if any(own.values()) else ():
        chain = chain_of(backup, parents)
        for failure in filter(None, map(own.get, (backup,) if isinstance(chain, str) else chain)):
            if backup not in found or not found[backup].depth.includes(failure.depth):
                found[backup] = failure
    return found


def check_before_restore(store: Store, manifest: Manifest, *, is_latest: bool) -> None:
    """Warn before a failed backup is restored. Raise Refused if it was chosen only as the newest and its data is bad.

    Damaged objects may have been repaired since, and a restore verifies them anyway. No earlier backup is chosen
    instead, because it lacks the later writes.
    """
    if not any(store.list(catalog.CHECKS)):
        return
    known = catalog.read_catalog(store)
    failures = read_failures(store, known)
    body = manifest.body
    if (failure := failures.get(body.id)) is None or (failure.depth is Depth.READ and not is_latest):
        return
    problem = f"{body.name} {failure}."
    if not is_latest:
        _warn(problem)
        return
    others = (m.body for m in known.manifests if m.body.kind == body.kind and m.body.sequence < body.sequence)
    if (earlier := next((b for b in others if b.id not in failures and not b.suspect), None)) is not None:
        problem += f" The newest backup without a known fault is {earlier.name}, which lacks the later writes."
    if failure.depth is not Depth.READ:
        message = f"{problem} Name the backup to restore, with --backup or source.store.backupId."
        raise Refused(message, reason=failure.reason)
    _warn(f"{problem} Trying the failed backup again.")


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
    if not shows_bad_backup(depth, error.reason, str(error)):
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
