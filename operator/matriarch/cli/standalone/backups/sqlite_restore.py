"""Restore a SQLite file, without Kubernetes."""

from __future__ import annotations

from pathlib import Path

from matriarch.cli import terminal
from matriarch.cli.backup_options import RestoreOptions
from matriarch.cli.project.after_restore import protecting
from matriarch.cli.project.files import warn_unless_ignored
from matriarch.cli.restore_preview import show_preview
from matriarch.cli.standalone.backups.restore_request import restore_request
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import show, show_json
from matriarch.common.console import note, printable, warn
from matriarch.common.database_url import sqlite_path
from matriarch.common.plural import counted
from matriarch.decide.sqlite.pages import format_time
from matriarch.jobs.result import RestoreResult
from matriarch.local.restore import sqlite as restores


def restore(url: str, options: RestoreOptions, *, is_project: bool = False) -> None:
    path = sqlite_path(url)
    request = restore_request(url, options, is_project=is_project)
    access = StoreAccess.for_restore(options, options.backup_id, options.max_rate, url=url)
    source = access.run(restores.choose(access, request), "reading manifests")
    replaces = access.call(lambda: restores.check_destination(access, request, source), "checking the file")
    if options.dry_run:
        state_time = format_time(source.state.time) if source.state else None
        show_preview(source.opened.body.name, str(path), options, replaces=replaces, state_time=state_time)
        return
    if replaces:
        outcome = "deleted" if options.drop_old else "kept beside it"
        terminal.confirm(f"Replace {path} with {source.description}? The current file is {outcome}.", yes=options.yes)
    with protecting(request, source.opened.manifest, options):
        interrupted = "the database is either unchanged or completely restored"
        done = access.run(restores.apply(access, request, source, replaces=replaces), interrupted=interrupted)
        if not replaces:
            warn_unless_ignored(path)
        warn(*access.tracker.warnings)
        if options.as_json:
            show_json(done)
        else:
            _show_restored(done, path)


def _show_restored(done: RestoreResult, path: Path) -> None:
    source = f"The state of {done.state_time}" if done.state_time else done.backup_name
    show(
        printable(f"{source} is restored to {path}: {counted(done.tables, 'table')} with {counted(done.rows, 'row')}.")
    )
    for kept in done.kept:
        note(printable(f"the replaced database is kept as {kept}; delete it when you no longer need it"))
