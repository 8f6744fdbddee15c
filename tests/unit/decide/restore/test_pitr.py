"""The choice of a recovery's timeline, and which targets are refused before anything is changed."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.restore.pitr import (
    Archive,
    CoveringPosition,
    Kind,
    Route,
    Target,
    expected_end,
    newest_before,
    route,
)
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)


def at(minutes: float) -> datetime:
    return NOON + timedelta(minutes=minutes)


BACKUP = BaseBackup(id="b", timeline=1, stop=2 * SEGMENT_SIZE + 500, finished=NOON)
# 1 → 4 (numbers 2 and 3 were claimed and never used) → 6, in the middle of segments
LINE_4 = (Switch(4, 1, 4 * SEGMENT_SIZE + 10),)
LINE_6 = (*LINE_4, Switch(6, 4, 6 * SEGMENT_SIZE + 10))


def archive(*segments: tuple[int, Iterable[int]], histories: dict[int, tuple[Switch, ...]] | None = None) -> Archive:
    """Return an archive from pairs of a timeline and its segment numbers. Segment n is stored n minutes after noon."""
    stored_at = {(timeline, number): at(number) for timeline, numbers in segments for number in numbers}
    return Archive(histories=histories or {}, segments=stored_at)


ONE_TIMELINE = archive((1, range(1, 5)))
FAILED_OVER = archive((1, range(1, 4)), (4, (4, 5)), (6, (6, 7)), histories={4: LINE_4, 6: LINE_6})


@pytest.mark.parametrize(
    ("found", "backup", "timeline", "end"),
    [
        pytest.param(archive(), BACKUP, 1, BACKUP.stop, id="nothing is archived yet"),
        pytest.param(ONE_TIMELINE, BACKUP, 1, 5 * SEGMENT_SIZE, id="one timeline"),
        pytest.param(FAILED_OVER, BACKUP, 6, 8 * SEGMENT_SIZE, id="two failovers with a gap in their numbers"),
        pytest.param(
            archive((1, range(1, 9)), (4, (4, 5)), histories={4: LINE_4}),
            BACKUP,
            4,
            6 * SEGMENT_SIZE,
            id="deposed primary kept writing",
        ),
        pytest.param(
            archive((1, range(1, 9)), histories={2: (Switch(2, 1, SEGMENT_SIZE + 5),)}),
            BACKUP,
            1,
            9 * SEGMENT_SIZE,
            id="a promotion before the backup's end that wrote nothing",
        ),
        pytest.param(
            archive(
                (1, range(1, 4)), (2, (1, 2)), (4, (4, 5)), histories={2: (Switch(2, 1, SEGMENT_SIZE + 5),), 4: LINE_4}
            ),
            BACKUP,
            4,
            6 * SEGMENT_SIZE,
            id="abandoned timeline that forked before the backup's end",
        ),
        pytest.param(
            FAILED_OVER,
            BaseBackup(id="b", timeline=4, stop=5 * SEGMENT_SIZE, finished=at(5)),
            6,
            8 * SEGMENT_SIZE,
            id="a later backup",
        ),
        pytest.param(
            archive((1, range(1, 4)), histories={4: LINE_4}),
            BACKUP,
            4,
            4 * SEGMENT_SIZE,
            id="its WAL is not stored yet",
        ),
    ],
)
def test_latest_follows_the_newest_timeline_descending_from_the_backup(
    found: Archive, backup: BaseBackup, timeline: int, end: int
) -> None:
    chosen = route(backup, found, Target("latest"))
    assert isinstance(chosen, Route), chosen
    assert (chosen.timeline, chosen.end) == (timeline, end)


GAP = archive((1, (2, 3, 5)))
# The segment of the switch is archived on the old timeline, where it continues past the fork, but not on the new one.
FORK = archive((1, range(1, 9)), histories={4: LINE_4})
FORK_THEN_MORE_WAL = archive((1, range(1, 5)), (4, (5,)), histories={4: LINE_4})
FORK_AT_BOUNDARY = archive((1, range(1, 5)), histories={4: (Switch(4, 1, 4 * SEGMENT_SIZE),)})
# The history file of a failover is missing, and the deposed primary's WAL continues past the fork.
NO_HISTORY = archive((1, range(1, 9)), (4, (4, 5)))
# The newest timeline forked before the backup's end and first archived at minute 6. The backup's timeline continues.
ABANDONED = archive((1, range(1, 9)), (2, (6, 7)), histories={2: (Switch(2, 1, 2 * SEGMENT_SIZE + 400),)})
ABANDONED_TWICE = archive(
    (1, range(1, 9)),
    (2, (6,)),
    (3, (7,)),
    histories={3: (Switch(2, 1, 2 * SEGMENT_SIZE + 400), Switch(3, 2, 7 * SEGMENT_SIZE))},
)
NO_SECOND_HISTORY = archive((1, range(1, 4)), (4, (4, 5, 6)), (6, (6, 7)), histories={4: LINE_4})


@pytest.mark.parametrize(
    ("found", "kind", "value", "reason", "fragment"),
    [
        (ONE_TIMELINE, "time", at(3).isoformat(), None, ""),
        (ONE_TIMELINE, "time", NOON.isoformat(), None, ""),
        (ONE_TIMELINE, "time", "2026-03-01T13:02:00+01:00", None, ""),
        (
            ONE_TIMELINE,
            "time",
            at(-0.01).isoformat(),
            "TargetTooEarly",
            "12:00:00.000000Z to 2026-03-01T12:04:00.000000Z",
        ),
        (
            ONE_TIMELINE,
            "time",
            at(4.01).isoformat(),
            "TargetTooLate",
            "12:00:00.000000Z to 2026-03-01T12:04:00.000000Z",
        ),
        (ONE_TIMELINE, "lsn", "0/20001F4", None, ""),
        (ONE_TIMELINE, "lsn", "0/20001F3", "TargetTooEarly", "0/20001F4 to 0/5000000 on timeline 1"),
        (ONE_TIMELINE, "lsn", "0/5000000", None, ""),
        (ONE_TIMELINE, "lsn", "0/5000001", "TargetTooLate", "on timeline 1"),
        (ONE_TIMELINE, "xid", "1234", None, ""),
        (ONE_TIMELINE, "name", "before release", None, ""),
        (ONE_TIMELINE, "immediate", "", None, ""),
        (GAP, "latest", "", "WalMissing", "000000010000000000000004 is not in the archive"),
        (GAP, "time", at(3).isoformat(), None, ""),
        (GAP, "time", at(4).isoformat(), "TargetTooLate", "000000010000000000000004 is not in the archive"),
        (FORK, "latest", "", "WalMissing", "000000040000000000000004 is not in the archive yet"),
        (FORK, "xid", "1234", "WalMissing", "to 0/4000000 on timeline 4"),
        (FORK, "name", "before release", "WalMissing", ""),
        (FORK, "lsn", "0/4000000", None, ""),
        (FORK, "lsn", "0/4000001", "TargetTooLate", "000000040000000000000004 is not in the archive yet"),
        (FORK, "time", at(3).isoformat(), None, ""),
        (FORK_THEN_MORE_WAL, "latest", "", "WalMissing", "000000040000000000000004 is not in the archive"),
        (FORK_AT_BOUNDARY, "latest", "", "WalMissing", "000000040000000000000004 is not in the archive yet"),
        (archive((1, (3, 4))), "latest", "", "WalMissing", "000000010000000000000002 is not in the archive"),
        (NO_HISTORY, "latest", "", "WalMissing", "00000004.history is not in the archive"),
        (NO_HISTORY, "xid", "1234", "WalMissing", "00000004.history is not in the archive"),
        (NO_HISTORY, "name", "before release", "WalMissing", "00000004.history is not in the archive"),
        (NO_HISTORY, "time", at(3).isoformat(), None, ""),
        (NO_HISTORY, "time", at(4).isoformat(), "TargetTooLate", "00000004.history is not in the archive"),
        (NO_HISTORY, "lsn", "0/4000000", None, ""),
        (NO_HISTORY, "lsn", "0/4000001", "TargetTooLate", "00000004.history is not in the archive"),
        (NO_HISTORY, "immediate", "", None, ""),
        (NO_SECOND_HISTORY, "latest", "", "WalMissing", "00000006.history is not in the archive"),
        (NO_SECOND_HISTORY, "lsn", "0/6000000", None, ""),
        (
            ABANDONED,
            "latest",
            "",
            "TargetTooLate",
            "ended before 0/2000190 on timeline 1, or one from timeline 2 or later",
        ),
        (ABANDONED, "time", at(6).isoformat(), "TargetTooLate", "specify an LSN up to 0/9000000 on timeline 1"),
        (ABANDONED, "time", at(-1).isoformat(), "TargetTooEarly", "use an earlier backup"),
        (ABANDONED, "time", at(5.9).isoformat(), None, ""),
        (ABANDONED, "lsn", "0/8000000", None, ""),
        (ABANDONED, "name", "before release", None, ""),
        (ABANDONED, "immediate", "", None, ""),
        (ABANDONED_TWICE, "latest", "", "TargetTooLate", "timeline 2 forked from timeline 1 at 0/2000190"),
        (ABANDONED_TWICE, "time", at(6).isoformat(), "TargetTooLate", "timeline 2 forked from timeline 1"),
        (archive((1, range(1, 9)), (4, (1,))), "latest", "", None, ""),  # it began before the backup's end
    ],
)
def test_unreachable_target_is_refused_with_the_reachable_range(
    found: Archive, kind: Kind, value: str, reason: str | None, fragment: str
) -> None:
    chosen = route(BACKUP, found, Target(kind, value))
    assert (chosen.reason if isinstance(chosen, Verdict) else None) == reason
    if isinstance(chosen, Verdict):
        assert fragment in chosen.message


@pytest.mark.parametrize(
    ("kind", "value", "fragment"),
    [
        ("time", "2026-03-01T12:00:00", "has no zone"),
        ("time", "yesterday", "is not a time"),
        ("lsn", "12", "is not an LSN"),
        ("xid", "-1", "is not a transaction ID"),
        ("xid", str(1 << 64), "is not a transaction ID"),
        ("name", "", "1 to 63 bytes"),
        ("name", "ä" * 32, "1 to 63 bytes"),
        ("latest", "x", "takes no value"),
    ],
)
def test_malformed_target_is_rejected(kind: Kind, value: str, fragment: str) -> None:
    with pytest.raises(ValueError, match=fragment):
        Target(kind, value)


@given(st.lists(st.integers(0, 3), min_size=1, max_size=6), st.data())
def test_route_never_crosses_a_wal_gap(lengths: list[int], data: st.DataObject) -> None:
    """In a chain of timelines with one segment removed, the route ends at that segment."""
    # Each timeline forks within the last segment of its parent, after the backup's end at offset 500.
    line: list[Switch] = []
    segments: list[tuple[int, int]] = []
    number = 2
    for timeline, length in enumerate(lengths, start=1):
        if timeline > 1:
            line.append(Switch(timeline, timeline - 1, number * SEGMENT_SIZE + 600 + timeline))
        segments += [(timeline, n) for n in range(number, number + length + 1)]
        number += length
    histories = {s.timeline: tuple(line[: i + 1]) for i, s in enumerate(line)}

    # The complete archive is followed to its end.
    complete = Archive(histories=histories, segments=dict.fromkeys(segments, at(1)))
    chosen = route(BACKUP, complete, Target("latest"))
    assert isinstance(chosen, Route)
    assert (chosen.timeline, chosen.end) == (len(lengths), (number + 1) * SEGMENT_SIZE)

    # Without one segment, the route ends before it or is refused.
    removed = data.draw(st.sampled_from(sorted({n for _, n in segments})))
    incomplete = Archive(histories=histories, segments={(t, n): at(1) for t, n in segments if n != removed})
    shortened = route(BACKUP, incomplete, Target("latest"))
    if isinstance(shortened, Route):
        assert not any(n > removed and t == len(lengths) for t, n in segments)
        assert shortened.end == max(BACKUP.stop, removed * SEGMENT_SIZE)
    else:
        assert shortened.reason == "WalMissing"


EARLIER_BACKUP = BaseBackup(id="a", timeline=1, stop=SEGMENT_SIZE, finished=at(-60))
LATER_BACKUP = BaseBackup(id="c", timeline=1, stop=8 * SEGMENT_SIZE, finished=at(60))


@pytest.mark.parametrize(
    ("target", "chosen"),
    [
        (Target("latest"), LATER_BACKUP),
        (Target("immediate"), LATER_BACKUP),
        (Target("xid", "800"), LATER_BACKUP),
        (Target("time", at(60).isoformat()), LATER_BACKUP),
        (Target("time", at(59).isoformat()), BACKUP),
        (Target("time", at(-1).isoformat()), EARLIER_BACKUP),
        (Target("time", at(-61).isoformat()), None),
        (Target("lsn", "0/8000000"), LATER_BACKUP),
        (Target("lsn", "0/7FFFFFF"), BACKUP),
        (Target("lsn", "0/1"), None),
    ],
)
def test_newest_backup_that_ended_before_the_target_is_chosen(target: Target, chosen: BaseBackup | None) -> None:
    assert newest_before([BACKUP, LATER_BACKUP, EARLIER_BACKUP], target, ONE_TIMELINE) == chosen
    assert newest_before([], target, ONE_TIMELINE) is None


@pytest.mark.parametrize(
    ("target", "chosen"),
    [
        (Target("latest"), EARLIER_BACKUP),
        (Target("xid", "800"), EARLIER_BACKUP),
        (Target("lsn", "0/7000000"), EARLIER_BACKUP),
        (Target("time", at(7).isoformat()), EARLIER_BACKUP),
        (Target("time", at(5).isoformat()), BACKUP),  # its timeline was still current at that time
    ],
)
def test_backup_on_an_abandoned_timeline_is_skipped(target: Target, chosen: BaseBackup) -> None:
    assert newest_before([BACKUP, EARLIER_BACKUP], target, ABANDONED) == chosen
    assert newest_before([BACKUP], target, ABANDONED) == BACKUP  # routing from it then reports the problem


def test_time_reachable_only_on_the_newest_timeline_selects_its_base_backup() -> None:
    """The old timeline has no WAL after the backup, and the new one archived its first segment after the target."""
    found = archive((1, (1,)), (2, range(2, 8)), histories={2: (Switch(2, 1, 2 * SEGMENT_SIZE + 400),)})
    assert newest_before([BACKUP, EARLIER_BACKUP], Target("time", at(1).isoformat()), found) == EARLIER_BACKUP


@pytest.mark.parametrize(
    ("target", "end"),
    [
        (Target("latest"), 5 * SEGMENT_SIZE),
        (Target("immediate"), BACKUP.stop),
        (Target("lsn", "0/3000148"), 3 * SEGMENT_SIZE + 0x148),
        (Target("time", at(2.5).isoformat()), 4 * SEGMENT_SIZE),
        (Target("time", at(4).isoformat()), 5 * SEGMENT_SIZE),
        (Target("xid", "800"), 5 * SEGMENT_SIZE),
    ],
)
def test_expected_end_of_replay_for_each_target(target: Target, end: int) -> None:
    found = route(BACKUP, ONE_TIMELINE, target)
    assert isinstance(found, Route)
    assert expected_end(BACKUP, ONE_TIMELINE, found, target) == end


def test_replay_that_ends_before_the_last_segment_is_incomplete() -> None:
    chosen = Route(timeline=1, end=9 * SEGMENT_SIZE, until=datetime(2026, 3, 1, tzinfo=UTC))
    assert chosen.has_wal_after(8 * SEGMENT_SIZE - 1)
    assert not chosen.has_wal_after(8 * SEGMENT_SIZE)
    assert not chosen.has_wal_after(9 * SEGMENT_SIZE)


@pytest.mark.parametrize(
    ("found", "written", "reason"),
    [
        pytest.param(ONE_TIMELINE, None, "TargetTooLate", id="not confirmed by the source"),
        pytest.param(ONE_TIMELINE, CoveringPosition(1, 5 * SEGMENT_SIZE), None, id="all WAL archived"),
        pytest.param(ONE_TIMELINE, CoveringPosition(1, 4 * SEGMENT_SIZE + 7), None, id="more than needed archived"),
        pytest.param(
            ONE_TIMELINE, CoveringPosition(1, 5 * SEGMENT_SIZE + 1), "TargetTooLate", id="not all archived yet"
        ),
        pytest.param(
            ONE_TIMELINE, CoveringPosition(4, 5 * SEGMENT_SIZE), "TargetTooLate", id="timeline not archived yet"
        ),
        pytest.param(GAP, CoveringPosition(1, 6 * SEGMENT_SIZE), "TargetTooLate", id="gap"),
        pytest.param(FAILED_OVER, CoveringPosition(6, 8 * SEGMENT_SIZE), None, id="on the newest timeline"),
        pytest.param(FAILED_OVER, CoveringPosition(1, 4 * SEGMENT_SIZE), None, id="before a failover"),
        pytest.param(
            FAILED_OVER, CoveringPosition(1, 4 * SEGMENT_SIZE + 11), "TargetTooLate", id="WAL discarded by a failover"
        ),
        pytest.param(NO_HISTORY, CoveringPosition(1, 5 * SEGMENT_SIZE), "TargetTooLate", id="missing history file"),
    ],
)
def test_time_after_the_newest_wal_needs_a_position_confirmed_by_the_source(
    found: Archive, written: CoveringPosition | None, reason: str | None
) -> None:
    chosen = route(BACKUP, found, Target("time", at(60).isoformat()), written)
    assert (chosen.reason if isinstance(chosen, Verdict) else None) == reason


@pytest.mark.parametrize(
    ("timeline", "refused"),
    [
        pytest.param(2, False, id="older than the backup and not needed"),
        pytest.param(4, True, id="the backup's own"),
        pytest.param(6, True, id="possibly the current timeline"),
    ],
)
def test_unreadable_history_blocks_only_recoveries_that_need_it(timeline: int, refused: bool) -> None:
    damaged = Verdict(Readiness.STALLED, "ObjectCorrupt", "It is damaged.")
    lines = {t: line for t, line in FAILED_OVER.histories.items() if t != timeline}
    found = replace(FAILED_OVER, histories=lines, unread={timeline: damaged})
    backup = BaseBackup(id="b", timeline=4, stop=5 * SEGMENT_SIZE, finished=at(5))
    assert (route(backup, found, Target("latest")) == damaged) == refused
    assert route(BACKUP, found, Target("latest")) == damaged


@pytest.mark.parametrize(
    ("found", "reason"),
    [
        pytest.param(GAP, None, id="cluster lost during the upload"),
        pytest.param(archive((1, (2, 3, 5, 30))), "WalMissing", id="gap too old for an interrupted upload"),
        pytest.param(FORK, "WalMissing", id="first segment of a timeline: discarded WAL would be replayed"),
        pytest.param(NO_HISTORY, "WalMissing", id="missing history file"),
    ],
)
def test_latest_may_end_before_a_segment_whose_upload_was_interrupted(found: Archive, reason: str | None) -> None:
    chosen = route(BACKUP, found, Target("latest"), torn=True)
    assert (chosen.reason if isinstance(chosen, Verdict) else None) == reason
    if isinstance(chosen, Route):
        assert (chosen.end, chosen.lacks) == (4 * SEGMENT_SIZE, "000000010000000000000004")
