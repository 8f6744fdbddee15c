"""Gaps in a WAL archive: which are reported, and the time range that each makes unrestorable."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.decide.restore.wal_gaps import SETTLED_AFTER, WalGap, condition, find_gaps
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch

NOW = datetime(2026, 3, 1, tzinfo=UTC)


def at(number: int) -> datetime:
    """Segment 1 was stored 99 hours ago, the next ones an hour apart."""
    return NOW - timedelta(hours=100 - number)


def base(number: int, timeline: int = 1) -> BaseBackup:
    """Return a backup that ends in the middle of the given segment."""
    stop = number * SEGMENT_SIZE + SEGMENT_SIZE // 2
    return BaseBackup(id=f"b{number}", timeline=timeline, stop=stop, finished=at(number) - timedelta(minutes=30))


def stored(*numbers: Iterable[int]) -> dict[tuple[int, int], datetime]:
    """Return archived segments, with one argument per timeline, starting at timeline 1."""
    return {(timeline, n): at(n) for timeline, segments in enumerate(numbers, 1) for n in segments}


def name(number: int, timeline: int = 1) -> str:
    return f"{timeline:08X}00000000{number:08X}"


def gap(since: datetime, until: datetime | None, lacking: str) -> WalGap:
    return WalGap(since=since, until=until, lacking=lacking)


SWITCH = {2: (Switch(2, 1, 20 * SEGMENT_SIZE + 100),)}
LATER = base(20).finished


@pytest.mark.parametrize(
    ("bases", "files", "histories", "expected"),
    [
        pytest.param([base(5)], stored(range(3, 30)), {}, [], id="none"),
        pytest.param([base(5)], {}, {}, [], id="no archive"),
        pytest.param(
            [base(5)],
            stored([*range(3, 9), *range(11, 30)]),
            {},
            [gap(at(8), None, f"{name(9)} to {name(10)} are missing (2 segments).")],
            id="after the newest backup",
        ),
        pytest.param(
            [base(5), base(7), base(20)],
            stored([*range(3, 9), *range(10, 30)]),
            {},
            [gap(at(8), LATER, f"{name(9)} is missing.")],
            id="between backups",
        ),
        pytest.param([base(20)], stored([*range(3, 9), *range(10, 30)]), {}, [], id="no backup from before it is kept"),
        pytest.param([base(5), base(20)], stored(range(15, 30)), {}, [], id="before there was an archive"),
        pytest.param(
            [base(5)],
            stored(range(15, 17)),
            {},
            [gap(base(5).finished, None, f"{name(5)} to {name(14)} are missing (10 segments).")],
            id="no backup since archiving started",
        ),
        pytest.param([base(5)], stored(range(3, 20), range(20, 30)), SWITCH, [], id="a failover"),
        pytest.param(
            [base(5)],
            stored(range(3, 19), range(20, 30)),
            SWITCH,
            [gap(at(18), None, f"{name(19)} is missing.")],
            id="lost with the old primary",
        ),
        pytest.param(
            [base(5)],
            stored(range(3, 20), range(20, 30)),
            {},
            [gap(at(19), None, "00000002.history is missing.")],
            id="missing history file",
        ),
        pytest.param(
            [base(25)],
            stored(range(3, 27), range(20, 30)),
            SWITCH,
            [gap(at(26), None, "no backup leads to timeline 2.")],
            id="backup on an abandoned timeline",
        ),
        pytest.param([base(5), base(25, 2)], stored(range(3, 20), range(20, 30)), {}, [], id="backup on timeline 2"),
        pytest.param([base(29, 2)], stored(range(3, 20)), {}, [], id="its WAL is not stored yet"),
        pytest.param([base(5), base(20, 2)], stored(range(3, 20)), SWITCH, [], id="a failover, then a backup at once"),
        pytest.param(
            [base(5), base(20, 2)], stored(range(3, 20)) | {(2, 20): NOW}, SWITCH, [], id="its WAL was stored just now"
        ),
        pytest.param(
            [base(5), base(20, 2)],
            stored([*range(3, 18), 19]) | {(2, 20): NOW},
            SWITCH,
            [gap(at(17), LATER, f"{name(18)} is missing.")],
            id="gap before a failover",
        ),
    ],
)
def test_find_gaps_reports_unrestorable_ranges(
    bases: list[BaseBackup],
    files: dict[tuple[int, int], datetime],
    histories: dict[int, tuple[Switch, ...]],
    expected: list[WalGap],
) -> None:
    assert list(find_gaps(bases, files, histories, NOW)) == expected


def test_segment_still_being_uploaded_is_not_a_gap() -> None:
    files = stored(range(3, 20)) | {(1, 21): NOW - SETTLED_AFTER / 2}
    assert find_gaps([base(5)], files, {}, NOW) == ()
    assert find_gaps([base(5)], files, {}, NOW + SETTLED_AFTER) != ()
    late = stored([*range(3, 19), 20]) | {(1, 19): NOW}
    assert find_gaps([base(5)], late, {}, NOW) == ()


def test_continuity_is_unknown_when_it_cannot_be_checked() -> None:
    unread = find_gaps([base(5)], stored(range(3, 20), range(20, 30)), {}, NOW, unread={2: "no key was given"})
    for found, fragment in (
        (find_gaps([], stored([3, 9]), {}, NOW), "no good physical backup"),
        (unread, "00000002.history cannot be read (no key was given)"),
    ):
        assert isinstance(found, str)
        assert fragment in found
        reported = condition(found)
        assert (reported.status, reported.reason, reported.message) == ("Unknown", "NotKnown", found)


def test_condition_is_false_only_for_a_gap_without_a_later_backup() -> None:
    closed_gap = gap(at(8), at(20), "x is missing.")
    assert (condition([]).status, condition([closed_gap]).status) == ("True", "True")
    found = condition([closed_gap, gap(at(30), None, "y is missing.")])
    assert (found.status, found.reason) == ("False", "WalGap")
    assert "after 2026-02-26T02:00:00Z" in found.message
    for message in (found.message, condition([closed_gap]).message):  # logical backups are unaffected
        assert "cannot be restored from physical backups and WAL: in the archive" in message


def test_recent_gap_stays_reported_after_the_backup_that_it_caused() -> None:
    files = stored(range(3, 9)) | {(1, number): NOW - timedelta(minutes=2) for number in range(10, 21)}
    assert find_gaps([base(5), base(20)], files, {}, NOW) == (gap(at(8), LATER, f"{name(9)} is missing."),)
    assert find_gaps([base(5)], files, {}, NOW) == ()  # the primary reports this one
