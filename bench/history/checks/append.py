"""Check list-append transactions, whose reads reveal the order of the writes.

An element is appended once, so a list names its writers in order. From that follow the dependencies among transactions:
one installed the next version (ww), read a version (wr), or read what was replaced (rw); "ended before the other began"
(rt) comes from the stamps. The anomalies and their names are those of Adya's thesis, found by the rules that Kingsbury
and Alvaro published for Elle. Cycles with rt are judged up to one rw: strong snapshot isolation, which a single
PostgreSQL gives, forbids those; chains of several rw may run against real time even under `serializable`.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from bench.history.checks.cycles import components, path, union, within
from bench.history.ops import Op, Verdict, Violation

Element = tuple[str, int]
Edges = dict[int, set[int]]
MAX_VIOLATIONS = 10  # violations reported per rule


@dataclass(slots=True)
class _Analysis:
    """The indexed history, and the violations found so far."""

    workload: str
    txns: dict[int, Op]
    writer: dict[Element, int] = field(default_factory=dict)
    last: dict[tuple[int, str], int] = field(default_factory=dict)  # (transaction, list) -> its last element
    reads: list[tuple[int, str, list[int]]] = field(default_factory=list)  # without the reader's own elements
    found: list[Violation] = field(default_factory=list)
    counts: dict[str, int] = field(default_factory=dict)

    def report(self, rule: str, text: str, *ops: int) -> None:
        self.counts[rule] = self.counts.get(rule, 0) + 1
        if self.counts[rule] <= MAX_VIOLATIONS:
            self.found.append(Violation(self.workload, rule, text, ops))


def check(
    ops: Sequence[Op],
    final: Mapping[str, Sequence[int]],
    *,
    workload: str,
    serializable: bool,
    stale_allowed: Sequence[tuple[int, int]] = (),
) -> Verdict:
    """Operations of kind `txn`; their value is a list of ["a", list, element] and ["r", list, elements].

    `final`: every list at the end. `serializable`: the isolation level was that one, else repeatable read, under which
    PostgreSQL gives snapshot isolation and cycles of several rw are allowed. `stale_allowed`: spans of boot time in
    which a deposed primary may answer; cycles against real time are not judged there.
    """
    analysis = _Analysis(workload, {op.id: op for op in ops if op.workload == workload and op.kind == "txn"})
    _index_history(analysis)
    lost = _check_elements(analysis, final)
    order = _version_orders(analysis, final)
    ww, wr, rw = _dependencies(analysis, order)
    _report_cycles(analysis, ww, wr, rw, serializable=serializable, allowed=stale_allowed)
    return Verdict(tuple(analysis.found), lost, {"txns": len(analysis.txns)})


def _index_history(analysis: _Analysis) -> None:
    for op in analysis.txns.values():
        appends: dict[str, list[int]] = {}
        first_reads: dict[str, list[int]] = {}
        for action, name, value in op.value:
            if action == "a":
                appends.setdefault(name, []).append(value)
                analysis.writer[name, value] = op.id
                analysis.last[op.id, name] = value
            elif op.ok:
                own_appends = appends.get(name, [])
                before = list(value[: len(value) - len(own_appends)])
                if list(value[len(before) :]) != own_appends or first_reads.setdefault(name, before) != before:
                    analysis.report(
                        "internal", f"list {name}: {value} does not fit what the transaction did before", op.id
                    )
        analysis.reads += [(op.id, name, before) for name, before in first_reads.items()]


def _check_elements(analysis: _Analysis, final: Mapping[str, Sequence[int]]) -> int:
    """Report lost, aborted, unexpected, duplicate and intermediate elements. Return the number of lost ones."""
    lost = 0
    present = {(name, value) for name, values in final.items() for value in values}
    for (name, value), writer in analysis.writer.items():
        if analysis.txns[writer].ok and (name, value) not in present:
            lost += 1
            analysis.report("lost", f"list {name}: {value} was acknowledged and is gone", writer)
    observations: list[tuple[int | None, str, Sequence[int]]] = [
        *analysis.reads,
        *((None, n, v) for n, v in final.items()),
    ]
    for reader, name, values in observations:
        ops = () if reader is None else (reader,)
        if len(set(values)) != len(values):
            analysis.report("duplicate", f"list {name} has an element twice: {list(values)[-MAX_VIOLATIONS:]}", *ops)
        for value in values:
            writer_of = analysis.writer.get((name, value))
            if writer_of is None:
                analysis.report("unexpected", f"list {name}: no client wrote {value}", *ops)
            elif analysis.txns[writer_of].outcome == "fail":
                analysis.report(
                    "G1a", f"list {name}: {value} was read, and its transaction was refused", writer_of, *ops
                )
        if reader is not None and values:
            writer_of = analysis.writer.get((name, values[-1]))
            if writer_of not in (None, reader) and analysis.last[writer_of, name] != values[-1]:
                analysis.report("G1b", f"list {name}: {values[-1]} is the middle of its transaction", writer_of, reader)
    return lost


def _version_orders(analysis: _Analysis, final: Mapping[str, Sequence[int]]) -> dict[str, list[int]]:
    """Return the longest observed version of each list. Report and drop reads that are not a prefix of it."""
    order = {name: list(values) for name, values in final.items()}
    for _, name, values in analysis.reads:
        if len(values) > len(order.get(name, [])):
            order[name] = list(values)
    prefix_reads = []
    for reader, name, values in analysis.reads:
        if order.get(name, [])[: len(values)] == values:
            prefix_reads.append((reader, name, values))
        else:
            analysis.report(
                "order", f"list {name}: {values[-MAX_VIOLATIONS:]} is not a prefix of what was seen later", reader
            )
    for name, end in final.items():
        if order[name][: len(end)] != list(end):
            analysis.report(
                "order", f"list {name}: the end, {list(end)[-MAX_VIOLATIONS:]}, is not a prefix of what was read"
            )
        elif len(order[name]) > len(end):
            vanished = order[name][len(end) :]
            analysis.report(
                "undone",
                f"list {name}: {vanished[:MAX_VIOLATIONS]} were read and are gone",
                analysis.writer.get((name, vanished[0]), 0),
            )
    analysis.reads = prefix_reads
    return order


def _dependencies(analysis: _Analysis, order: Mapping[str, list[int]]) -> tuple[Edges, Edges, Edges]:
    ww: Edges = {}
    wr: Edges = {}
    rw: Edges = {}

    def edge(edges: Edges, a: int | None, b: int | None) -> None:
        if a is not None and b is not None and a != b:
            edges.setdefault(a, set()).add(b)

    for name, values in order.items():
        writers = [analysis.writer.get((name, v)) for v in values]
        for before, after in itertools.pairwise(writers):
            edge(ww, before, after)
    for reader, name, values in analysis.reads:
        versions = order.get(name, [])
        if values:
            edge(wr, analysis.writer.get((name, values[-1])), reader)
        later_writers = (analysis.writer.get((name, value)) for value in versions[len(values) :])
        following = next((writer for writer in later_writers if writer not in (None, reader)), None)
        edge(rw, reader, following)
    return ww, wr, rw


def _real_time(txns: Iterable[Op]) -> Edges:
    """Return the real-time edges. They pass through time nodes (negative IDs) to keep the graph's size linear."""
    ended = sorted((op.ended, op.id) for op in txns if op.ok and op.ended is not None)
    edges: Edges = {}
    position = -1
    by_start = sorted(txns, key=lambda op: op.invoked)
    for index, (_, op) in enumerate(ended):
        time_node = -index - 1
        edges.setdefault(op, set()).add(time_node)
        if index:
            edges.setdefault(time_node + 1, set()).add(time_node)
    for begun in by_start:
        while position + 1 < len(ended) and ended[position + 1][0] < begun.invoked:
            position += 1
        if position >= 0:
            edges.setdefault(-position - 1, set()).add(begun.id)
    return edges


