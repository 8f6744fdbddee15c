"""Test the options of each pg_dump run, and the classification of its error messages."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql.dump import sql_dump
from matriarch.backup.postgresql.dump.large_tables import LargeTable
from matriarch.common.errors import Refused, Unavailable
from tests.unit.backup.postgresql.dumped_tables import dumped_table


def large_table(schema: str, name: str) -> LargeTable:
    return LargeTable(dumped_table(schema, name, ("i",)), ("i",))


def test_single_dump_is_used_without_large_tables() -> None:
    assert sql_dump._dump_options([]) == [[]]


def test_two_dumps_cover_each_section_once_and_exclude_large_table_rows() -> None:
    first, second = sql_dump._dump_options([large_table("public", "a"), large_table("S", 'b"*')])
    sections = [word for word in (*first, *second) if word.startswith("--section=")]
    assert sorted(sections) == ["--section=data", "--section=post-data", "--section=pre-data"]
    assert second == ["--section=post-data"]
    assert [w for w in first if "exclude" in w] == [
        '--exclude-table-data="public"."a"',
        '--exclude-table-data="S"."b""*"',
    ]


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        ("pg_dump: error: permission denied for large object 16400", "PermissionDenied"),
        ("pg_dump: error: query would be affected by row-level security policy for table t", "PermissionDenied"),
        ("pg_dump: error: aborting because of server version mismatch", "VersionUnsupported"),
        ("FATAL:  terminating connection due to conflict with recovery", "SourceChanged"),
        ('ERROR:  relation "t" does not exist', "SourceChanged"),
        ("pg_dump: error: canceling statement due to lock timeout", "SourceChanged"),
        ("pg_dump: error: unrecognized section name", "DumpFailed"),
    ],
)
def test_error_message_maps_to_reason(message: str, reason: str) -> None:
    error = sql_dump._explain(message)
    assert isinstance(error, Refused | Unavailable)
    assert error.reason == reason
    assert message in str(error)
