"""Apply retention to one store: for `matriarch expire`, and for the schedule and the continuous backup of `serve`.

The order is always the same: the leftovers of killed backups, the expired backups, and then the WAL that no remaining
backup needs. `decide/backup/retention.py` has the rules.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial

from matriarch.backup.continuous import BASE_SCHEDULE
from matriarch.backup.postgresql.continuous.window import has_archive
from matriarch.backup.postgresql.wal_archive import expire as wal_expiry
from matriarch.backup.survivors import checked_retention
from matriarch.common.cancellation import StopFlag
from matriarch.common.plural import counted
from matriarch.common.progress import ProgressTracker
from matriarch.decide.backup.retention import NOTHING_TO_DELETE
from matriarch.decide.backup.wal_retention import ExpiryAction, WalRetentionStep
from matriarch.local.health.loss_watch import LossWatch, describe_losses
from matriarch.local.ownership.backups import Subject, own_backups
from matriarch.repository import catalog, expire, ownership
from matriarch.repository.catalog import BackupFilter, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.emptied import read_tags
from matriarch.repository.history import merge
from matriarch.repository.inventory import Inventory, read_inventory
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store
from matriarch.settings.acknowledged import is_acknowledged_now

MAX_DELETIONS = expire.MAX_DELETIONS
_PHYSICAL = frozenset[str]()  # the kind of physical backups, which hold the whole server

SelectOwn = Callable[[Store, Sequence[Manifest]], BackupFilter]
"""Takes all manifests of a store, and returns the filter for this database's backups, which may expire."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    store: Store
    keys: tuple[Kek, ...]
    """Empty if backups are not encrypted. With a key, unencrypted backups do not count."""
    rules: Retention
    select_own: SelectOwn = lambda _store, _manifests: every_backup
    other_generations: Sequence[Store] = ()
    losses: LossWatch | None = None
    """Nothing is deleted while it finds a loss that no user has acknowledged."""
    replaced_rules: Retention | None = None
    """The project's policy, if `rules` replace it for this run."""


@dataclass(frozen=True, slots=True)
class WalExpiry:
    snapshot: wal_expiry.ArchiveSnapshot
    action: ExpiryAction


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """What was deleted, or in a dry run would be."""

    deleted: tuple[str, ...]
    """The backups' file names."""
    kept: int
    frozen: str | None
    """Why no backup could be deleted."""
    has_loss: bool = False
    against_policy: int = 0
    """How many of the deleted backups `replaced_rules` would have kept."""
    wal: WalExpiry | None = None
    orphaned_wal: int = 0
    """The WAL files of other generations that had no base backup left."""

    @property
    def is_on_hold(self) -> bool:
        return self.frozen not in (None, NOTHING_TO_DELETE)

    @property
    def summary(self) -> str:
        """One sentence, or an empty string if nothing was deleted."""
        files = self.orphaned_wal
        if self.wal is not None and self.wal.action.step is WalRetentionStep.DELETE:
            files += len(self.wal.action.files)
        amounts = {"expired backup": len(self.deleted), "WAL file": files}
        parts = [counted(amount, noun) for noun, amount in amounts.items() if amount]
        return f"Deleted {' and '.join(parts)}." if parts else ""


def for_base_backups(policy: Retention) -> Retention:
    """Return the rules for the base backups of `serve`. Only the days count: an old base keeps all later WAL."""
    return Retention(days=policy.days, window_days=policy.window_days, schedule=BASE_SCHEDULE)


def select_in_named_store(
    subject: Subject, keys: tuple[Kek, ...], store: Store, manifests: Sequence[Manifest]
) -> BackupFilter:
    """For --store in a project. If that store has none of the project's backups, the user means those that it has."""
    own = own_backups(subject, keys)
    own.learn(merge([(store, manifests)]), completely=True)
    return own.may_expire if any(own.includes(store, manifest) for manifest in manifests) else every_backup


