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
_LARGE_ROWS = 1000  # A commit with more rows is also listed by itself.
_UNUSUAL_FACTOR = 3  # So is a commit that exceeds its run's average by this factor.

_Shape = frozenset[tuple[str, str]]  # the tables that a commit changed, each with a verb
_Parents = Mapping[str, Mapping[str, set[str]]]  # the referenced tables, by database and table


class _Largest:
    """Keep the `limit` entries with the most rows, and count all entries."""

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
        self.since = min(self.since, entry.committed)
        self.until = max(self.until, entry.until)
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
    all_commits = _Largest(limit)
    notable_commits = _Largest(limit)
    runs = _Largest(limit)
    removing_commits: list[ListedTransaction] = []
    removing_runs: list[ListedTransaction] = []
    open_runs: dict[Hashable, _Run] = {}

    def close(run: _Run) -> None:
        summary = run.summary()
        if summary.removals and run.commits > 1:
            removing_runs.append(summary)
        elif run.commits >= RUN_COMMITS:
            runs.add(summary)
        notable_rows = min(_LARGE_ROWS, _UNUSUAL_FACTOR * summary.rows / run.commits)
        for similar in run.members.values():
            for member in similar.entries:
                if similar.seen < RUN_COMMITS or member.rows > notable_rows:
                    notable_commits.add(member)

    for commit in commits:
        shape = frozenset((table.table, verb) for table in commit.tables for verb in table.counts)
        keys = _run_keys(commit, shape, parents)
        ended_by = datetime.fromisoformat(commit.committed) - RUN_GAP
        for key in keys:
            if (ended_run := open_runs.get(key)) and datetime.fromisoformat(ended_run.until) < ended_by:
                close(ended_run)
                open_runs = {run_key: run for run_key, run in open_runs.items() if run is not ended_run}
        run = next((open_runs[key] for key in keys if key in open_runs), None) or _Run(commit, commit.committed)
        run.add(commit)
        for key in keys:
            open_runs.setdefault(key, run)
        if commit.removals:
            removing_commits.append(commit)
        else:
            all_commits.add(commit)
            run.members.setdefault(shape, _Largest(limit)).add(commit)
    for run in dict.fromkeys(open_runs.values()):
        close(run)
    shown = all_commits if all_commits.seen <= limit else notable_commits
    return TransactionList(
        transactions=_largest_first([*shown.entries, *removing_commits]),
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
    for run in sorted(runs, key=lambda entry: parse_lsn(entry.lsn)):
        same_length = loops[run.database, run.commits]
        tables = {table.table for table in run.tables}
        for loop in same_length:
            if run.committed < loop.until and not tables.isdisjoint(loop.rows):
                break
        else:
            loop = _Run(run, run.committed)
            same_length.append(loop)
        loop.add(run)
    return [loop.summary() for same_length in loops.values() for loop in same_length]
