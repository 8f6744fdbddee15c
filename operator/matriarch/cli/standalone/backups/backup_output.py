"""Show a backup that the command has just stored."""

from __future__ import annotations

from matriarch.cli.standalone.context import describe
from matriarch.cli.terminal import show, show_json
from matriarch.common.console import note
from matriarch.common.plural import counted
from matriarch.common.progress import size
from matriarch.repository.manifest import OpenedManifest


def show_backup(opened: OpenedManifest, folder: str, *, as_json: bool) -> None:
    body = opened.body
    if as_json:
        omitted = {d.name: d.omitted_schemas for d in opened.details.databases if d.omitted_schemas}
        show_json(describe(opened.manifest) | ({"omitted_schemas": omitted} if omitted else {}))
        return
    show(body.file)
    content = f"{counted(body.tables, 'table')}, {counted(body.rows, 'row')}, {size(body.size)}"
    stored = f"stored as {size(body.stored_size)}"
    if body.sqlite is not None:
        note(f"{content} {stored} in {folder} and verified")
    elif (physical := body.physical) is None:
        note(f"{content} of SQL {stored} in {folder}")
    else:
        lineage = physical.lineage
        if lineage is not None and lineage.parent is not None:
            note(
                f"incremental backup {lineage.increments} since the full backup {lineage.full}; total data size "
                f"{size(lineage.whole_size)}"
            )
        elif lineage is not None:
            note(f"full: {lineage.because}")
        note(
            f"{physical.files} files, {size(body.size)} {stored}, WAL {physical.start_lsn} to {physical.stop_lsn} "
            f"on timeline {physical.timeline}, pages: {physical.pages}"
        )
