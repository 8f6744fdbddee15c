"""Print the chains of change sets in a store, and the times that they can restore."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from matriarch.cli import terminal
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common import console
from matriarch.common.errors import Refused
from matriarch.decide.sqlite.pages import Chain, format_time
from matriarch.local.sqlite_chains import list_chains
from matriarch.repository.stores.base import Store


def show_chains(access: StoreAccess, store: Store, *, as_json: bool) -> None:
    """Print the times that can be restored, from the listing alone. Exit with 1 if a change set is missing."""
    chains = access.call(lambda: list_chains(store), "listing the changes")
    if not chains:
        raise Refused(
            "--recovery shows the changes that `matriarch serve --continuous` stores, and this store has none. "
            "`matriarch backups` lists the SQLite backups.",
            reason="Usage",
        )
    documents = [chain_json(backup, each, each.restorable_until) for backup, each in chains]
    missing = [each.missing for _, each in chains if each.missing]
    if as_json:
        terminal.show_json({"chains": documents, "gaps": missing})
    else:
        print_chains(documents)
        for key in missing:
            console.note(f"gap: the change set {key} is missing")
    if missing:
        raise SystemExit(terminal.Exit.DEGRADED)


def chain_json(backup: str, chain: Chain, until: datetime | None) -> dict[str, Any]:
    return {
        "backup": backup,
        "folder": chain.folder,
        "changeSets": len(chain.change_sets),
        "from": format_time(chain.start),
        "to": format_time(until) if until else None,
    }


def print_chains(chains: Sequence[dict[str, Any]]) -> None:
    """Print the results of `chain_json`."""
    if chains:
        rows = [(row["backup"], str(row["changeSets"]), row["from"], row["to"] or "-") for row in chains]
        terminal.show(terminal.table(("CHANGES AFTER", "CHANGE SETS", "FROM", "RESTORABLE TO"), rows))
