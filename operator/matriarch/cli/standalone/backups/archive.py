"""Show the expiry of archived WAL and the recovery window, without Kubernetes."""

from __future__ import annotations

from datetime import timedelta

from matriarch.backup.postgresql.continuous.window import has_archive
from matriarch.backup.postgresql.wal_archive import expire as engine
from matriarch.backup.postgresql.wal_archive.overview import read_everything
from matriarch.backup.postgresql.wal_archive.restorable import Restorable
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.backups import sqlite_chains
from matriarch.cli.standalone.backups.recovery_window import print_recovery, recovery_json
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import Exit, show, show_json
from matriarch.common.console import note, printable
from matriarch.common.progress import size
from matriarch.decide.backup.wal_retention import ExpiryAction, WalRetentionStep
from matriarch.local.retention import WalExpiry
from matriarch.postgres.lsn import format_lsn
from matriarch.repository.ownership import holds_sqlite
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store


def expiry_document(wal: WalExpiry, *, dry_run: bool) -> dict[str, object]:
    plan = wal.snapshot.plan
    action = wal.action
    count, expired_bytes = _amount(wal)
    return {
        "step": action.step.value,
        "dryRun": dry_run,
        "before": format_lsn(plan.before),
        "files": list(action.gone or plan.gone),
        "bytes": expired_bytes,
        "kept": wal.snapshot.listing.count - count,
        "until": None if action.until is None else action.until.isoformat(timespec="seconds"),
        "frozen": plan.frozen,
        "notUnderstood": list(wal.snapshot.listing.strange),
    }


def show_expiry(wal: WalExpiry, rules: Retention) -> None:
    snapshot = wal.snapshot
    plan = snapshot.plan
    expired = wal.action.gone or plan.gone
    count, expired_bytes = _amount(wal)
    if plan.frozen is not None:
        note(f"warning: {plan.frozen}")
        return
    if not expired:
        show(f"Nothing to delete: the backups and the recovery window need all {snapshot.listing.count} files.")
        return
    if rules.dry_run:
        for name in expired:
            show(name)
    show(f"{count} files, {size(expired_bytes)}, {_describe_step(wal.action, dry_run=rules.dry_run)}")
    if not rules.dry_run and count == engine.MAX_DELETIONS < plan.count:
        note(f"One run deletes at most {engine.MAX_DELETIONS} files. Run the command again to continue.")
    if days := rules.window_days:
        since = snapshot.archive.now - timedelta(days=days)
        if all(backup.finished > since for backup in snapshot.archive.backups):
            note(f"No physical backup is {days} days old, so the recovery window starts at the oldest backup.")


def _amount(wal: WalExpiry) -> tuple[int, int]:
    """Return the files and bytes that this step deletes, or else all that have expired."""
    if files := wal.action.files:
        return len(files), sum(file.size for file in files)
    return wal.snapshot.plan.count, wal.snapshot.plan.size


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
        sqlite_chains.show_chains(access, store, as_json=options.as_json)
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
