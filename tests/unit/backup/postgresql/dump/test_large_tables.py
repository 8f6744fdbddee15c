"""Which tables are left to pg_dump, whatever their size. See also tests/postgres/backup/logical/."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql.dump import large_tables
from matriarch.backup.postgresql.logical.fingerprint import DumpedTable
from tests.unit.backup.postgresql.dumped_tables import dumped_table


@pytest.mark.parametrize(
    ("table", "plain"),
    [
        (dumped_table("public", "t", ("a",)), True),
        (dumped_table("public", "t", ()), False),
        (dumped_table("public", "t", ("a",), money=True), False),
        (dumped_table("public", "t", ("a",), moves_within="public.root"), False),
        (dumped_table("public", "t\n\\! id", ("a",)), False),
        (dumped_table("public", "t", ("a\r",)), False),
    ],
)
def test_unusual_tables_are_left_to_pg_dump(table: DumpedTable, *, plain: bool) -> None:
    assert large_tables._is_plain(table) is plain


def test_names_are_quoted() -> None:
    table = large_tables.LargeTable(dumped_table('a"b', "C d", ("x",)), ("x", "Y"))
    assert table.head == '"a""b"."C d" ("x", "Y")'
