"""Delete backups by retention policy or by name.

This module reads the catalog, lets `decide.backup.retention` decide, and deletes oldest first. A broken manifest puts
all retention on hold, because the backup it described is unknown.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.chain import restorable_backups
from matriarch.decide.backup.retention import BackupFact, RetentionPlan, RetentionPolicy, plan_expiry, plan_retention
from matriarch.repository import catalog, integrity, lineage, names, ownership, page_expiry, sharing
from matriarch.repository.catalog import BackupFilter, Catalog, every_backup
from matriarch.repository.crypto.format import canonical
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import Inventory, read_inventory
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import BrokenManifest
from matriarch.repository.omissions import IsAccepted, nothing_accepted, open_omissions
from matriarch.repository.pins import read_pins
from matriarch.repository.spec import ClusterIdentity, Retention
from matriarch.repository.stored_backup import DefectKind, StoredBackup
from matriarch.repository.stores.base import Store

MARKS = "expiring"
"""Folder of the marks that announce a deletion: `expiring/<schedule>/<id>.json`."""
MAX_DELETIONS = 100  # maximum deletions per run, so that a mistyped rule is noticed before everything is deleted


@dataclass(frozen=True, slots=True)
class Expired:
    deleted: tuple[str, ...]
    kept: int
    frozen: str | None
    waiting: Mapping[str, datetime] = field(default_factory=dict)
    """Maps the name of each expired backup to the earliest time of its deletion."""


def _facts(store_catalog: Catalog, backups: Iterable[StoredBackup], rules: Retention) -> list[BackupFact]:
    """`plan_retention` weighs a failed check apart from other defects."""
    parents = store_catalog.parents
    passing = restorable_backups({backup: backup not in rules.unrestorable for backup in parents}, parents)
    facts = []
    for backup in backups:
        body = backup.manifest.body
        facts.append(
            BackupFact(
                id=body.id,
                finished=names.parse_timestamp(body.finished),
                good=backup.is_good_except(DefectKind.FAILED_CHECK),
                failed=backup.has(DefectKind.FAILED_CHECK) or body.id not in passing,
                opened=backup.opens,
                tables=body.tables if body.physical is None else None,
                row_count=backup.manifest.row_count,
                schedule=body.schedule,
                verified=body.id in rules.verified,
                pinned=body.id in rules.pinned or body.resource in rules.pinned,
                physical=body.physical is not None,
                parent=parents[body.id],
                sequence=body.sequence,
            )
        )
    return facts


def _with_protected(
    store: Store, backups: Iterable[StoredBackup], rules: Retention, is_accepted: IsAccepted, uid: str = ""
) -> Retention:
    """Add what every kind of expiry keeps. A cluster's own Job gets newer pins than those in the store."""
    last_complete = [omission.last_complete for omission in open_omissions(backups, is_accepted)]
    return replace(rules, pinned=(*rules.pinned, *last_complete, *(() if uid else read_pins(store))))


def plan(
    store: Store,
    inventory: Inventory,
    rules: Retention,
    uid: str = "",
    *,
    among: BackupFilter = every_backup,
    is_accepted: IsAccepted = nothing_accepted,
) -> RetentionPlan:
    backups = _select(store, inventory.backups, among)
    facts = _facts(inventory.catalog, backups, _with_protected(store, backups, rules, is_accepted, uid))
    return _plan(store, inventory.catalog, facts, rules, store.now(), uid)


def _select(store: Store, backups: Iterable[StoredBackup], among: BackupFilter) -> list[StoredBackup]:
    """The backups of other databases neither expire nor displace these."""
    return [backup for backup in backups if among(store, backup.manifest)]


