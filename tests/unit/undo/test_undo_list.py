"""Which commits the list groups, and the commands that it prints."""

from __future__ import annotations

from dataclasses import replace

import pytest
from typer.testing import CliRunner

from matriarch.cli.main import build_app
from matriarch.cli.undo_commands import restore_command, undo_command
from matriarch.cli.undo_options import UndoOptions
from matriarch.reports.undo import ListedTransaction, TableChanges
from matriarch.undo.listing.ranking import rank


def commit(second: int, table: str = "t", rows: int = 1) -> ListedTransaction:
    time = f"2026-03-01T02:00:{second:02}.000000Z"
    tables = (TableChanges(table=table, updated=rows),)
    return ListedTransaction(
        id=second, committed=time, until=time, lsn=f"0/{second}", database="app", rows=rows, tables=tables
    )


@pytest.mark.parametrize(
    ("commits", "runs", "single"),
    [
        ([commit(n) for n in range(5)], [(0, 5)], [4, 3, 2, 1, 0]),  # All fit into the list.
        ([commit(n) for n in (*range(6), *range(20, 25), 40)], [(0, 6), (20, 5)], [40]),
        ([commit(n, "ab"[n % 2]) for n in range(12)], [(1, 6), (0, 6)], []),
        ([commit(n, rows=30 if n == 4 else 1) for n in range(9)], [(0, 9)], [4]),
    ],
)
def test_runs(commits, runs, single):
    listing = rank(commits, limit=5, parents={})
    assert [(run.id, run.commits) for run in listing.runs] == runs
    assert [transaction.id for transaction in listing.transactions] == single


@pytest.mark.parametrize(("rows", "order"), [(30, [1, 9]), (6, [9, 1])])
def test_a_commit_with_most_of_its_runs_rows_is_listed_before_the_run(rows, order):
    listing = rank([commit(n, rows=rows if n == 4 else 1) for n in range(9)], limit=5, parents={})
    assert [entry.commits for entry in listing.entries] == order


def test_the_command_for_a_table_rewrite_is_a_span():
    assert "--all" in undo_command(replace(commit(1), drops_files=True), UndoOptions(url="db", store="backups"))


@pytest.mark.parametrize("url", ["postgresql://me:hunter/2@db/app", "postgresql://db/app?password=hunter2"])
def test_a_printed_command_has_no_password(url):
    options = UndoOptions(url=url, store="backups")
    assert "hunter" not in undo_command(commit(1), options) + restore_command(commit(1), options)


@pytest.mark.parametrize(
    "arguments",
    [
        "--all --table t",
        "--all --since 1h",
        "--until 2h",
        "--until soon",
        "--column c",
        "--table t --apply",
        "--transaction 9 --table t",
        "--transaction 9 --all",
        "--transaction 9 --apply --dry-run",
        "--scratch here",
    ],
)
def test_an_option_is_never_ignored(arguments):
    assert CliRunner().invoke(build_app(), ["undo", "orders", *arguments.split()]).exit_code == 2
