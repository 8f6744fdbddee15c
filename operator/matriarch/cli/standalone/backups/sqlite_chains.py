"""Print the chains of change sets in a store, and the times that they can restore."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from matriarch.cli import terminal
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common import console
from matriarch.common.errors import Refused
from matriarch.decide.sqlite.pages import Chain, Period, format_time
from matriarch.local.sqlite_chains import ListedChain, list_chains
from matriarch.repository.stores.base import Store


def show_chains(access: StoreAccess, store: Store, *, as_json: bool) -> None:
    """Print the times that can be restored, from the listing alone. Exit with 1 if a chain in `store` is broken."""

    def read_others() -> dict[str, list[ListedChain]]:
        """The chains of a lost machine can still be restored."""
        others = (folder for folder in access.open_generations() if folder.address != store.address)
        return {folder.address: chains for folder in others if (chains := list_chains(folder))}

    chains = access.call(lambda: list_chains(store), "listing the changes")
    others = access.call(read_others, "listing the changes")
    if not chains and not others:
        raise Refused(
            "--recovery shows the changes that `matriarch serve --continuous` stores, and this store has none. "
            "`matriarch backups` lists the SQLite backups.",
            reason="Usage",
        )
    if as_json:
        document = _generation_json(chains)
        if others:
            document["otherGenerations"] = [{"folder": name, **_generation_json(each)} for name, each in others.items()]
        terminal.show_json(document)
    else:
        _print_generation(chains)
        for address, each in others.items():
            terminal.show(console.printable(f"In the other generation {address}:"))
            _print_generation(each)
    if any(listed.fault for listed in chains):
        raise SystemExit(terminal.Exit.DEGRADED)


def _generation_json(chains: Sequence[ListedChain]) -> dict[str, Any]:
    rows = [row for listed in chains for row in chain_json(listed.backup, listed.chain, listed.periods)]
    gaps = dict.fromkeys(listed.bad_key for listed in chains if listed.bad_key)
    return {"chains": rows, "gaps": list(gaps)}


def _print_generation(chains: Sequence[ListedChain]) -> None:
    print_chains(_generation_json(chains)["chains"])
    for fault in dict.fromkeys(listed.fault for listed in chains if listed.fault):
        console.note(f"gap: {fault}")


def chain_json(backup: str, chain: Chain, periods: Sequence[Period]) -> list[dict[str, Any]]:
    """Return a row for each period. The last row also counts the change sets that cannot be restored."""

    def row(count: int, start: datetime, end: datetime | None) -> dict[str, Any]:
        return {
            "backup": backup,
            "folder": chain.folder,
            "changeSets": count,
            "from": format_time(start),
            "to": format_time(end) if end else None,
        }

    if not periods:
        return [row(len(chain.change_sets), chain.start, None)]
    rows = [row(period.change_sets, period.start, period.end) for period in periods]
    rows[-1]["changeSets"] += len(chain.change_sets) - len(chain.intact)
    return rows


def print_chains(chains: Sequence[dict[str, Any]]) -> None:
    """Print the results of `chain_json`."""
    if chains:
        rows = [(row["backup"], str(row["changeSets"]), row["from"], row["to"] or "-") for row in chains]
        terminal.show(terminal.table(("CHANGES AFTER", "CHANGE SETS", "FROM", "RESTORABLE TO"), rows))
