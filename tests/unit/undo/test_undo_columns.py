"""Which later changes to a column stop the undo of a transaction."""

from __future__ import annotations

import pytest

from matriarch.undo.catalog import Column
from matriarch.undo.revert.plan import changed_columns


def column(type_name: str = "text", name: str = "a", number: int = 1) -> Column:
    return Column(number, name, type_name, generated=None, is_always_identity=False, type_members=[], version=None)


@pytest.mark.parametrize(
    ("old", "new", "changed"),
    [
        ("character varying(9)", "character varying(10)", []),
        ("character varying(9)", "text", []),
        ("numeric(8,2)", "numeric(12,2)", []),
        ("numeric(8,2)", "numeric(12,0)", ["a"]),
        ("numeric", "text", ["a"]),
        ("text", "character varying(9)", ["a"]),
        ("timestamp without time zone", "timestamp with time zone", ["a"]),
    ],
)
def test_only_a_wider_type_without_a_rewrite_keeps_the_values(old, new, changed):
    assert changed_columns([column(old)], [column(new)], is_rewritten=False) == changed
    assert changed_columns([column(old)], [column(new)], is_rewritten=True) == ["a"]


@pytest.mark.parametrize(
    ("now", "changed"),
    [([column(name="b")], []), ([column(name="b"), column(number=2)], ["a"]), ([column(number=2)], ["a"])],
)
def test_a_column_may_be_renamed_but_not_replaced(now, changed):
    assert changed_columns([column()], now, is_rewritten=False) == changed
