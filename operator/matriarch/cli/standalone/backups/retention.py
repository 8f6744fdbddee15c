"""`matriarch expire`: apply retention to a SQLite store, or expire the WAL of a PostgreSQL store."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from matriarch.backup.postgresql.verify import find_damaged_survivors
from matriarch.cli import terminal
from matriarch.cli.standalone.backups import archive
from matriarch.cli.standalone.context import format_progress, parse_store, read_keys, start_tracking
from matriarch.cli.terminal import Exit, note, show, show_json, usage
from matriarch.common.cancellation import in_thread
from matriarch.repository import catalog, ownership
from matriarch.repository import expire as engine
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store


def expire(
    store: str, *, endpoint: str | None, key_files: list[Path], window_days: int | None, keep_days: int | None,
    keep_count: int | None, dry_run: bool, as_json: bool,
) -> None:  # fmt: skip
    where = open_store(parse_store(store, endpoint))

    def holds_sqlite() -> bool:
        where.check()
        ownership.require_cluster(where)
        return ownership.holds_sqlite(where)

    has_rule = keep_days is not None or keep_count is not None
    if not terminal.run(in_thread(holds_sqlite), line=lambda: "inspecting the store"):
        if has_rule:
            usage(
                "--keep-days and --keep-count apply only to SQLite backups. For PostgreSQL, set a BackupSchedule's "
                "retention, or use `matriarch delete-backup`."
            )
        archive.expire(
            store, endpoint=endpoint, key_files=key_files, window_days=window_days, dry_run=dry_run, as_json=as_json
        )
        return
    if window_days is not None:
        usage("--window-days applies only to PostgreSQL's WAL archive. For SQLite, use --keep-days or --keep-count.")
    keys, rules = read_keys(key_files), Retention(days=keep_days, count=keep_count)
    if has_rule and not dry_run:
        rules = replace(rules, unrestorable=_damaged_survivors(where, keys, rules))
    done = terminal.run(
        in_thread(lambda: _retain(where, keys, rules, dry_run=dry_run or not has_rule)),
        line=lambda: "applying retention",
        interrupted="`matriarch backups` lists the remaining backups",
    )
    if as_json:
        show_json({"dryRun": dry_run, "deleted": list(done.deleted), "kept": done.kept, "frozen": done.frozen})
    else:
        for name in done.deleted:
            show(name)
        show(f"{len(done.deleted)} backups {'would be' if dry_run else 'were'} deleted, and {done.kept} are kept.")
    if not has_rule:
        note("To delete old backups, add --keep-days N or --keep-count N.")
    elif done.frozen is not None and done.kept:
        note(f"warning: {done.frozen}")
        raise SystemExit(Exit.DEGRADED)
    elif not dry_run and len(done.deleted) == engine.MAX_DELETIONS:
        note(f"One run deletes at most {engine.MAX_DELETIONS} backups. Run the command again to continue.")


def _damaged_survivors(store: Store, keys: tuple[Kek, ...], rules: Retention) -> tuple[str, ...]:
    stop, tracker = start_tracking(None)

    def read() -> tuple[str, ...]:
        to_delete = engine.plan(store, catalog.read_catalog(store), keys, rules, store.now()).delete
        return find_damaged_survivors(store, to_delete, keys, tracker, stop) if to_delete else ()

    return terminal.run(
        in_thread(read), line=lambda: f"reading a backup that remains: {format_progress(tracker)}", stop=stop.set
    )


def _retain(store: Store, keys: tuple[Kek, ...], rules: Retention, *, dry_run: bool) -> engine.Expired:
    """Apply the rules. The result has file names in place of IDs."""
    known = catalog.read_catalog(store)
    files = {manifest.body.id: manifest.body.file for manifest in known.manifests}
    if dry_run:
        plan = engine.plan(store, known, keys, rules, store.now())
        done = engine.Expired(plan.delete, len(plan.keep), plan.frozen)
    else:
        catalog.sweep(store)
        done = engine.retain(store, keys, rules, None)
    return engine.Expired(tuple(files.get(backup, backup) for backup in done.deleted), done.kept, done.frozen)
