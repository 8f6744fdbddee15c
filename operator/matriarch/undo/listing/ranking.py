"""Choose the entries of the list from a stream of commits. Pure.

Commits that remove a table or a column are always listed. The others compete by their number of rows. Similar commits
in quick succession form a run, so that a loop becomes visible and routine traffic takes one line.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from matriarch.postgres.lsn import parse_lsn
from matriarch.reports.undo import ListedTransaction, Removal, TableChanges, TransactionList

RUN_GAP = timedelta(seconds=3)  # A longer pause ends a run.
RUN_COMMITS = 5  # the shortest run
_LARGE = 1000  # A commit with more rows is also listed by itself, as is one with `_UNUSUAL` times its run's average.
_UNUSUAL = 3

_Shape = frozenset[tuple[str, str]]  # the tables that a commit changed, each with a verb
_Parents = Mapping[str, Mapping[str, set[str]]]  # the referenced tables, by database and table


class _Largest:
    def __init__(self, limit: int) -> None:
        self.seen = 0
        self._limit = limit
        self._heap: list[tuple[int, int, ListedTransaction]] = []

    def add(self, entry: ListedTransaction) -> None:
        self.seen += 1
        push = heapq.heappush if len(self._heap) < self._limit else heapq.heappushpop
        push(self._heap, (entry.rows, entry.id, entry))

    @property
    def entries(self) -> list[ListedTransaction]:
        return [entry for _, _, entry in sorted(self._heap, reverse=True)]


@dataclass(eq=False, slots=True)
class _Run:
    first: ListedTransaction
    since: str
    until: str = ""
    commits: int = 0
    rows: dict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    removals: dict[Removal, None] = field(default_factory=dict)
    members: dict[_Shape, _Largest] = field(default_factory=dict)

    def add(self, entry: ListedTransaction) -> None:
        # Commit times are not quite in the order of the WAL.
        self.since, self.until = min(self.since, entry.committed), max(self.until, entry.until)
        self.commits += entry.commits
        self.removals |= dict.fromkeys(entry.removals)
        for table in entry.tables:
            self.rows[table.table].update(table.counts)

    def summary(self) -> ListedTransaction:
        return replace(
            self.first,
            committed=self.since,
            until=self.until,
            commits=self.commits,
            rows=sum(counts.total() for counts in self.rows.values()),
            tables=tuple(TableChanges(table=name, **counts) for name, counts in self.rows.items()),
            removals=tuple(self.removals),
        )


def rank(commits: Iterable[ListedTransaction], limit: int, parents: _Parents) -> TransactionList:
    """Return all removals, and up to `limit` other commits and as many runs, the largest first."""
    everything = _Largest(limit)
    single = _Largest(limit)
    runs = _Largest(limit)
    removing: list[ListedTransaction] = []
    removing_runs: list[ListedTransaction] = []
    open_runs: dict[Hashable, _Run] = {}

    def close(run: _Run) -> None:
        whole = run.summary()
        if whole.removals and run.commits > 1:
            removing_runs.append(whole)
        elif run.commits >= RUN_COMMITS:
            runs.add(whole)
        for similar in run.members.values():
            for member in similar.entries:
                if similar.seen < RUN_COMMITS or member.rows > min(_LARGE, _UNUSUAL * whole.rows / run.commits):
                    single.add(member)

    for commit in commits:
        shape = frozenset((table.table, verb) for table in commit.tables for verb in table.counts)
        keys = _run_keys(commit, shape, parents)
        ended_by = datetime.fromisoformat(commit.committed) - RUN_GAP
        for key in keys:
            if (old := open_runs.get(key)) and datetime.fromisoformat(old.until) < ended_by:
                close(old)
                open_runs = {other: run for other, run in open_runs.items() if run is not old}
        run = next((open_runs[key] for key in keys if key in open_runs), None) or _Run(commit, commit.committed)
        run.add(commit)
        for key in keys:
            open_runs.setdefault(key, run)
        if commit.removals:
            removing.append(commit)
        else:
            everything.add(commit)
            run.members.setdefault(shape, _Largest(limit)).add(commit)
    for run in dict.fromkeys(open_runs.values()):
        close(run)
    shown = everything if everything.seen <= limit else single
    return TransactionList(
        transactions=_largest_first([*shown.entries, *removing]),
        runs=_largest_first([*_join_loops(runs.entries), *removing_runs]),
    )


def _largest_first(entries: list[ListedTransaction]) -> tuple[ListedTransaction, ...]:
    return tuple(sorted(entries, key=lambda entry: (entry.rows, entry.id), reverse=True))


def _run_keys(commit: ListedTransaction, shape: _Shape, parents: _Parents) -> list[Hashable]:
    """Commits are similar if they share a key. Deletes are compared by the tables where their cascades began."""
    if commit.removals:
        return [commit.database]
    deleted = sorted(table.table for table in commit.tables if table.deleted)
    if deleted and not any(table.inserted for table in commit.tables):
        referenced = parents.get(commit.database, {})
        origins = [name for name in deleted if referenced.get(name, set()).isdisjoint(deleted)]
        return [(commit.database, name) for name in origins or deleted]
    return [(commit.database, shape)]


def _join_loops(runs: list[ListedTransaction]) -> list[ListedTransaction]:
    """Join the runs of a loop that commits several times for each item, such as an update and then a delete."""
    loops: dict[tuple[str, int], list[_Run]] = defaultdict(list)
    for run in sorted(runs, key=lambda each: parse_lsn(each.lsn)):
        same_length = loops[run.database, run.commits]
        tables = {table.table for table in run.tables}
        loop = next((each for each in same_length if run.committed < each.until and tables & each.rows.keys()), None)
        if loop is None:
            same_length.append(loop := _Run(run, run.committed))
        loop.add(run)
    return [loop.summary() for same_length in loops.values() for loop in same_length]
