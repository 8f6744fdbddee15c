"""The `undo` command."""

from __future__ import annotations

from datetime import UTC, datetime

import typer

from matriarch.cli import modes
from matriarch.cli.backup_options import UndoOptions
from matriarch.cli.terminal import usage

_WITH_NAME = modes.rejected(
    "does not apply with NAME. In Kubernetes, a Job uses the cluster's own settings.",
    *("url", "store", "endpoint", "key_file", "folder"),
)
_WITHOUT_TRANSACTION = modes.rejected(
    "requires --transaction. List the transactions without it first.", "apply", "skip_conflicts", "skip_table"
)


def undo(context: typer.Context, options: UndoOptions) -> None:
    """Undo one transaction and keep later writes.

    Lists the transactions that changed the most rows, or previews the undo of one. Nothing changes without --apply.
    Needs a physical backup and a WAL archive. Exits with 1 if conflicts stop the undo.
    """
    from matriarch.cli.kubernetes.log_entries import parse_since

    start = parse_since(options.since, datetime.now(UTC))
    modes.check_name(options.name, "--url")
    if options.transaction is None:
        modes.refuse(context, _WITHOUT_TRANSACTION)
    elif not 3 <= options.transaction < 1 << 64:
        usage(f"{options.transaction} is not a transaction ID.")
    if options.name is not None:
        modes.refuse(context, _WITH_NAME)
        from matriarch.cli.kubernetes import undo as in_kubernetes

        in_kubernetes.undo(options.name, start, options)
        return
    if modes.is_sqlite(options.url):
        usage("Undo needs PostgreSQL with a WAL archive. For SQLite, use `matriarch restore --table`.")
    if options.url is None or options.store is None:
        usage("Give the NAME of a cluster, or --url and --store.")
    modes.refuse(context, {"namespace": "--namespace requires NAME."})
    from matriarch.cli.standalone import undo as standalone

    standalone.undo(options.url, start, options)
