"""Which tables are left to pg_dump, whatever their size. See also tests/postgres/backup/logical/."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql.dump import large_tables
from matriarch.backup.postgresql.logical.fingerprint import DumpedTable


@pytest.mark.parametrize(
    ("table", "plain"),
    [
        (DumpedTable("public", "t", ("a",), unlogged=False), True),
        (DumpedTable("public", "t", (), unlogged=False), False),
        (DumpedTable("public", "t", ("a",), unlogged=False, money=True), False),
        (DumpedTable("public", "t", ("a",), unlogged=False, moves_within="public.root"), False),
        (DumpedTable("public", "t\n\\! id", ("a",), unlogged=False), False),
        (DumpedTable("public", "t", ("a\r",), unlogged=False), False),
    ],
)
def test_what_is_left_to_pg_dump(table: DumpedTable, *, plain: bool) -> None:
    assert large_tables._is_plain(table) is plain


def test_names_are_quoted() -> None:
    one = large_tables.LargeTable(DumpedTable('a"b', "C d", ("x",), unlogged=False), ("x", "Y"))
    assert one.head == '"a""b"."C d" ("x", "Y")'
