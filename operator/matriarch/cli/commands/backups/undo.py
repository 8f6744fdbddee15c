"""The `undo` command."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli import modes
from matriarch.cli.options import Endpoint, Json, KeyFile, Name, Namespace, Store, Timeout, wants_json
from matriarch.cli.terminal import call_or_exit, usage

_WITH_NAME = {
    name: f"--{name.replace('_', '-')} does not apply with NAME. In Kubernetes, a Job uses the cluster's own settings."
    for name in ("url", "store", "endpoint", "key_file", "folder")
}
_WITHOUT_TRANSACTION = {
    name: f"--{name.replace('_', '-')} requires --transaction. List the transactions without it first."
    for name in ("apply", "skip_conflicts", "skip_table")
}


def undo(
    context: typer.Context,
    name: Name = None,
    since: Annotated[str, typer.Option(help="List commits newer than a duration such as 2h, or than a time.")] = "1h",
    transaction: Annotated[
        int | None, typer.Option(metavar="ID", help="Show what undoing this transaction would change.")
    ] = None,
    apply: Annotated[bool, typer.Option("--apply", help="Revert the transaction, after a restore point.")] = False,
    skip_conflicts: Annotated[
        bool, typer.Option("--skip-conflicts", help="Leave conflicting values as they are, and revert the rest.")
    ] = False,
    skip_table: Annotated[
        list[str] | None, typer.Option(help="Keep the transaction's changes to this table. Can be repeated.")
    ] = None,
    limit: Annotated[int, typer.Option(min=1, max=10_000, help="Most transactions, rows or conflicts to show.")] = 20,
    url: Annotated[str | None, typer.Option(help="A superuser's URL of the primary, without Kubernetes.")] = None,
    store: Store = None,
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    folder: Annotated[
        Path | None, typer.Option(help="Directory with space for a copy of the data. Defaults to the temporary one.")
    ] = None,
    timeout: Timeout = 6 * 3600.0,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    """Undo one transaction and keep later writes.

    Lists the transactions that changed the most rows, or previews the undo of one. Nothing changes without --apply.
    Needs a physical backup and a WAL archive. Exits with 1 if conflicts stop the undo.
    """
    from matriarch.cli.kubernetes.log_entries import parse_since

    as_json, skip_tables = wants_json(output), tuple(skip_table or ())
    start = call_or_exit(lambda: parse_since(since, datetime.now(UTC)))
    modes.refuse_url_as_name(name, "--url")
    modes.refuse_unused_kubeconfig(name)
    if transaction is None:
        modes.refuse(context, _WITHOUT_TRANSACTION)
    elif not 3 <= transaction < 1 << 64:
        usage(f"{transaction} is not a transaction ID.")
    if name is not None:
        modes.refuse(context, _WITH_NAME)
        from matriarch.cli.kubernetes import undo as in_kubernetes

        in_kubernetes.undo(
            name, namespace, since=start, limit=limit, transaction=transaction, apply=apply,
            skip_conflicts=skip_conflicts, skip_tables=skip_tables, timeout=timeout, as_json=as_json,
        )  # fmt: skip
        return
    if modes.is_sqlite(url):
        usage("Undo needs PostgreSQL with a WAL archive. For SQLite, use `matriarch restore --table`.")
    if url is None or store is None:
        usage("Give the NAME of a cluster, or --url and --store.")
    modes.refuse(context, {"namespace": "--namespace requires NAME."})
    from matriarch.cli.standalone.undo import LocalUndo
    from matriarch.undo.run import UndoRequest

    local = LocalUndo(url, store, endpoint, key_file or [], folder, timeout, as_json)
    if transaction is None:
        local.list_transactions(start, limit)
    else:
        local.undo(UndoRequest(transaction, apply, skip_conflicts, skip_tables, limit))
