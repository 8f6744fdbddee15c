"""Table names as people type them."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Refused
from matriarch.decide.restore.table_names import TableName, copy_names, resolve_tables

TABLES = [
    *(TableName("public", name) for name in ("User", "user", "APIKey", 'a."b', "log", "old.log")),
    TableName("old", "log"),
]


@pytest.mark.parametrize(
    ("typed", "index"),
    [("User", 0), ('public."User"', 0), ("user", 1), ("apikey", 2), ('a."b', 3), ('"a.""b"', 3), ('"old".log', 6)],
)
def test_a_name_finds_one_table(typed: str, index: int) -> None:
    assert resolve_tables([typed, typed], TABLES) == [TABLES[index]]


@pytest.mark.parametrize(
    ("typed", "reason"),
    [("log", "BadSpec"), ("old.log", "BadSpec"), ("USER", "BadSpec"), ("old.User", "TableNotFound")],
)
def test_a_table_is_never_guessed(typed: str, reason: str) -> None:
    with pytest.raises(Refused) as caught:
        resolve_tables([typed], TABLES)
    assert caught.value.reason == reason


def test_copies_have_distinct_names() -> None:
    logs = [TableName("a", "log"), TableName("b", "log")]
    assert copy_names(logs) == ["a_log", "b_log"]
    for tables in ([*logs, TableName("c", "a_log")], [TableName(schema, "x" * 63) for schema in "ab"]):
        with pytest.raises(Refused):
            copy_names(tables)


def test_a_table_that_a_restore_replaced_needs_its_schema():
    live = TableName("public", "Expense")
    kept = TableName("public_before_0d629ad32b", "Expense")
    assert resolve_tables(["Expense", kept.sql], [kept, live]) == [live, kept]
    with pytest.raises(Refused, match=kept.schema):
        resolve_tables(["Expense"], [kept])
