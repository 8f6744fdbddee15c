"""Serialize failover benchmark runs as JSON lines, and format their summaries. Pure."""

from __future__ import annotations

import json
import math
import statistics
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from bench.common.write_gaps import Figures


@dataclass(frozen=True, slots=True)
class Record:
    """One run. Times in seconds; `back` is false if writes had not resumed by the end of the run."""

    product: str  # "matriarch", "patroni", "cloudnative-pg"
    settings: str  # the relevant settings, or "" for the product's defaults
    fault: str
    outage_s: float
    back: bool
    slowest_client_s: float
    before_s: float  # the baseline: the longest gap before the fault
    acknowledged: int
    failed: int
    unknown: int
    lost: int
    healed: bool = True  # recovered without manual intervention
    read: bool = True  # false if the database could not be checked for lost writes
    errors: Mapping[str, int] = field(default_factory=dict)
    at: str = ""
    revision: str = ""
    load: float = 0.0  # the host's one-minute load average
    new_connection_outage_s: float | None = None  # of a client that connects for every write, if there was one
    timed_out: bool = False  # the fault was undone before writes resumed, so the outage depends on that time limit

    @property
    def contender(self) -> str:
        return f"{self.product} {self.settings}".strip()


def record(
    metrics: Figures,
    *,
    product: str,
    settings: str,
    fault: str,
    healed: bool,
    read: bool,
    at: str,
    revision: str,
    load: float,
    timed_out: bool = False,
) -> Record:
    """Build the stored record from a run's metrics."""
    return Record(
        product=product,
        settings=settings,
        fault=fault,
        outage_s=round(metrics.gap.seconds, 4),
        back=not metrics.gap.open_end,
        slowest_client_s=round(metrics.slowest_client, 4),
        before_s=round(metrics.gap_before, 4),
        acknowledged=metrics.acknowledged,
        failed=metrics.failed,
        unknown=metrics.unknown,
        lost=len(metrics.lost),
        healed=healed,
        read=read,
        errors=metrics.errors,
        at=at,
        revision=revision,
        load=round(load, 1),
        new_connection_outage_s=None if metrics.new_connection_gap is None else round(metrics.new_connection_gap, 4),
        timed_out=timed_out,
    )


def line(entry: Record) -> str:
    """Serialize a record as one line, including the newline."""
    return json.dumps(asdict(entry)) + "\n"


def parse(lines: Iterable[str]) -> list[Record]:
    """Parse a results file. Raises ValueError or TypeError for an invalid line."""
    return [Record(**json.loads(text)) for text in lines if text.strip()]


def percentile(values: Sequence[float], share: float) -> float:
    """Return the nearest-rank percentile for a `share` from 0 to 1.

    Raises ValueError without values.
    """
    if not values:
        message = "no values, no percentile"
        raise ValueError(message)
    return sorted(values)[max(0, math.ceil(share * len(values)) - 1)]


def summary(fault: str, runs: Sequence[Record]) -> dict[str, Any]:
    """Summarize the runs of one fault on one contender. Raises ValueError if there are none."""
    outages = [run.outage_s for run in runs]
    connecting = [run.new_connection_outage_s for run in runs if run.new_connection_outage_s is not None]
    return {
        "fault": fault,
        "runs": len(runs),
        "p50_s": round(statistics.median(outages), 3) if outages else percentile(outages, 0.5),
        "p95_s": round(percentile(outages, 0.95), 3),
        "max_s": round(max(outages), 3),
        "acknowledged": sum(run.acknowledged for run in runs),
        "lost": sum(run.lost for run in runs),
        "unknown": sum(run.unknown for run in runs),
        "failed": sum(run.failed for run in runs),
        "product": runs[0].product,
        "settings": runs[0].settings,
        "not_back": sum(not run.back for run in runs),
        "not_healed": sum(not run.healed for run in runs),
        "not_read": sum(not run.read for run in runs),
        "each_s": [round(outage, 3) for outage in outages],
        "new_connection_p50_s": round(statistics.median(connecting), 3) if connecting else None,
    }


def by_fault(records: Iterable[Record]) -> dict[str, list[Record]]:
    """Group the records by fault, in the order of each fault's first run."""
    groups: dict[str, list[Record]] = {}
    for entry in records:
        groups.setdefault(entry.fault, []).append(entry)
    return groups


EMPTY_CELL = "–"
HEADER = ("fault", "runs", "p50", "p95", "max", "acknowledged", "lost", "unknown", "connect-p50")


def readable(records: Iterable[Record]) -> str:
    """Format one contender's runs as a text table with one row per fault. Times are in seconds."""
    rows: list[tuple[str, ...]] = [HEADER]
    for fault, runs in by_fault(records).items():
        stats = summary(fault, runs)
        times = (f"{stats[key]:.2f}" for key in ("p50_s", "p95_s", "max_s"))
        counts = (f"{stats['acknowledged']:,}", str(stats["lost"]), str(stats["unknown"]))
        connecting = EMPTY_CELL if stats["new_connection_p50_s"] is None else f"{stats['new_connection_p50_s']:.2f}"
        rows.append((fault, str(stats["runs"]), *times, *counts, connecting))
    return _align_columns(rows)


def _align_columns(rows: Sequence[Sequence[str]]) -> str:
    """Align the first column to the left, and the others to the right."""
    label_width, *widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = []
    for label, *values in rows:
        cells = [value.rjust(width) for value, width in zip(values, widths, strict=True)]
        lines.append("  ".join([label.ljust(label_width), *cells]))
    return "\n".join(lines)


def markdown(records: Sequence[Record], faults: Sequence[str]) -> str:
    """Return a Markdown table with a row for each fault and a column for each contender, Matriarch first."""
    contenders = sorted(
        {entry.contender for entry in records}, key=lambda name: (not name.startswith("matriarch"), name)
    )
    lines = [_row("fault", *contenders), "|---" + "|---:" * len(contenders) + "|"]
    for fault in faults:
        cells = []
        for name in contenders:
            runs = [entry for entry in records if (entry.contender, entry.fault) == (name, fault)]
            cells.append(_cell(runs))
        if any(cell != EMPTY_CELL for cell in cells):
            lines.append(_row(fault, *cells))
    totals = []
    for name in contenders:
        runs = [entry for entry in records if entry.contender == name]
        unread = sum(not entry.read for entry in runs)
        lost = sum(entry.lost for entry in runs)
        acknowledged = sum(entry.acknowledged for entry in runs)
        note = f" ({unread} could not be read)" if unread else ""
        totals.append(f"{lost} of {acknowledged:,}{note}")
    return "\n".join([*lines, _row("**lost of acknowledged**", *totals)])


def _row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def _cell(runs: Sequence[Record]) -> str:
    if not runs:
        return EMPTY_CELL
    stats = summary(runs[0].fault, runs)
    text = f"**{stats['p50_s']:.2f}** / {stats['p95_s']:.2f} / {stats['max_s']:.2f} ({stats['runs']})"
    if stats["new_connection_p50_s"] is not None:
        text += f", new connections {stats['new_connection_p50_s']:.2f}"
    notes = {"never came back": stats["not_back"], "by hand": stats["not_healed"], "lost": stats["lost"]}
    notes["timed out"] = sum(run.timed_out for run in runs)
    return text + "".join(f", {count} {note}" for note, count in notes.items() if count)