def apply_retention(request: Request, tracker: ProgressTracker, stop: StopFlag) -> Outcome:
    """Blocks. Without a rule every backup stays, and only the WAL from before all of them expires."""
    store = request.store
    rules = request.rules
    inventory = read_inventory(store, request.keys)
    if request.losses is not None:
        losses = request.losses.check({store.address: inventory.catalog})
        if message := describe_losses(request.losses.address, losses):
            return Outcome(deleted=(), kept=len(inventory.backups), frozen=message, has_loss=True)
    if not rules.dry_run:
        catalog.sweep(store, known=inventory.catalog)
    outcome = _expire_backups(request, inventory, tracker, stop)

    # The WAL belongs to the base backups, and not to a schedule of logical ones.
    if rules.schedule not in (None, BASE_SCHEDULE) or ownership.holds_sqlite(store):
        return outcome
    tracker.step("Expiring WAL")
    has_base = any(backup.manifest.body.physical is not None for backup in inventory.backups)
    if not rules.has_rule or (has_base and not outcome.is_on_hold):
        outcome = replace(outcome, wal=_expire_wal(request))
    archives = filter(has_archive, request.other_generations)
    orphaned = sum(wal_expiry.delete_orphaned_wal(archive, dry_run=rules.dry_run) for archive in archives)
    return replace(outcome, orphaned_wal=orphaned)


def _expire_backups(request: Request, inventory: Inventory, tracker: ProgressTracker, stop: StopFlag) -> Outcome:
    store = request.store
    keys = request.keys
    rules = request.rules
    manifests = inventory.catalog.manifests
    among = request.select_own(store, manifests)
    make_plan = partial(expire.plan, store, inventory, among=among, is_accepted=is_acknowledged_now)
    plan = make_plan(rules)
    if plan.delete and rules.schedule is None:
        rules = replace(rules, pinned=_newest_of_each_kind(request, inventory, among))
        plan = make_plan(rules)

    deleted = plan.delete
    frozen = plan.frozen
    if not rules.dry_run:
        rules = checked_retention(store, inventory, rules, plan.delete, keys, tracker, stop, among)
        # That read can take long, so a deletion rests on a new inventory.
        current = None if plan.delete else inventory
        expired = expire.retain(
            store, keys, rules, None, among=among, inventory=current, is_accepted=is_acknowledged_now
        )
        deleted = expired.deleted
        frozen = expired.frozen

    against_policy = 0
    if deleted and request.replaced_rules is not None:
        usual = make_plan(request.replaced_rules)
        against_policy = len(usual.keep.keys() & deleted)
    files = {manifest.body.id: manifest.body.file for manifest in manifests}
    return Outcome(
        deleted=tuple(files.get(backup_id, backup_id) for backup_id in deleted),
        kept=len(files.keys() - deleted),
        frozen=frozen,
        against_policy=against_policy,
    )


def _expire_wal(request: Request) -> WalExpiry:
    rules = request.rules
    window = None if rules.window_days is None else timedelta(days=rules.window_days)
    snapshot = wal_expiry.plan_expiry(request.store, request.keys, window, name_all=rules.schedule is None)
    return WalExpiry(snapshot, snapshot.turn if rules.dry_run else wal_expiry.apply_expiry(request.store, snapshot))


def _newest_of_each_kind(request: Request, inventory: Inventory, among: BackupFilter) -> tuple[str, ...]:
    """A store can mix physical backups and those of several databases, and none is a substitute for another."""
    by_kind: dict[frozenset[str], list[str]] = {}
    for kind, backup_id in _good_backups(request, inventory, among):
        by_kind.setdefault(kind, []).append(backup_id)
    if len(by_kind) < 2:
        return ()
    count = request.rules.count or 1
    return tuple(backup_id for newest_first in by_kind.values() for backup_id in newest_first[:count])


def _good_backups(request: Request, inventory: Inventory, among: BackupFilter) -> Iterable[tuple[frozenset[str], str]]:
    """Yield the kind and the ID of each, newest first. A logical backup's kind is the databases that it holds."""
    for backup in inventory.backups:
        body = backup.manifest.body
        if not backup.is_good or not among(request.store, backup.manifest):
            continue
        if body.physical is not None:
            yield _PHYSICAL, backup.id
        elif not backup.opens or not body.tables:
            continue
        elif body.sqlite is not None:
            if os.path.lexists(body.sqlite.path):  # Otherwise the file may have been moved.
                yield frozenset([body.sqlite.path]), backup.id
        elif databases := read_tags(request.store, backup.manifest, request.keys):
            yield databases, backup.id
