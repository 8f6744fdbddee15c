"""Delete named backups from a store, subject to the checks in `repository/expire.py`."""

from __future__ import annotations

import asyncio
from pathlib import Path

from matriarch.backup.postgresql.verify import find_damaged_survivors
from matriarch.cli import terminal
from matriarch.cli.standalone.context import format_progress, parse_store, read_keys, start_tracking
from matriarch.cli.terminal import ago, note, show, show_json
from matriarch.common.progress import size
from matriarch.repository import catalog, expire, ownership
from matriarch.repository.manifest import Manifest
from matriarch.repository.stores.factory import open_store


def delete(
    wanted: list[str], store: str, *, endpoint: str | None, key_files: list[Path], last_good: bool, yes: bool,
    as_json: bool,
) -> None:  # fmt: skip
    """Delete the backups after confirmation. `last_good` allows deleting the last good backup."""
    where, keys = open_store(parse_store(store, endpoint)), read_keys(key_files)

    async def read_manifests() -> dict[str, Manifest]:
        await asyncio.to_thread(where.check)
        await asyncio.to_thread(ownership.require_cluster, where)
        found = [await asyncio.to_thread(catalog.find, where, name) for name in wanted]
        return {manifest.body.id: manifest.light for manifest in found}

    chosen = terminal.run(read_manifests(), line=lambda: "reading manifests")
    if not yes:
        for manifest in chosen.values():
            note(f"{manifest.body.file}, {size(manifest.body.stored_size)}, finished {ago(manifest.body.finished)}")
    terminal.confirm(f"Permanently delete the selected backups from {where.address}?", yes=yes)

    damaged: tuple[str, ...] = ()
    if not last_good:
        stop, tracker = start_tracking(None)
        damaged = terminal.run(
            asyncio.to_thread(find_damaged_survivors, where, chosen.keys(), keys, tracker, stop),
            line=lambda: f"reading a backup that remains: {format_progress(tracker)}",
            stop=stop.set,
        )

    async def work() -> tuple[str, ...]:
        # Use the IDs, because another backup may have become the latest.
        return await asyncio.to_thread(
            expire.delete, where, tuple(chosen), keys, allow_last_good=last_good, damaged=damaged
        )

    warning = "any backup whose deletion had started is lost; `matriarch backups` lists the remaining ones"
    done = terminal.run(work(), line=lambda: "deleting", interrupted=warning)
    gone = [chosen[backup_id].body.file for backup_id in done]
    if as_json:
        show_json({"deleted": gone})
        return
    for name in gone:
        show(f"{name} was deleted.")
