"""`matriarch expire` and `matriarch delete-backup`: their options, prompt and output."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from matriarch.cli import terminal
from matriarch.cli.backup_options import ExpireOptions
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.backups import archive
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import Exit, show, show_json, show_result
from matriarch.common.console import ago, note, warn
from matriarch.common.plural import counted
from matriarch.common.progress import size
from matriarch.local import deletion
from matriarch.local.health.loss_watch import LossWatch
from matriarch.local.ownership.backups import select_expirable
from matriarch.local.ownership.folder import current_folder
from matriarch.local.retention import MAX_DELETIONS, Outcome, Request, apply_retention, select_in_named_store
from matriarch.repository import ownership
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store
from matriarch.settings.backup import RETENTION_NAMES, read_retention
from matriarch.settings.project import Project
from matriarch.settings.variables import Settings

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
    chosen = access.call(lambda: deletion.find_backups(store, names, access.among), "reading manifests")
    if not yes:
        for body in (manifest.body for manifest in chosen):
            note(f"{body.file}, {size(body.stored_size)}, finished {ago(body.finished)}")
    terminal.confirm(f"Permanently delete the selected backups from {store.address}?", yes=yes)
    subject = access.project_subject
    files = access.call(
        lambda: deletion.delete_backups(
            store, chosen, subject, keys, access.tracker, access.stop, allow_last_good=last_good
        ),
        interrupted="any backup whose deletion had started is lost; `matriarch backups` lists the remaining ones",
    )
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
    losses = LossWatch(access.spec, access.open_folder)
    generations = access.call(access.open_generations, "inspecting the store")
    if len(generations) > 1:
        project = Project.find().beside_flags() if options.store else Project.find()
        database = project.database(None)
        folder = current_folder(access.spec, access.open_folder, database.url if database else None)
        access.spec = access.run(folder, "inspecting the store")
        note(f"Only the backups in {access.open().address} expire. `matriarch delete-backup` deletes the others.")
    store = _open(access)
    request = Request(
        store=store,
        keys=access.keys if access.encrypts else (),
        rules=rules,
        losses=losses,
        other_generations=[other for other in generations if other.address != store.address],
        replaced_rules=replaced,
    )
    if (subject := access.project_subject) is not None:
        select = select_expirable if options.store is None else select_in_named_store
        request = replace(request, select_own=partial(select, subject, access.keys))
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
    if outcome.has_loss or (rules.has_rule and outcome.is_on_hold and outcome.kept):
        warn(str(outcome.frozen))
        raise SystemExit(Exit.DEGRADED)
    if not rules.has_rule:
        note(_ADD_A_RULE)
    elif not rules.dry_run and len(outcome.deleted) == MAX_DELETIONS:
        note(f"One run deletes at most {MAX_DELETIONS} backups. Run the command again to continue.")


def _open(access: StoreAccess) -> Store:
    """Open the store, which must be one cluster's own folder: a deletion does not look for one below it."""
    store = access.call(access.open_checked, "inspecting the store")
    access.call(lambda: ownership.require_cluster(store), "inspecting the store")
    return store
