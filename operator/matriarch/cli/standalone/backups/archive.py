"""Expire archived WAL and show the recovery window, without Kubernetes."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from pathlib import Path

from matriarch.backup.postgresql.wal_archive import expire as engine
from matriarch.backup.postgresql.wal_archive.restorable import Restorable, restorable
from matriarch.cli import terminal
from matriarch.cli.standalone.backups.recovery_window import print_recovery, recovery_json
from matriarch.cli.standalone.context import cluster_store, parse_store, read_keys
from matriarch.cli.terminal import Exit, note, show, show_json
from matriarch.common.errors import Refused
from matriarch.common.progress import size
from matriarch.decide.backup.wal_retention import ExpiryAction, Step
from matriarch.postgres.lsn import format_lsn
from matriarch.repository.ownership import holds_sqlite
from matriarch.repository.stores.factory import open_store


def expire(
    store: str, *, endpoint: str | None, key_files: list[Path], window_days: int | None, dry_run: bool, as_json: bool
) -> None:
    window = None if window_days is None else timedelta(days=window_days)

    async def work() -> tuple[engine.ArchiveSnapshot, ExpiryAction]:
        where = open_store(parse_store(store, endpoint))
        snapshot = await asyncio.to_thread(engine.plan_expiry, where, read_keys(key_files), window)
        if dry_run:
            return snapshot, snapshot.turn
        return snapshot, await asyncio.to_thread(engine.apply_expiry, where, snapshot)

    snapshot, turn = terminal.run(work(), line=lambda: "inspecting the WAL archive")
    plan, going = snapshot.plan, turn.gone or snapshot.plan.gone
    if as_json:
        show_json(
            {
                "step": turn.step.value,
                "dryRun": dry_run,
                "before": format_lsn(plan.before),
                "files": list(going),
                "bytes": snapshot.size(going),
                "kept": len(snapshot.archive.files) - len(going),
                "until": None if turn.until is None else turn.until.isoformat(timespec="seconds"),
                "frozen": plan.frozen,
                "notUnderstood": list(snapshot.listing.strange),
            }
        )
        return
    if plan.frozen is not None:
        note(f"warning: {plan.frozen}")
        return
    if not going:
        show(f"Nothing to delete: the backups and the recovery window need all {len(snapshot.archive.files)} files.")
        return
    if dry_run:
        for name in going:
            show(name)
    show(f"{len(going)} files, {size(snapshot.size(going))}, {_describe_step(turn, dry_run=dry_run)}")
    if window is not None and not any(b.finished <= snapshot.archive.now - window for b in snapshot.archive.backups):
        note(
            f"warning: no physical backup is {window_days} days old, so the recovery window starts at the oldest backup"
        )


def _describe_step(turn: ExpiryAction, *, dry_run: bool) -> str:
    when = (
        ""
        if turn.until is None
        else f" Run this command again after {turn.until:%Y-%m-%d %H:%M:%S} UTC to delete them."
    )
    if turn.step is Step.DELETE:
        return "would be deleted now." if dry_run else "were deleted."
    if turn.step is Step.MARK:
        return (
            "would be marked for deletion." if dry_run else f"are no longer needed and were marked for deletion.{when}"
        )
    return f"are marked for deletion.{when}"


def show_recovery(store: str, *, endpoint: str | None, key_files: list[Path], as_json: bool) -> None:
    async def work() -> Restorable:
        where = open_store(await asyncio.to_thread(cluster_store, store, endpoint))
        if await asyncio.to_thread(holds_sqlite, where):
            raise Refused(
                "--recovery applies only to PostgreSQL's WAL archive. `matriarch backups` lists the SQLite backups.",
                reason="Usage",
            )
        return await asyncio.to_thread(restorable, where, read_keys(key_files))

    found = terminal.run(work(), line=lambda: "inspecting the WAL archive")
    if as_json:
        show_json(recovery_json(found))
    else:
        print_recovery(found)
        if not found.recovery.reaches and not found.segments:
            note("The store has no physical backup and no WAL.")
    if found.recovery.gaps:
        raise SystemExit(Exit.DEGRADED)
