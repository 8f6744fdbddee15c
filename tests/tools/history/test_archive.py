"""Detection of gaps in the WAL archive during history runs."""

from __future__ import annotations

import pytest

from bench.history.archiving import _describe_missing_wal


def reach(backup: str, timeline: int, last: str, gap: str | None = None) -> dict[str, object]:
    return {"backup": backup, "timeline": timeline, "lastLsn": last, "gap": gap}


@pytest.mark.parametrize(
    ("reaches", "lacks"),
    [
        pytest.param([reach("b", 1, "0/9000000")], "", id="reached"),
        pytest.param([reach("b", 1, "0/9000000"), reach("b", 4, "1/0")], "", id="the newest timeline has it"),
        pytest.param(
            [reach("b", 4, "0/5000000", "000000040000000000000005 is missing."), reach("b", 1, "0/9000000")],
            "on timeline 4 WAL reaches 0/5000000, and 0/8000028 was written: 000000040000000000000005 is missing.",
            id="an older timeline does not count",
        ),
        pytest.param([reach("b", 1, "0/8000028")], "on timeline 1 WAL reaches", id="not yet"),
        pytest.param([reach("other", 1, "0/9000000")], "the store has no backup b", id="another backup's"),
    ],
)
def test_a_recovery_must_reach_the_last_write(reaches: list[dict[str, object]], lacks: str) -> None:
    found = _describe_missing_wal(reaches, "b", "0/8000028")
    assert found.startswith(lacks)
    assert bool(found) == bool(lacks)
