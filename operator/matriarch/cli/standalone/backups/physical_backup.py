"""Take a physical backup without Kubernetes, on the machine that has the data directory."""

from __future__ import annotations

from pathlib import Path

from matriarch.backup.postgresql.basebackup import backup as engine
from matriarch.backup.postgresql.basebackup.request import PhysicalBackupRequest
from matriarch.cli import terminal
from matriarch.cli.standalone.context import (
    describe,
    format_progress,
    open_backup_store,
    parse_store,
    read_keys,
    start_tracking,
)
from matriarch.cli.terminal import Exit, note, show, show_json
from matriarch.common.progress import size
from matriarch.repository.manifest import OpenedManifest
from matriarch.sql.server import Server


def backup(
    url: str, store: str, pgdata: Path, *, endpoint: str | None, key_files: list[Path], unencrypted: bool, jobs: int,
    max_rate: int | None, level: int, max_increments: int | None, as_json: bool,
) -> None:  # fmt: skip
    stop, tracker = start_tracking(max_rate)

    async def work() -> OpenedManifest:
        keys = read_keys(key_files)
        return await engine.backup(
            PhysicalBackupRequest(
                store=open_backup_store(parse_store(store, endpoint), stop),
                server=Server.from_url(url),
                pgdata=pgdata,
                key=None if unencrypted or not keys else keys[0],
                encryption=not unencrypted,
                workers=jobs,
                level=level,
                max_increments=max_increments,
                tracker=tracker,
                stop=stop,
            )
        )

    opened = terminal.run(work(), line=lambda: format_progress(tracker), stop=stop.set)
    body = opened.body
    assert body.physical is not None
    for warning in body.warnings:
        note(f"warning: {warning}")
    lineage = body.physical.lineage
    if as_json:
        show_json(describe(opened.manifest))
    else:
        show(body.file)
        if lineage is not None and lineage.parent is not None:
            note(
                f"incremental backup {lineage.increments} since the full backup {lineage.full}; total data size "
                f"{size(lineage.whole_size)}"
            )
        elif lineage is not None:
            note(f"full: {lineage.because}")
        note(
            f"{body.physical.files} files, {size(body.size)} stored as {size(body.stored_size)}, WAL "
            f"{body.physical.start_lsn} to {body.physical.stop_lsn} on timeline {body.physical.timeline}, "
            f"pages: {body.physical.pages}"
        )
    if body.suspect:
        raise SystemExit(Exit.DEGRADED)
