"""Expire archived WAL and show the recovery window, without Kubernetes."""

from __future__ import annotations

from datetime import timedelta
from functools import partial

from matriarch.backup.postgresql.continuous.window import has_archive
from matriarch.backup.postgresql.wal_archive import expire as engine
from matriarch.backup.postgresql.wal_archive.overview import read_everything
from matriarch.backup.postgresql.wal_archive.restorable import Restorable
from matriarch.cli.backup_options import ExpireOptions
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.backups import sqlite_states
from matriarch.cli.standalone.backups.recovery_window import print_recovery, recovery_json
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import Exit, note, printable, show, show_json
from matriarch.common.progress import size
from matriarch.decide.backup.wal_retention import ExpiryAction, WalRetentionStep
from matriarch.postgres.lsn import format_lsn
from matriarch.repository.ownership import holds_sqlite
from matriarch.repository.stores.base import Store


def expire(access: StoreAccess, options: ExpireOptions) -> dict[str, object] | None:
    """Print the result, or return its document for JSON output."""
    store = access.open()
    window_days = options.window_days
    dry_run = options.dry_run
    window = None if window_days is None else timedelta(days=window_days)
    inspect = partial(engine.plan_expiry, store, access.keys, window, name_all=dry_run or options.as_json)
    snapshot = access.call(inspect, "inspecting the WAL archive")
    action = snapshot.turn if dry_run else access.call(lambda: engine.apply_expiry(store, snapshot), "expiring WAL")
    plan = snapshot.plan
    expired = action.gone or plan.gone
    count = len(action.files) or plan.count
    expired_bytes = sum(file.size for file in action.files) if action.files else plan.size
    if options.as_json:
        return {
            "step": action.step.value,
            "dryRun": dry_run,
            "before": format_lsn(plan.before),
            "files": list(expired),
            "bytes": expired_bytes,
            "kept": snapshot.listing.count - count,
            "until": None if action.until is None else action.until.isoformat(timespec="seconds"),
            "frozen": plan.frozen,
            "notUnderstood": list(snapshot.listing.strange),
        }
    if plan.frozen is not None:
        note(f"warning: {plan.frozen}")
        return None
    if not expired:
        show(f"Nothing to delete: the backups and the recovery window need all {snapshot.listing.count} files.")
        return None
    if dry_run:
        for name in expired:
            show(name)
    show(f"{count} files, {size(expired_bytes)}, {_describe_step(action, dry_run=dry_run)}")
    if not dry_run and count == engine.MAX_DELETIONS < plan.count:
        note(f"One run deletes at most {engine.MAX_DELETIONS} files. Run the command again to continue.")
    if window is not None and not any(b.finished <= snapshot.archive.now - window for b in snapshot.archive.backups):
        note(
            f"warning: no physical backup is {window_days} days old, so the recovery window starts at the oldest backup"
        )
    return None


def _describe_step(action: ExpiryAction, *, dry_run: bool) -> str:
    when = (
        ""
        if action.until is None
        else f" Run this command again after {action.until:%Y-%m-%d %H:%M:%S} UTC to delete them."
    )
    if action.step is WalRetentionStep.DELETE:
        return "would be deleted now." if dry_run else "were deleted."
    if action.step is WalRetentionStep.MARK:
        return (
            "would be marked for deletion." if dry_run else f"are no longer needed and were marked for deletion.{when}"
        )
    return f"are marked for deletion.{when}"


def show_recovery(options: StoreOptions) -> None:
    StoreAccess(options).in_each_store(lambda access: _show_recovery(access, options))


def _read_other_generations(access: StoreAccess, current: Store) -> dict[str, Restorable]:
    """The archive of a lost or reverted server can still be restored."""
    return {
        store.address: read_everything(store, access.keys)[1]
        for store in access.open_generations()
        if store.address != current.address and has_archive(store)
    }


def _show_recovery(access: StoreAccess, options: StoreOptions) -> None:
    store = access.call(access.open_cluster, "inspecting the store")
    if access.call(lambda: holds_sqlite(store), "inspecting the store"):
        sqlite_states.show_chains(access, store, as_json=options.as_json)
        return
    recovery = access.call(lambda: read_everything(store, access.keys)[1], "inspecting the WAL archive")
    others = access.call(lambda: _read_other_generations(access, store), "inspecting the WAL archive")
    if options.as_json:
        document = recovery_json(recovery)
        if others:
            document["otherGenerations"] = [{"folder": name, **recovery_json(each)} for name, each in others.items()]
        show_json(document)
    else:
        print_recovery(recovery)
        if not recovery.recovery.reaches and not recovery.segments and not others:
            note("The store has no physical backup and no WAL.")
        for address, other in others.items():
            show(printable(f"In the other generation {address}:"))
            print_recovery(other)
    if recovery.recovery.gaps:
        raise SystemExit(Exit.DEGRADED)
