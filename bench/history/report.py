"""Format the results of a run: faults, write outages and lost writes. Pure."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from typing import Any

HEADER = (
    "faults",
    "pieces",
    "rounds",
    "epochs",
    "operations",
    "acknowledged",
    "unknown",
    "lost",
    "median outage, s",
    "longest outage, s",
    "longest until whole, s",
)


def table(results: Sequence[Mapping[str, Any]]) -> str:
    """Format a state file's results as Markdown. `lost` covers the entire pieces that contained the fault.

    `epochs` counts elections, planned switchovers and reclaims.
    """
    rows: dict[str, list[tuple[Mapping[str, Any], Mapping[str, Any]]]] = {}
    for result in results:
        for entry in result["rounds"]:
            rows.setdefault(entry["faults"], []).append((result, entry))
    lines = ["| " + " | ".join(HEADER) + " |", "|---" + "|---:" * (len(HEADER) - 1) + "|"]
    # Single faults first, then pairs.
    lines += [_row(name, rows[name]) for name in sorted(rows, key=lambda n: ("+" in n, n))]
    if rows:
        lines.append(_row("all", [pair for pairs in rows.values() for pair in pairs]))
    return "\n".join(lines)


def _row(name: str, pairs: Sequence[tuple[Mapping[str, Any], Mapping[str, Any]]]) -> str:
    pieces = {id(result): result for result, _ in pairs}.values()
    rounds = [entry for _, entry in pairs]
    outages = [entry["outage"] for entry in rounds]
    longest_recovery = max(entry["whole_after"] for entry in rounds)

    def total(key: str) -> str:
        return format(sum(entry.get(key, 0) for entry in rounds), ",")

    cells = (
        name,
        str(len(pieces)),
        str(len(rounds)),
        total("epochs"),
        total("operations"),
        total("acknowledged"),
        total("unknown"),
        str(sum(piece["lost"] for piece in pieces)),
        f"{statistics.median(outages):.2f}",
        f"{max(outages):.2f}",
        f"{longest_recovery:.0f}",
    )
    return "| " + " | ".join(cells) + " |"


def summary(results: Sequence[Mapping[str, Any]]) -> str:
    """Summarize a run: the totals, followed by every failure."""
    failed = [piece for piece in results if piece["lost"] or piece["violations"] or piece["stuck"]]
    hours = sum(piece["seconds"] for piece in results) / 3600
    lost = sum(piece["lost"] for piece in results)
    stuck = sum(bool(piece["stuck"]) for piece in results)
    totals = f"{len(results)} pieces in {hours:.2f} h, {len(failed)} of them wrong"
    lines = [f"{totals}; {lost} acknowledged operations lost, {stuck} times stuck"]
    for piece in failed:
        lines.append(f"piece {piece['seed']}/{piece['index']}, kept in {piece['kept']}:")
        lines += [f"  {violation}" for violation in piece["violations"][:10]]
        if piece["stuck"]:
            lines.append(f"  stuck: {piece['stuck']}")
    for piece in results:
        if missing := piece.get("missing"):
            lines.append(f"piece {piece['seed']}/{piece['index']}, transitions that could not be judged:")
            lines += [f"  {text}" for text in missing]
    return "\n".join(lines)
