"""Record on a Backup that a drill, a rehearsal or a Restore could not restore it, or that its store shows a defect.

The record is an annotation, so that it outlives the resource that found the fault, and a user can remove it. Callers
write it before their own status: a controller that stops in between reads the same Job result again.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Sequence

from matriarch.api.backup.spec import Backup
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.backup.store import StoreLocation, can_decrypt, read_key
from matriarch.controller.env import Env
from matriarch.decide.backup import unreadable
from matriarch.decide.backup.outcome import UNRESTORABLE
from matriarch.decide.backup.record import (
    BackupRecord,
    backup_chain,
    parse_backups,
)
from matriarch.jobs.result import MAX_DEFECTS, Result
from matriarch.kube.client import Object
from matriarch.kube.errors import NotFound
from matriarch.resources.store_secrets import KEY

_FROM_STORE = "The store check found a defect"  # Backups store it, so the text must not change.


def has_lost_objects(backup: BackupRecord) -> bool:
    """Return whether the store check misses some of its objects. That check also notices when they are back."""
    return (backup.failure_mark or "").startswith((f"{_FROM_STORE} (Missing)", f"{_FROM_STORE} (Incomplete)"))


def is_damaged_in_store(backup: BackupRecord) -> bool:
    """Return whether the store check has found it with a defect. One that is gone is a loss, or was deleted."""
    mark = backup.failure_mark or ""
    return mark.startswith(_FROM_STORE) and not mark.startswith(f"{_FROM_STORE} (Missing)")


async def record_attempt(env: Env, namespace: str, file: str | None, report: Result | None, attempt: str) -> None:
    """Apply the result of a Job that read the backup named `file` in its store. `attempt` starts a sentence.

    A failure also marks the incremental backups that depend on it. Only a full restore of the data clears the mark.
    """
    if report is None or not file:
        return
    restored = report.ok and report.task in ("drill", "restore", "recover")
    if not restored and not report.shows_bad_backup():
        return
    backups = parse_backups(await env.kube.list("Backup", namespace))
    for tried in (b for b in backups if b.file == file):
        if restored:
            await _annotate(env, (b for b in backup_chain(tried, backups) if b.is_unrestorable), None)
        else:
            message = f"{attempt} could not restore {tried.name} ({report.reason}): {report.message}"
            affected = [b for b in backups if not b.is_unrestorable and tried in backup_chain(b, backups)]
            await _annotate(env, affected, message[:MAX_STATUS_TEXT])


async def record_inspection(
    env: Env, backups: Iterable[BackupRecord], report: Result | None, sought: Collection[str]
) -> None:
    """Apply a maintenance Job's findings to the Backups in its store. It changes only the marks that it has set.

    `sought` has the IDs that the Job looked for. It says nothing about the others, such as those of an accepted loss.
    """
    if report is None or report.tend is None or (defects := report.tend.defects) is None:
        return
    is_complete = len(defects) < MAX_DEFECTS and not report.tend.lost
    if report.tend.lost and not report.tend.backups:  # The result has space for only the newest defects.
        defects = dict.fromkeys(sought, "Missing") | defects
    for backup in backups:
        mark = backup.failure_mark
        if mark is not None and not mark.startswith(_FROM_STORE):
            continue
        if kind := defects.get(backup.id):
            found = f"{_FROM_STORE} ({kind}). `matriarch backups --store` describes it."
            if found != mark:
                await _annotate(env, [backup], found)
        elif mark is not None and is_complete and backup.id in sought:
            await _annotate(env, [backup], None)


async def record_missing_keys(
    env: Env, namespace: str, location: StoreLocation, backups: Sequence[BackupRecord], report: Result | None
) -> None:
    """Mark the Backups that a maintenance Job could not decrypt, and clear the mark of those that it could."""
    if report is None or report.tend is None or location.key is None:
        return
    unopened = unreadable.find_unopened(backups, report.tend.other_keys)
    if unopened and not await can_decrypt(env.kube, namespace, location):
        return  # Restores from a write-only store use a private key that the cluster never has.
    for backup in backups:
        lacks_key = backup.name in unopened and not await _has_earlier_key(env, backup, location)
        await _set_unreadable(env, backup, lacks_key=lacks_key)


async def record_unreadable_parts(
    env: Env, namespace: str, backups: Iterable[BackupRecord], *, needs_all: bool
) -> None:
    """Mark a parent's Backups whose parts cannot be decrypted. Only its members have store checks."""
    unreadable_parts = await env.kube.list("Backup", namespace, keep=_name_if_unreadable)
    names = {part["metadata"]["name"] for part in unreadable_parts}
    for backup in (b for b in backups if b.can_attempt_restore):
        parts = [entry["backup"] in names for entry in backup.status.get("members") or ()]
        lacks_key = any(parts) and (needs_all or all(parts))
        await _set_unreadable(env, backup, lacks_key=lacks_key)


def _name_if_unreadable(backup: Object) -> Object | None:
    record = BackupRecord.parse(backup)
    return {"metadata": {"name": record.name}} if unreadable.is_unreadable(record) else None


async def _set_unreadable(env: Env, backup: BackupRecord, *, lacks_key: bool) -> None:
    if lacks_key and not backup.is_unrestorable:
        await _annotate(env, [backup], unreadable.MARK)
    elif not lacks_key and unreadable.is_unreadable(backup):
        await _annotate(env, [backup], None)


async def _has_earlier_key(env: Env, backup: BackupRecord, location: StoreLocation) -> bool:
    """Return whether a Restore of this Backup would get a key other than the store's, which the Job has tried."""
    assert location.key is not None
    own = Backup.model_validate(backup.resource).status.key_secret
    if own is None or (own.name, own.key or KEY) == (location.key.name, location.key.key or KEY):
        return False
    secret = await env.kube.get("Secret", backup.resource["metadata"]["namespace"], own.name)
    return read_key(secret, own.key) is not None


async def _annotate(env: Env, backups: Iterable[BackupRecord], value: str | None) -> None:
    for backup in backups:
        namespace = backup.resource["metadata"]["namespace"]
        with contextlib.suppress(NotFound):
            await env.kube.patch("Backup", namespace, backup.name, {"metadata": {"annotations": {UNRESTORABLE: value}}})
        env.enqueue(OF_CLUSTER, namespace, backup.cluster)