def _report_cycles(
    analysis: _Analysis, ww: Edges, wr: Edges, rw: Edges, *, serializable: bool, allowed: Sequence[tuple[int, int]]
) -> None:
    def may_be_stale(op: Op) -> bool:
        return op.ended is not None and any(start <= op.ended <= end for start, end in allowed)

    rt = _real_time([op for op in analysis.txns.values() if not may_be_stale(op)])
    reported: set[frozenset[int]] = set()

    def report(rule: str, cycle: Sequence[int]) -> None:
        members = frozenset(n for n in cycle if n > 0)
        if members not in reported:
            reported.add(members)
            analysis.report(rule, "cycle " + " → ".join(_name(n) for n in cycle if n > 0), *sorted(members))

    for rule, graph in (("G0", ww), ("G1c", union(ww, wr)), ("G1c-realtime", union(ww, wr, rt))):
        for group in components(graph):
            report(rule, path(within(graph, group), group[0], group[0]) or group)
    without_rw = union(ww, wr, rt)
    all_edges = union(ww, wr, rw, rt)
    for group in components(all_edges):
        inside = within(without_rw, group)
        for reader in group:
            for writer in rw.get(reader, set()) & set(group):
                if (return_path := path(inside, writer, reader)) is not None:
                    uses_real_time = any(n < 0 for n in return_path)
                    report("G-single-realtime" if uses_real_time else "G-single", [reader, *return_path])
    if serializable:
        for group in components(union(ww, wr, rw)):
            cycle = path(within(union(ww, wr, rw), group), group[0], group[0]) or group
            report("G2", cycle)


def _name(op: int) -> str:
    return f"T{op}"
