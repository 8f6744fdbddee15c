"""The choice of base backup for a transaction ID or restore point when the user names no backup."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.restore.base_choice import BaseChoice, choose, choose_accepting
from matriarch.decide.restore.pitr import Archive, Target, route
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)
SEG = SEGMENT_SIZE
WRAP = 1 << 32
NAME = Target("name", "before release")


def base(name: str, segment: int, next_xid: int | None = None, timeline: int = 1) -> BaseBackup:
    """Return a backup that ended in the given segment, `segment` minutes after noon."""
    finished = NOON + timedelta(minutes=segment)
    return BaseBackup(id=name, timeline=timeline, stop=segment * SEG + 500, finished=finished, next_xid=next_xid)


def archive(*segments: tuple[int, range], histories: dict[int, tuple[Switch, ...]] | None = None) -> Archive:
    stored = {(t, n): NOON + timedelta(minutes=n) for t, numbers in segments for n in numbers}
    return Archive(histories=histories or {}, segments=stored)


A = base("a", 2, 800)
B = base("b", 5, 900)
C = base("c", 8, 1000)
OLD_A = replace(A, next_xid=None)
OLD_B = replace(B, next_xid=None)
COMPLETE = archive((1, range(2, 10)))
NOT_YET = archive((1, range(2, 8)))  # lacks the segment in which the newest backup ended
GAP = archive((1, range(2, 4)), (1, range(5, 10)))  # between a and b
LATE_GAP = archive((1, range(2, 9)), (1, range(10, 12)))
# Timeline 2 forked in segment 6, so later backups on timeline 1 are on an abandoned branch.
SWITCHED = archive((1, range(2, 10)), (2, range(6, 10)), histories={2: (Switch(2, 1, 6 * SEG + 10),)})
ON_2 = base("d", 9, 950, timeline=2)
NO_HISTORY = archive((1, range(2, 10)), (2, range(6, 10)))


def xid(number: int) -> Target:
    return Target("xid", str(number))


@pytest.mark.parametrize(
    ("target", "bases", "wal_archive", "chosen"),
    [
        pytest.param(xid(1000), (A, B, C), COMPLETE, BaseChoice(C), id="first xid after the newest backup"),
        pytest.param(xid(999), (A, B, C), COMPLETE, BaseChoice(B), id="last xid before the newest backup ended"),
        pytest.param(xid(800), (A, B, C), COMPLETE, BaseChoice(A), id="first xid after the oldest backup"),
        pytest.param(
            xid(799), (A, B, C), COMPLETE, BaseChoice(A, guessed=True), id="xid assigned before the oldest backup"
        ),
        pytest.param(xid(850), (A, B, C), GAP, BaseChoice(A), id="later WAL gap is irrelevant"),
        pytest.param(
            xid(999), (OLD_A, OLD_B, C), COMPLETE, BaseChoice(OLD_A, guessed=True), id="older backups lack next_xid"
        ),
        pytest.param(xid(1001), (OLD_A, OLD_B, C), COMPLETE, BaseChoice(C), id="only the newest has next_xid"),
        pytest.param(xid(960), (A, B, C, ON_2), SWITCHED, BaseChoice(ON_2), id="the number was used on both timelines"),
        pytest.param(xid(1001), (A, B, C), SWITCHED, BaseChoice(B), id="newest is on an abandoned timeline"),
        pytest.param(
            xid(20),
            (replace(A, next_xid=WRAP - 9), replace(B, next_xid=WRAP + 9), replace(C, next_xid=WRAP + 30)),
            COMPLETE,
            BaseChoice(replace(B, next_xid=WRAP + 9)),
            id="32-bit xid",
        ),
        pytest.param(
            xid(WRAP + 20),
            (replace(A, next_xid=WRAP - 9), replace(C, next_xid=WRAP + 30)),
            COMPLETE,
            BaseChoice(replace(A, next_xid=WRAP - 9)),
            id="64-bit xid",
        ),
        pytest.param(
            xid(20),
            (replace(A, next_xid=WRAP - 99), replace(C, next_xid=WRAP - 9)),
            COMPLETE,
            BaseChoice(replace(C, next_xid=WRAP - 9)),
            id="wraparound after the newest backup",
        ),
        pytest.param(
            xid(WRAP - 50),
            (replace(A, next_xid=WRAP - 99), replace(C, next_xid=WRAP + 9)),
            COMPLETE,
            BaseChoice(replace(A, next_xid=WRAP - 99)),
            id="wraparound after the target",
        ),
        pytest.param(
            xid(WRAP - 50), (A, C), COMPLETE, BaseChoice(C), id="xid far ahead is not read as before the first epoch"
        ),
        pytest.param(NAME, (A, B, C), COMPLETE, BaseChoice(A, guessed=True), id="a name can be anywhere"),
        pytest.param(NAME, (A, B, C), NOT_YET, BaseChoice(A, guessed=True), id="newest WAL not archived yet"),
        pytest.param(NAME, (A, B, C), GAP, BaseChoice(B, guessed=True), id="gap after the oldest backup"),
        pytest.param(NAME, (A, B, C), LATE_GAP, BaseChoice(A, guessed=True), id="gap after all backups"),
        pytest.param(NAME, (A, B, C, ON_2), SWITCHED, BaseChoice(A, guessed=True), id="across a failover"),
        pytest.param(NAME, (C, ON_2), SWITCHED, BaseChoice(ON_2), id="abandoned backup is skipped"),
        pytest.param(NAME, (A, B), NO_HISTORY, BaseChoice(B), id="missing history is left for routing to report"),
        pytest.param(NAME, (C,), COMPLETE, BaseChoice(C), id="single backup"),
        pytest.param(NAME, (), COMPLETE, None, id="no backup"),
        pytest.param(Target("latest"), (A, B, C), COMPLETE, BaseChoice(C), id="other targets: the newest before them"),
        pytest.param(Target("lsn", "0/6000000"), (A, B, C), COMPLETE, BaseChoice(B), id="an LSN"),
    ],
)
def test_base_backup_choice_for_each_target(
    target: Target, bases: tuple[BaseBackup, ...], wal_archive: Archive, chosen: BaseChoice | None
) -> None:
    assert choose(bases, target, wal_archive) == chosen
    assert choose(bases[::-1], target, wal_archive) == chosen


@pytest.mark.parametrize(
    ("target", "good", "suspect", "chosen"),
    [
        pytest.param(xid(950), (C,), (A, B), BaseChoice(B), id="the good backup ended later"),
        pytest.param(xid(950), (A, C), (B,), BaseChoice(A), id="a good backup reaches the target"),
        pytest.param(xid(1000), (), (A, B), BaseChoice(B), id="none is good"),
        pytest.param(NAME, (B,), (A, C), BaseChoice(A, guessed=True), id="a name may be before the good backup"),
        pytest.param(NAME, (A,), (B, C), BaseChoice(A, guessed=True), id="the good backup is the oldest"),
        pytest.param(Target("latest"), (A,), (B, C), BaseChoice(A), id="to the end from a good backup"),
        pytest.param(Target("lsn", "0/4000000"), (B,), (A,), BaseChoice(A), id="no good backup ended before"),
        pytest.param(Target("latest"), (), (), None, id="no backup"),
    ],
)
def test_accepted_suspect_is_used_only_if_no_good_backup_is_known_to_reach_the_target(
    target: Target, good: tuple[BaseBackup, ...], suspect: tuple[BaseBackup, ...], chosen: BaseChoice | None
) -> None:
    assert choose_accepting(good, suspect, target, COMPLETE) == chosen


def test_damaged_older_history_is_reported_because_it_may_hide_the_transaction() -> None:
    """Otherwise a later backup would be chosen silently, and replay would never reach the transaction."""
    damaged = Verdict(Readiness.STALLED, "ObjectCorrupt", "It is damaged.")
    wal_archive = replace(SWITCHED, histories={}, unread={2: damaged})
    assert choose((A, replace(ON_2, timeline=3)), xid(850), wal_archive) == BaseChoice(A)
    assert route(A, wal_archive, xid(850)) == damaged