def _plan(
    store: Store, store_catalog: Catalog, facts: list[BackupFact], rules: Retention, now: datetime, uid: str
) -> RetentionPlan:
    if (cause := _hold_reason(store, store_catalog, rules, now, uid)) is not None:
        return RetentionPlan({m.body.id: (cause,) for m in store_catalog.manifests}, (), frozen=cause)
    if rules.window_days and _holds_sqlite(store_catalog):
        needed = page_expiry.bases_in_window(store, store_catalog, now - timedelta(days=rules.window_days))
        facts = [replace(fact, pinned=True) if fact.id in needed else fact for fact in facts]
    policy = RetentionPolicy(
        days=rules.days,
        count=rules.count,
        daily=rules.daily,
        weekly=rules.weekly,
        monthly=rules.monthly,
        yearly=rules.yearly,
        schedule=rules.schedule,
        store_days=rules.store_days,
        schedules=rules.schedules,
        window=None if rules.window_days is None else timedelta(days=rules.window_days),
        asked=None if rules.asked is None else names.parse_timestamp(rules.asked),
    )
    return plan_retention(facts, policy, now)


def _holds_sqlite(store_catalog: Catalog) -> bool:
    return any(manifest.body.sqlite is not None for manifest in store_catalog.manifests)


def _hold_reason(store: Store, store_catalog: Catalog, rules: Retention, now: datetime, uid: str) -> str | None:
    """Return the reason to put retention on hold, or None."""
    if rules.expected is not None and (lost := integrity.find_losses(store, store_catalog, rules.expected)):
        return f"{lost[0]} Nothing is deleted."
    if store_catalog.broken:
        return f"{_describe_broken(store_catalog.broken[0])} Nothing is deleted."
    return sharing.shared(store, uid, now)


def _describe_broken(broken: BrokenManifest) -> str:
    if isinstance(broken.error, Corrupt):
        return f"{broken.key} is damaged; inspect it or remove it manually."
    return f"{broken.key} cannot be read: {broken.error}"  # newer format or no access: it may be valid


def retain(
    store: Store,
    keys: Iterable[Kek],
    rules: Retention,
    system_identifier: str | None,
    uid: str = "",
    *,
    deleted: list[str] | None = None,
    among: BackupFilter = every_backup,
    inventory: Inventory | None = None,
    is_accepted: IsAccepted = nothing_accepted,
) -> Expired:
    """Mark expired backups, and delete up to MAX_DELETIONS of those whose grace period has passed.

    `uid` is the cluster's UID, or empty for a manual run. Each deleted ID is appended to `deleted` immediately, so the
    caller has it even after an error. Raises Refused (PrefixOwnedByAnother) if another cluster owns the prefix.
    """
    if system_identifier is None and uid and ownership.holds_sqlite(store):
        system_identifier = ownership.sqlite_identifier(ClusterIdentity(namespace="", name="", uid=uid))
    if system_identifier is not None:
        ownership.check_owner(store, ownership.read_claim(store), system_identifier)
    if uid:
        sharing.write_note(store, uid)
    inventory = inventory or read_inventory(store, keys)
    store_catalog = inventory.catalog
    # Use the store's clock. A wrong local clock could expire every backup at once.
    now = store.now()
    backups = _select(store, inventory.backups, among)
    facts = _facts(store_catalog, backups, _with_protected(store, backups, rules, is_accepted, uid))
    planned = _plan(store, store_catalog, facts, rules, now, uid)
    by_id = {m.body.id: m for m in store_catalog.manifests}
    deleted = [] if deleted is None else deleted
    refusal = None
    parents = store_catalog.parents
    grace = timedelta(hours=rules.grace_hours)
    expiry = plan_expiry(planned, _expiry_times(store, rules), parents, grace, now, dry_run=rules.dry_run)
    for backup_id in expiry.recall:
        store.delete(_mark_key(rules, backup_id))
    if planned.frozen is None and not rules.dry_run:
        _remove_stale_tombstones(store, (by_id[backup_id] for backup_id in planned.keep), now)
    for backup_id in expiry.announce:
        store.put(_mark_key(rules, backup_id), canonical({"backup": backup_id, "announced": names.timestamp(now)}))
    for backup_id in expiry.delete[:MAX_DELETIONS]:
        try:
            lineage.delete(store, by_id[backup_id], store_catalog)
        except Refused as error:
            if error.reason != Reason.NEEDED_BY_INCREMENT:
                raise
            refusal = str(error)  # an incremental backup started or finished after the catalog was read
            continue
        deleted.append(backup_id)
        if grace:
            store.delete(_mark_key(rules, backup_id))
    if planned.frozen is None and not rules.dry_run and _holds_sqlite(store_catalog):
        days = rules.window_days or rules.days
        good = {backup.id for backup in backups if backup.is_good and backup.opens} - {*deleted, *rules.unrestorable}
        page_expiry.expire_chains(store, store_catalog, good, now - timedelta(days=days) if days else None)
    waiting = {by_id[backup_id].body.file: after for backup_id, after in expiry.waiting.items()}
    return Expired(tuple(deleted), len(store_catalog.manifests) - len(deleted), planned.frozen or refusal, waiting)


