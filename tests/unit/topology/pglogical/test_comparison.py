"""When a differing row counts as divergent."""

from __future__ import annotations

import pytest

from matriarch.topology.pglogical.compare.comparison import MAX_READS, judge
from matriarch.topology.pglogical.compare.rows import Version, Versions

A = Version(hash=1, xmin=10)
B = Version(hash=2, xmin=10)


@pytest.mark.parametrize(
    ("reads", "verdict"),
    [
        ([(A, None), (A, Version(1, 77))], "equal"),
        ([(A, None), (A, None)], "unknown"),  # The second writer may have received the row and deleted it.
        ([(A, None), (A, None), (None, None)], "equal"),
        ([(A, None)] * 3, "divergent"),
        ([(A, A, B)] * 3, "divergent"),
        ([(A, B), (A, B), (Version(1, 11), B)], "unknown"),  # rewritten with the same values
        ([(Version(n, n), Version(n - 1, n)) for n in range(MAX_READS)], "equal"),  # a busy counter
        ([(Version(n, n), None) for n in range(MAX_READS)], "divergent"),
    ],
)
def test_judge(reads: list[Versions], verdict: str) -> None:
    assert judge(reads) == verdict
