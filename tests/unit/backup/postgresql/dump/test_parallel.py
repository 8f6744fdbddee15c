"""Test that a table is split into page ranges of about the target size, with each page in exactly one."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.dump.parallel import split_pages


@pytest.mark.parametrize(
    ("pages", "size", "ranges"),
    [
        (0, 0, ((0, None),)),
        (100, 1000, ((0, None),)),
        (100, 1001, ((0, 50), (50, None))),
        (100, 3000, ((0, 33), (33, 66), (66, None))),
        (1, 9000, ((0, None),)),  # one large TOASTed row
        (0, 9000, ((0, None),)),  # no heap, or a server that cannot scan a page range
    ],
)
def test_table_is_split_by_size(pages: int, size: int, ranges: tuple[tuple[int, int | None], ...]) -> None:
    assert split_pages(pages, size, 1000) == ranges


@given(st.integers(0, 1 << 32), st.integers(0, 1 << 45))
def test_ranges_cover_every_page_once(pages: int, size: int) -> None:
    ranges = split_pages(pages, size, 1 << 36)
    assert ranges[0][0] == 0
    assert ranges[-1][1] is None
    assert all(end == first for (_, end), (first, _) in pairwise(ranges))
    assert all(first < end for first, end in ranges[:-1] if end is not None)
