"""A table in stretches: every page is in exactly one, and they are about as big as wanted."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.dump.parallel import split_pages


@pytest.mark.parametrize(
    ("pages", "size", "found"),
    [
        (0, 0, ((0, None),)),
        (100, 1000, ((0, None),)),
        (100, 1001, ((0, 50), (50, None))),
        (100, 3000, ((0, 33), (33, 66), (66, None))),
        (1, 9000, ((0, None),)),  # one row of many pieces, elsewhere
        (0, 9000, ((0, None),)),  # no heap, or a server that can't read some pages alone
    ],
)
def test_stretches(pages: int, size: int, found: tuple[tuple[int, int | None], ...]) -> None:
    assert split_pages(pages, size, 1000) == found


@given(st.integers(0, 1 << 32), st.integers(0, 1 << 45))
def test_they_cover_every_page_once(pages: int, size: int) -> None:
    found = split_pages(pages, size, 1 << 36)
    assert found[0][0] == 0
    assert found[-1][1] is None
    assert all(end == first for (_, end), (first, _) in pairwise(found))
    assert all(first < end for first, end in found[:-1] if end is not None)