def _remove_stale_tombstones(store: Store, kept: Iterable[Manifest], now: datetime) -> None:
    """Remove stale tombstones of kept backups, which would make a later loss look like a deletion."""
    keys = {catalog.tombstone_key(manifest) for manifest in kept}
    for entry in list(store.list("tombstones")):
        if entry.key in keys and now - entry.modified > catalog.STALE_AFTER:
            store.delete(entry.key)


def _mark_key(rules: Retention, backup_id: str) -> str:
    return f"{MARKS}/{rules.schedule or '-'}/{backup_id}.json"


def _expiry_times(store: Store, rules: Retention) -> dict[str, datetime]:
    """Return when each backup was marked as expired, by the store's clock."""
    folder = f"{MARKS}/{rules.schedule or '-'}"
    return {e.key.rpartition("/")[2].removesuffix(".json"): e.modified for e in store.list(folder)}


def _best_backups(facts: list[BackupFact]) -> list[BackupFact]:
    """Return the good backups, preferring those without a failed check, and among them those that a key opens."""
    good = [backup for backup in facts if backup.good]
    candidates = [backup for backup in good if not backup.failed] or good
    return [backup for backup in candidates if backup.opened] or candidates


def _refuse_pinned(store: Store, chosen: Iterable[Manifest]) -> None:
    pinned = read_pins(store)
    for body in (manifest.body for manifest in chosen):
        if body.id in pinned or body.resource in pinned:
            raise Refused(
                f"{body.name} is pinned. Remove the label matriarch.dev/pinned from its Backup, and wait for the next "
                f"check of the store. If the cluster is gone, delete {catalog.PINS} in {store.address}.",
                reason=Reason.BACKUP_PINNED,
            )


def delete(
    store: Store,
    selectors: Iterable[str],
    keys: Iterable[Kek],
    *,
    allow_last_good: bool,
    damaged: tuple[str, ...] = (),
    among: BackupFilter = every_backup,
    is_accepted: IsAccepted = nothing_accepted,
) -> tuple[str, ...]:
    """Delete the named backups and return their IDs. `damaged` has the IDs of backups that the caller found damaged.

    Before deleting anything, raises Refused with BackupPinned, with LastGoodBackup if no good and complete backup
    would remain, or with NeededByIncrement if a remaining backup depends on a named one.
    """
    inventory = read_inventory(store, keys)
    store_catalog = inventory.catalog
    chosen = catalog.find_all(store, store_catalog, selectors)
    _refuse_pinned(store, chosen.values())
    backups = _select(store, inventory.backups, among)
    best = _best_backups(_facts(store_catalog, backups, Retention(unrestorable=damaged)))
    if not allow_last_good and best and all(backup.id in chosen for backup in best):
        raise Refused(
            "No good backup would be left; make a new one first, or explicitly allow deleting the last good backup.",
            reason=Reason.LAST_GOOD_BACKUP,
        )
    for omission in () if allow_last_good else open_omissions(backups, is_accepted):
        if omission.last_complete in chosen:
            raise Refused(
                f"The backups after {chosen[omission.last_complete].body.name} omit the schema {omission.schema}; make "
                "a complete one first, or explicitly allow deleting the last good backup.",
                reason=Reason.LAST_GOOD_BACKUP,
            )
    parents = store_catalog.parents
    for manifest in store_catalog.manifests:
        if manifest.body.id not in chosen and (parent := parents[manifest.body.id]) in chosen:
            raise Refused(
                f"{manifest.body.name} depends on {parent}: delete both or neither.",
                reason=Reason.NEEDED_BY_INCREMENT,
            )
    ordered = lineage.deletion_order(chosen, store_catalog)
    for backup_id in ordered:
        lineage.delete(store, chosen[backup_id], store_catalog)
    return ordered
