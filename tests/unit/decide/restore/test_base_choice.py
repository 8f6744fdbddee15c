"""Which backup is taken for a transaction or a restore point, when no backup was named."""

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
    """It ended within that segment, so many minutes after noon."""
    finished = NOON + timedelta(minutes=segment)
    return BaseBackup(id=name, timeline=timeline, stop=segment * SEG + 500, finished=finished, next_xid=next_xid)


def archive(*segments: tuple[int, range], histories: dict[int, tuple[Switch, ...]] | None = None) -> Archive:
    stored = {(t, n): NOON + timedelta(minutes=n) for t, some in segments for n in some}
    return Archive(histories=histories or {}, segments=stored)


A = base("a", 2, 800)
B = base("b", 5, 900)
C = base("c", 8, 1000)
OLD_A = replace(A, next_xid=None)
OLD_B = replace(B, next_xid=None)
WHOLE = archive((1, range(2, 10)))
NOT_YET = archive((1, range(2, 8)))  # the segment in which the newest ended
HOLE = archive((1, range(2, 4)), (1, range(5, 10)))  # between a and b
LATE_HOLE = archive((1, range(2, 9)), (1, range(10, 12)))
# Timeline 2 left 1 in segment 6: what ended on 1 after that was given up.
SWITCHED = archive((1, range(2, 10)), (2, range(6, 10)), histories={2: (Switch(2, 1, 6 * SEG + 10),)})
ON_2 = base("d", 9, 950, timeline=2)
NO_HISTORY = archive((1, range(2, 10)), (2, range(6, 10)))


def xid(number: int) -> Target:
    return Target("xid", str(number))


@pytest.mark.parametrize(
    ("target", "bases", "found", "chosen"),
    [
        pytest.param(xid(1000), (A, B, C), WHOLE, BaseChoice(C), id="the first after the newest backup"),
        pytest.param(xid(999), (A, B, C), WHOLE, BaseChoice(B), id="the last before its end"),
        pytest.param(xid(800), (A, B, C), WHOLE, BaseChoice(A), id="the first after the oldest"),
        pytest.param(xid(799), (A, B, C), WHOLE, BaseChoice(A, guessed=True), id="it may have been committed later"),
        pytest.param(xid(850), (A, B, C), HOLE, BaseChoice(A), id="WAL that is missing behind it is not needed"),
        pytest.param(
            xid(999), (OLD_A, OLD_B, C), WHOLE, BaseChoice(OLD_A, guessed=True), id="made before they said it"
        ),
        pytest.param(xid(1001), (OLD_A, OLD_B, C), WHOLE, BaseChoice(C), id="only the newest says it"),
        pytest.param(xid(960), (A, B, C, ON_2), SWITCHED, BaseChoice(ON_2), id="the number was used on both timelines"),
        pytest.param(xid(1001), (A, B, C), SWITCHED, BaseChoice(B), id="the newest was given up"),
        pytest.param(
            xid(20),
            (replace(A, next_xid=WRAP - 9), replace(B, next_xid=WRAP + 9), replace(C, next_xid=WRAP + 30)),
            WHOLE,
            BaseChoice(replace(B, next_xid=WRAP + 9)),
            id="32 bits of it",
        ),
        pytest.param(
            xid(WRAP + 20),
            (replace(A, next_xid=WRAP - 9), replace(C, next_xid=WRAP + 30)),
            WHOLE,
            BaseChoice(replace(A, next_xid=WRAP - 9)),
            id="all of it",
        ),
        pytest.param(
            xid(20),
            (replace(A, next_xid=WRAP - 99), replace(C, next_xid=WRAP - 9)),
            WHOLE,
            BaseChoice(replace(C, next_xid=WRAP - 9)),
            id="they began again after the newest",
        ),
        pytest.param(
            xid(WRAP - 50),
            (replace(A, next_xid=WRAP - 99), replace(C, next_xid=WRAP + 9)),
            WHOLE,
            BaseChoice(replace(A, next_xid=WRAP - 99)),
            id="they began again since",
        ),
        pytest.param(xid(WRAP - 50), (A, C), WHOLE, BaseChoice(C), id="far ahead, and not before the first of all"),
        pytest.param(NAME, (A, B, C), WHOLE, BaseChoice(A, guessed=True), id="a name can be anywhere"),
        pytest.param(NAME, (A, B, C), NOT_YET, BaseChoice(A, guessed=True), id="the newest WAL is on its way"),
        pytest.param(NAME, (A, B, C), HOLE, BaseChoice(B, guessed=True), id="from the oldest WAL is missing"),
        pytest.param(NAME, (A, B, C), LATE_HOLE, BaseChoice(A, guessed=True), id="missing for all of them"),
        pytest.param(NAME, (A, B, C, ON_2), SWITCHED, BaseChoice(A, guessed=True), id="over a failover"),
        pytest.param(NAME, (C, ON_2), SWITCHED, BaseChoice(ON_2), id="given up before the name that counts"),
        pytest.param(NAME, (A, B), NO_HISTORY, BaseChoice(B), id="says itself what is wrong"),
        pytest.param(NAME, (C,), WHOLE, BaseChoice(C), id="there is only one"),
        pytest.param(NAME, (), WHOLE, None, id="there is none"),
        pytest.param(Target("latest"), (A, B, C), WHOLE, BaseChoice(C), id="other targets: the newest before them"),
        pytest.param(Target("lsn", "0/6000000"), (A, B, C), WHOLE, BaseChoice(B), id="an LSN"),
    ],
)
def test_the_backup_for_a_target(
    target: Target, bases: tuple[BaseBackup, ...], found: Archive, chosen: BaseChoice | None
) -> None:
    assert choose(bases, target, found) == chosen
    assert choose(bases[::-1], target, found) == chosen


@pytest.mark.parametrize(
    ("target", "good", "suspect", "chosen"),
    [
        pytest.param(xid(950), (C,), (A, B), BaseChoice(B), id="the good one ended later"),
        pytest.param(xid(950), (A, C), (B,), BaseChoice(A), id="a good one leads there"),
        pytest.param(xid(1000), (), (A, B), BaseChoice(B), id="none is good"),
        pytest.param(NAME, (B,), (A, C), BaseChoice(A, guessed=True), id="a name may be before the good one"),
        pytest.param(NAME, (A,), (B, C), BaseChoice(A, guessed=True), id="the good one is the oldest"),
        pytest.param(Target("latest"), (A,), (B, C), BaseChoice(A), id="to the end from a good one"),
        pytest.param(Target("lsn", "0/4000000"), (B,), (A,), BaseChoice(A), id="no good one ended before"),
        pytest.param(Target("latest"), (), (), None, id="there is none"),
    ],
)
def test_accepted_suspects_are_taken_where_no_good_backup_is_known_to_lead(
    target: Target, good: tuple[BaseBackup, ...], suspect: tuple[BaseBackup, ...], chosen: BaseChoice | None
) -> None:
    assert choose_accepting(good, suspect, target, WHOLE) == chosen


def test_a_damaged_history_of_before_the_newest_backup_may_hide_the_transaction() -> None:
    """Without a word a later backup would be taken, onto which it is never replayed."""
    damaged = Verdict(Readiness.STALLED, "ObjectCorrupt", "It is damaged.")
    found = replace(SWITCHED, histories={}, unread={2: damaged})
    assert choose((A, replace(ON_2, timeline=3)), xid(850), found) == BaseChoice(A)
    assert route(A, found, xid(850)) == damaged
