"""The `undo` command."""

from __future__ import annotations

from datetime import UTC, datetime

import typer

from matriarch.cli import modes
from matriarch.cli.commands.target import OR_INIT
from matriarch.cli.terminal import confirm, usage
from matriarch.cli.undo_options import UndoOptions
from matriarch.common.console import printable
from matriarch.settings.project import Project

_WITH_NAME = modes.rejected(
    "does not apply with NAME. In Kubernetes, a Job uses the cluster's own settings.",
    *("url", "store", "endpoint", "key_file", "folder"),
)
_SPAN_ONLY = modes.rejected("requires --all.", "column", "delete_inserted")
_TRANSACTION_ONLY = modes.rejected("requires --transaction.", "skip_table")
_NOT_FOR_LIST = modes.rejected("requires --transaction or --all. List the commits first.", "apply", "skip_conflicts")
_NOT_FOR_TRANSACTION = {
    "whole_span": "Give either --transaction or --all.",
    **modes.rejected("does not apply to --transaction, which undoes a whole commit.", "until", "table", "database"),
}


def undo(context: typer.Context, options: UndoOptions) -> None:
    """Undo a mistake and keep later writes.

    Lists drops, truncations, the largest commits and runs of similar ones. --transaction previews the undo of one
    commit, and --all that of a span of time in the named tables. Nothing changes without --apply.
    Needs a physical backup and a WAL archive: the operator's, or in a project that of `serve --continuous`. Exits
    with 1 if conflicts stop the undo.
    """
    start, end = _parse_span(options)
    modes.check_name(options.name, "--url")
    _check_selection(context, options)
    if options.name is not None:
        modes.refuse(context, _WITH_NAME)
        from matriarch.cli.kubernetes import undo as in_kubernetes

        in_kubernetes.undo(options.name, start, end, options)
        return
    modes.refuse(context, {"namespace": "--namespace requires NAME."})
    project = Project.find()
    database = project.database(options.url)
    if database is not None and modes.is_sqlite(database.url):
        usage("Undo needs PostgreSQL with a WAL archive. For SQLite, use `matriarch restore --table`.")
    if database is None or not (options.store or project.has_store):
        usage(f"Give the NAME of a cluster, or --url and --store. {OR_INIT}")
    if options.apply and database.file:
        confirm(printable(f"Revert the rows in {database.address}?"), yes=options.yes)
    from matriarch.cli.standalone import undo as standalone

    standalone.undo(database, start, end, options)


def _parse_span(options: UndoOptions) -> tuple[datetime, datetime | None]:
    from matriarch.cli.time_option import parse_time_option

    now = datetime.now(UTC)
    start = parse_time_option(options.since, now, "--since")
    if options.until is None:
        return start, now if options.whole_span else None
    if (end := parse_time_option(options.until, now, "--until")) < start:
        usage(f"--until is before --since, which is {start:%Y-%m-%d %H:%M:%S} UTC.")
    return start, end


def _check_selection(context: typer.Context, options: UndoOptions) -> None:
    if options.apply and options.dry_run:
        usage("Give either --apply or --dry-run.")
    if options.transaction is not None:
        modes.refuse(context, _NOT_FOR_TRANSACTION | _SPAN_ONLY)
        if not 3 <= options.transaction < 1 << 64:
            usage(f"{options.transaction} is not a transaction ID.")
    elif options.whole_span:
        modes.refuse(context, _TRANSACTION_ONLY)
        if not options.table or not modes.given(context, "since"):
            usage("--all requires --since and --table. The list, without --all, shows the times and the tables.")
    else:
        modes.refuse(context, _NOT_FOR_LIST | _SPAN_ONLY | _TRANSACTION_ONLY)
