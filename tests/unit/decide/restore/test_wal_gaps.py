"""Holes in a WAL archive: which are told, from when to when nothing can be restored, and what is none."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.decide.restore.wal_gaps import SETTLED, WalGap, condition, find_gaps
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch

NOW = datetime(2026, 3, 1, tzinfo=UTC)


def at(number: int) -> datetime:
    """Segment 1 was stored 99 hours ago, the next ones an hour apart."""
    return NOW - timedelta(hours=100 - number)


def base(number: int, timeline: int = 1) -> BaseBackup:
    """It ends in the middle of that segment."""
    stop = number * SEGMENT_SIZE + SEGMENT_SIZE // 2
    return BaseBackup(id=f"b{number}", timeline=timeline, stop=stop, finished=at(number) - timedelta(minutes=30))


def stored(*numbers: Iterable[int]) -> dict[tuple[int, int], datetime]:
    """Of the first timeline, the second and so on."""
    return {(timeline, n): at(n) for timeline, some in enumerate(numbers, 1) for n in some}


def name(number: int, timeline: int = 1) -> str:
    return f"{timeline:08X}00000000{number:08X}"


def hole(since: datetime, until: datetime | None, lacking: str) -> WalGap:
    return WalGap(since=since, until=until, lacking=lacking)


SWITCH = {2: (Switch(2, 1, 20 * SEGMENT_SIZE + 100),)}
LATER = base(20).finished


@pytest.mark.parametrize(
    ("bases", "files", "lines", "wanted"),
    [
        pytest.param([base(5)], stored(range(3, 30)), {}, [], id="none"),
        pytest.param([base(5)], {}, {}, [], id="no archive"),
        pytest.param(
            [base(5)], stored([*range(3, 9), *range(11, 30)]), {},
            [hole(at(8), None, f"{name(9)} to {name(10)} are missing (2 segments).")], id="after the newest backup",
        ),
        pytest.param(
            [base(5), base(7), base(20)], stored([*range(3, 9), *range(10, 30)]), {},
            [hole(at(8), LATER, f"{name(9)} is missing.")], id="between backups",
        ),
        pytest.param([base(20)], stored([*range(3, 9), *range(10, 30)]), {}, [], id="no backup from before it is kept"),
        pytest.param([base(5), base(20)], stored(range(15, 30)), {}, [], id="before there was an archive"),
        pytest.param(
            [base(5)], stored(range(15, 17)), {},
            [hole(base(5).finished, None, f"{name(5)} to {name(14)} are missing (10 segments).")],
            id="no backup since there is an archive",
        ),
        pytest.param([base(5)], stored(range(3, 20), range(20, 30)), SWITCH, [], id="a failover"),
        pytest.param(
            [base(5)], stored(range(3, 19), range(20, 30)), SWITCH,
            [hole(at(18), None, f"{name(19)} is missing.")], id="lost with the old primary",
        ),
        pytest.param(
            [base(5)], stored(range(3, 20), range(20, 30)), {},
            [hole(at(19), None, "00000002.history is missing.")], id="a history that is gone",
        ),
        pytest.param(
            [base(25)], stored(range(3, 27), range(20, 30)), SWITCH,
            [hole(at(26), None, "no backup leads to timeline 2.")], id="a backup of what was left behind",
        ),
        pytest.param([base(5), base(25, 2)], stored(range(3, 20), range(20, 30)), {}, [], id="a backup on the new one"),
        pytest.param([base(29, 2)], stored(range(3, 20)), {}, [], id="its WAL is not stored yet"),
        pytest.param([base(5), base(20, 2)], stored(range(3, 20)), SWITCH, [], id="a failover, then a backup at once"),
        pytest.param(
            [base(5), base(20, 2)], stored(range(3, 20)) | {(2, 20): NOW}, SWITCH, [], id="its WAL was stored just now"
        ),
        pytest.param(
            [base(5), base(20, 2)], stored([*range(3, 18), 19]) | {(2, 20): NOW}, SWITCH,
            [hole(at(17), LATER, f"{name(18)} is missing.")], id="what was lost before that failover",
        ),
    ],
)  # fmt: skip
def test_holes(
    bases: list[BaseBackup],
    files: dict[tuple[int, int], datetime],
    lines: dict[int, tuple[Switch, ...]],
    wanted: list[WalGap],
) -> None:
    assert list(find_gaps(bases, files, lines, NOW)) == wanted


def test_what_is_on_its_way_is_not_missing() -> None:
    files = stored(range(3, 20)) | {(1, 21): NOW - SETTLED / 2}
    assert find_gaps([base(5)], files, {}, NOW) == ()
    assert find_gaps([base(5)], files, {}, NOW + SETTLED) != ()
    late = stored([*range(3, 19), 20]) | {(1, 19): NOW}
    assert find_gaps([base(5)], late, {}, NOW) == ()


def test_what_nobody_can_tell_is_not_called_continuous() -> None:
    unread = find_gaps([base(5)], stored(range(3, 20), range(20, 30)), {}, NOW, unread={2: "no key was given"})
    for found, why in (
        (find_gaps([], stored([3, 9]), {}, NOW), "no good physical backup"),
        (unread, "00000002.history cannot be read (no key was given)"),
    ):
        assert isinstance(found, str)
        assert why in found
        said = condition(found)
        assert (said.status, said.reason, said.message) == ("Unknown", "NotKnown", found)


def test_only_what_wants_a_backup_is_false() -> None:
    known = hole(at(8), at(20), "x is missing.")
    assert (condition([]).status, condition([known]).status) == ("True", "True")
    found = condition([known, hole(at(30), None, "y is missing.")])
    assert (found.status, found.reason) == ("False", "WalGap")
    assert "after 2026-02-26T02:00:00Z" in found.message
    for said in (found.message, condition([known]).message):  # a logical backup from then is as good as ever
        assert "cannot be restored from physical backups and WAL: in the archive" in said
