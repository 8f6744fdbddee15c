"""`matriarch expire` and `matriarch delete-backup`, subject to the checks in `repository/expire.py`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TypeVar

from matriarch.backup.survivors import find_damaged_survivors
from matriarch.cli import terminal
from matriarch.cli.backup_options import ExpireOptions
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.backups import archive
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import Exit, show, show_json, show_result
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.console import ago, note, warn
from matriarch.common.plural import counted
from matriarch.common.progress import ProgressTracker, size
from matriarch.local.ownership.backups import OwnBackups, own_backups
from matriarch.local.ownership.folder import current_folder
from matriarch.local.retention import MAX_DELETIONS, Outcome, Request, apply_retention
from matriarch.repository import catalog, ownership
from matriarch.repository import expire as engine
from matriarch.repository.catalog import BackupFilter, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.history import merge
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store
from matriarch.settings.backup import RETENTION_NAMES, read_retention
from matriarch.settings.project import Project
from matriarch.settings.variables import Settings

T = TypeVar("T")

_ADD_A_RULE = "To delete old backups, add --keep-days N or --keep-count N."


def delete(names: list[str], options: StoreOptions, *, last_good: bool, yes: bool) -> None:
    """Delete the backups after confirmation. `last_good` allows deleting the last good backup."""
    access = StoreAccess.for_reading(
        options, "latest" if "latest" in names else names[0], prefer_good=False, only_own=True
    )
    keys = access.keys
    if len(access.call(access.open_generations, "inspecting the store")) > 1:
        access.spec = access.call(lambda: access.cluster_spec, "reading manifests")
    store = _open(access)
    manifests = access.call(
        lambda: [catalog.find(store, name, among=access.among).light for name in names], "reading manifests"
    )
    chosen = {manifest.body.id: manifest.body for manifest in manifests}  # by ID, because another may become the latest
    if not yes:
        for body in chosen.values():
            note(f"{body.file}, {size(body.stored_size)}, finished {ago(body.finished)}")
    terminal.confirm(f"Permanently delete the selected backups from {store.address}?", yes=yes)
    among: BackupFilter = every_backup
    own = access.call(
        lambda: _own_backups(access, store, catalog.read_catalog(store).manifests, options), "reading manifests"
    )
    if own is not None and access.call(lambda: any(own.includes(store, manifest) for manifest in manifests)):
        among = own.includes  # Another database's backup is no substitute for the last good one.
    find_damaged = partial(find_damaged_survivors, store, tuple(chosen), among=among)
    damaged = () if last_good else _read_survivors(access, find_damaged)
    deleted_ids = access.call(
        lambda: engine.delete(store, tuple(chosen), keys, allow_last_good=last_good, damaged=damaged, among=among),
        "deleting",
        interrupted="any backup whose deletion had started is lost; `matriarch backups` lists the remaining ones",
    )
    files = [chosen[backup_id].file for backup_id in deleted_ids]
    show_result({"deleted": files}, "\n".join(f"{name} was deleted." for name in files), as_json=options.as_json)


def expire(options: ExpireOptions) -> None:
    """Apply retention to every store."""
    project = Project.find()
    settings = Settings(project.values(RETENTION_NAMES) if options.store is None else {})
    is_project = options.store is None and project.is_initialized
    policy = read_retention(settings) if settings.given or is_project else None
    if options.keep_days is not None or options.keep_count is not None:
        rules = Retention(days=options.keep_days, count=options.keep_count, window_days=options.keep_days)
    elif policy is not None and settings.given:
        rules = policy
    else:  # The default period is that of `serve`. The command deletes backups only by a rule that the user has set.
        rules = Retention()
    if options.window_days is not None:
        rules = replace(rules, window_days=options.window_days)
    replaced = None if rules == policy else policy
    rules = replace(rules, dry_run=options.dry_run)
    StoreAccess(options).in_each_store(lambda access: _expire(access, options, rules, replaced))


def _expire(access: StoreAccess, options: ExpireOptions, rules: Retention, replaced: Retention | None) -> None:
    generations = access.call(access.open_generations, "inspecting the store")
    if len(generations) > 1:
        project = Project.find().beside_flags() if options.store else Project.find()
        database = project.database(None)
        folder = current_folder(access.spec, access.open_folder, database.url if database else None)
        access.spec = access.run(folder, "inspecting the store")
        note(f"Only the backups in {access.open().address} expire. `matriarch delete-backup` deletes the others.")
    store = _open(access)

    def select_own(_store: Store, manifests: Sequence[Manifest]) -> BackupFilter:
        own = _own_backups(access, store, manifests, options)
        return own.may_expire if own else every_backup

    request = Request(
        store=store,
        keys=access.keys if access.encrypts else (),
        rules=rules,
        select_own=select_own,
        other_generations=[other for other in generations if other.address != store.address],
        replaced_rules=replaced,
    )
    access.tracker.step("Reading manifests")
    outcome = access.call(
        lambda: apply_retention(request, access.tracker, access.stop),
        interrupted="`matriarch backups` lists the remaining backups",
    )
    _show_outcome(outcome, rules, as_json=options.as_json)


def _show_outcome(outcome: Outcome, rules: Retention, *, as_json: bool) -> None:
    """Without a rule, a PostgreSQL store's result is only that of its WAL."""
    is_only_wal = outcome.wal is not None and not rules.has_rule
    verb = "Would delete" if rules.dry_run else "Deleted"
    if as_json:
        wal = outcome.wal and archive.expiry_document(outcome.wal, dry_run=rules.dry_run)
        backups = {"dryRun": rules.dry_run, "deleted": outcome.deleted, "kept": outcome.kept, "frozen": outcome.frozen}
        show_json(wal if is_only_wal else backups | ({"wal": wal} if wal else {}))
    else:
        if not is_only_wal:
            for name in outcome.deleted:
                show(name)
            show(f"{verb} {counted(len(outcome.deleted), 'backup')}, keeping {outcome.kept}.")
        if outcome.wal is not None:
            archive.show_expiry(outcome.wal, rules)

    if outcome.orphaned_wal:
        note(f"{verb} {counted(outcome.orphaned_wal, 'WAL file')} of earlier generations that have no base backup.")
    if outcome.against_policy:
        note(
            f"These options shorten the project's retention, which would keep {outcome.against_policy} of the backups "
            "that they delete."
        )
    if not rules.has_rule:
        note(_ADD_A_RULE)
    elif outcome.is_on_hold and outcome.kept:
        warn(str(outcome.frozen))
        raise SystemExit(Exit.DEGRADED)
    elif not rules.dry_run and len(outcome.deleted) == MAX_DELETIONS:
        note(f"One run deletes at most {MAX_DELETIONS} backups. Run the command again to continue.")


def _own_backups(
    access: StoreAccess, store: Store, manifests: Sequence[Manifest], options: StoreOptions
) -> OwnBackups | None:
    """Return None outside a project, or if --store names a store that has none of the project's backups."""
    if not (subject := access.project_subject):
        return None
    own = own_backups(subject, access.keys)
    history = list(merge([(store, manifests)]))
    own.learn(history, completely=True)
    return own if options.store is None or any(own.includes(*located) for located in history) else None


def _open(access: StoreAccess) -> Store:
    """Open the store, which must be one cluster's own folder: a deletion does not look for one below it."""
    store = access.call(access.open_checked, "inspecting the store")
    access.call(lambda: ownership.require_cluster(store), "inspecting the store")
    return store


def _read_survivors(access: StoreAccess, check: Callable[[tuple[Kek, ...], ProgressTracker, StopFlag], T]) -> T:
    read = in_thread(lambda: check(access.keys, access.tracker, access.stop))
    return terminal.run(read, line=lambda: f"reading a backup that remains: {access.progress()}", stop=access.stop.set)
