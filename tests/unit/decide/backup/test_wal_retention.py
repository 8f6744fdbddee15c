"""WAL retention: which files are deleted and when, without reducing any backup's recovery range."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.decide.backup.wal_retention import (
    DELETION_DELAY,
    Archive,
    Mark,
    PhysicalFact,
    WalFact,
    WalRetentionStep,
    next_step,
    plan_wal,
)
from matriarch.decide.restore.recovery_window import BaseBackup, recovery
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import Switch, history_file

NOW = datetime(2026, 11, 25, tzinfo=UTC)
HOUR = timedelta(hours=1)
DAY = timedelta(days=1)


def segment(timeline: int, number: int, age: timedelta = 9 * DAY) -> WalFact:
    start = number * SEGMENT_SIZE
    return WalFact(timeline, start + SEGMENT_SIZE, segment_name(timeline, start), NOW - age)


def history(timeline: int, age: timedelta = 9 * DAY) -> WalFact:
    return WalFact(timeline, None, history_file(timeline), NOW - age)


def backup(timeline: int, number: int, *, offset: int = 40, **more: Any) -> PhysicalFact:
    more = {"id": f"b{timeline}-{number}", "finished": NOW - DAY, "good": True, **more}
    return PhysicalFact(timeline=timeline, start=number * SEGMENT_SIZE + offset, **more)


def archive(*files: WalFact, backups: tuple[PhysicalFact, ...] = (), **more: Any) -> Archive:
    return Archive(now=NOW, backups=backups, files=files, **more)


def names(*files: WalFact) -> tuple[str, ...]:
    return tuple(f.name for f in files)


def test_only_wal_before_every_backup_is_deleted_oldest_first() -> None:
    files = [segment(1, n) for n in (4, 1, 3, 2)]
    found = plan_wal(archive(*files, backups=(backup(1, 3), backup(1, 4, good=False))), None)
    assert (found.gone, found.frozen) == (names(segment(1, 1), segment(1, 2)), None)


@pytest.mark.parametrize("starts", [(2, 4), (4, 2), (2, 7)])
def test_the_oldest_backup_in_another_store_keeps_its_wal(starts: tuple[int, ...]) -> None:
    files = [segment(1, n) for n in range(1, 8)]
    start_lsns = tuple(n * SEGMENT_SIZE + 40 for n in starts)
    assert plan_wal(archive(*files, backups=(backup(1, 6),), elsewhere=start_lsns), None).gone == names(segment(1, 1))


def test_parent_timelines_are_deleted_up_to_the_backup_and_its_history_is_kept() -> None:
    files = [segment(1, 1), segment(1, 2), segment(2, 2), segment(2, 3), segment(3, 3), history(2), history(3)]
    files += [segment(1, 9)]  # the end of an abandoned timeline, which a user may still need
    found = plan_wal(archive(*files, backups=(backup(3, 3),)), None)
    assert found.gone == names(segment(1, 1), segment(1, 2), segment(2, 2))  # history 2 stays with its WAL
    assert plan_wal(archive(segment(3, 3), history(2), history(3), backups=(backup(3, 3),)), None).gone == (
        history_file(2),
    )


def test_history_file_above_the_timeline_of_any_backup_is_kept() -> None:
    files = [history(2), history(3), history(4), segment(4, 9)]
    assert plan_wal(archive(*files, backups=(backup(1, 8), backup(4, 9))), None).gone == ()


@pytest.mark.parametrize("overrides", [{"good": False}, {"id": "pinned", "finished": NOW - 900 * DAY}])
def test_a_suspect_and_an_old_backup_need_their_wal_as_well(overrides: dict[str, Any]) -> None:
    files = [segment(1, n) for n in range(1, 9)]
    found = plan_wal(archive(*files, backups=(backup(1, 3, **overrides), backup(1, 8))), None)
    assert found.gone == names(segment(1, 1), segment(1, 2))


def test_the_window_keeps_what_was_stored_lately_and_all_that_follows() -> None:
    files = [segment(1, 1), segment(1, 2, HOUR), segment(1, 3), history(2, HOUR)]
    assert plan_wal(archive(*files, backups=(backup(3, 9),)), DAY).gone == names(segment(1, 1))
    assert plan_wal(archive(*files, backups=(backup(3, 9),)), DAY).because == "the window of 1 days"
    assert len(plan_wal(archive(*files, backups=(backup(3, 9),)), None).gone) == 3


def test_without_a_window_the_second_in_which_a_file_was_stored_does_not_matter() -> None:
    """Stores report whole seconds, and a small archive can be written within one."""
    for age in (timedelta(0), timedelta(seconds=-1)):  # an object's timestamp may be ahead of the store's clock
        files = [segment(1, 1, age), segment(1, 2, age), history(2, age)]
        assert plan_wal(archive(*files, backups=(backup(3, 9),)), timedelta(0)).gone == names(files[0], files[2])


def test_newest_segment_is_kept_to_detect_an_emptied_archive() -> None:
    files = [segment(1, 1), segment(2, 1), segment(2, 2), segment(1, 3)]
    assert plan_wal(archive(*files, backups=(backup(3, 9),)), None).gone == names(*files[:2], files[3])


def test_backups_in_other_stores_need_their_wal_as_well() -> None:
    files = [segment(1, n) for n in range(1, 9)]
    found = plan_wal(archive(*files, backups=(backup(1, 8),), elsewhere=(3 * SEGMENT_SIZE + 40,)), None)
    assert (found.gone, found.because) == (names(*files[:2]), "a backup in another store")
    assert plan_wal(archive(*files, backups=(backup(1, 2),), elsewhere=(3 * SEGMENT_SIZE,)), None).gone == names(
        files[0]
    )


@pytest.mark.parametrize(
    ("change", "fragment"),
    [
        pytest.param({"backups": ()}, "no good physical backup", id="no backup"),
        pytest.param({"backups": (backup(1, 9, good=False),)}, "no good physical backup", id="only a Suspect one"),
        pytest.param({"running": ("r",)}, "is running", id="backup running"),
        pytest.param({"broken": ("manifests/x",)}, "cannot be read", id="a damaged manifest"),
        pytest.param({"lost": ("Backup x is gone.",)}, "x is gone", id="rolled-back store"),
        pytest.param({"shared": "Another is here."}, "Another", id="two clusters in one folder"),
        pytest.param({"elsewhere": (0,)}, "another store", id="backup in another store without a position"),
        pytest.param(
            {"backups": (backup(1, 9), backup(1, 9, id="x", authentic=False, good=False))},
            "cannot be authenticated",
            id="forged",
        ),
        pytest.param({"backups": (backup(1, 9, segment_size=1 << 20),)}, "segments of", id="other segment size"),
        pytest.param({"backups": (backup(1, 0, offset=0),)}, "start position", id="no start"),
        pytest.param({"backups": (backup(1, 9, finished=NOW + DAY),)}, "future", id="future backup"),
        pytest.param({"files": (segment(1, 1, -DAY),)}, "future", id="future file"),
    ],
)
def test_any_doubt_freezes_retention_and_removes_the_mark(change: dict[str, Any], fragment: str) -> None:
    doubtful = replace(archive(segment(1, 1), backups=(backup(1, 9),)), **change)
    found = plan_wal(doubtful, None)
    assert found.gone == ()
    assert fragment in (found.frozen or "")
    assert next_step(found, Mark(9 * SEGMENT_SIZE, NOW - DAY), doubtful).step is WalRetentionStep.UNMARK
    assert next_step(found, None, doubtful).step is WalRetentionStep.NOTHING


def test_wal_is_marked_and_deleted_only_after_a_wait() -> None:
    facts = archive(segment(1, 1), segment(1, 2), segment(1, 3), backups=(backup(1, 3),))
    plan = plan_wal(facts, None)
    assert next_step(plan, None, facts).step is WalRetentionStep.MARK
    young = NOW - DELETION_DELAY + timedelta(seconds=1)
    old = NOW - DELETION_DELAY
    assert next_step(plan, Mark(plan.before, young), facts).step is WalRetentionStep.WAIT
    assert next_step(plan, Mark(plan.before, old), facts).gone == names(segment(1, 1), segment(1, 2))
    # A file is deleted only if it was marked and is still deletable.
    assert next_step(plan, Mark(2 * SEGMENT_SIZE, old), facts).gone == names(segment(1, 1))
    assert next_step(plan, Mark(99 * SEGMENT_SIZE, old), facts).gone == plan.gone
    assert next_step(plan, Mark(SEGMENT_SIZE, old), facts).step is WalRetentionStep.MARK
    assert next_step(plan, Mark(plan.before, NOW + DAY), facts).step is WalRetentionStep.MARK


@st.composite
def worlds(draw: st.DrawFn) -> tuple[Archive, dict[int, tuple[Switch, ...]], list[BaseBackup]]:
    """Generate timelines with random forks, gaps and backups."""
    count = draw(st.integers(1, 5))
    lineages: dict[int, tuple[Switch, ...]] = {1: ()}
    for timeline in range(2, count + 1):
        parent = draw(st.integers(1, timeline - 1))
        least = lineages[parent][-1].lsn if lineages[parent] else SEGMENT_SIZE
        lsn = least + draw(st.integers(0, 4 * SEGMENT_SIZE))
        lineages[timeline] = (*lineages[parent], Switch(timeline, parent, lsn))
    files: list[WalFact] = []
    for timeline, lineage in lineages.items():
        first = lineage[-1].lsn // SEGMENT_SIZE if lineage else 1
        files += [segment(timeline, n) for n in range(first, first + 6) if draw(st.integers(0, 9))]
        if timeline > 1 and draw(st.integers(0, 9)):
            files.append(history(timeline))
    facts = []
    bases = []
    for n in range(draw(st.integers(1, 3))):
        timeline = draw(st.integers(1, count))
        first = lineages[timeline][-1].lsn if lineages[timeline] else SEGMENT_SIZE
        start = first + draw(st.integers(0, 5 * SEGMENT_SIZE))
        stop = start + draw(st.integers(1, 2 * SEGMENT_SIZE))
        good = n == 0 or draw(st.booleans())
        facts.append(PhysicalFact(id=f"b{n}", timeline=timeline, start=start, finished=NOW - DAY, good=good))
        bases.append(BaseBackup(id=f"b{n}", timeline=timeline, stop=stop, finished=NOW - DAY))
    readable = {int(f.name[:8], 16) for f in files if f.end is None}
    return archive(*files, backups=tuple(facts)), {t: lineages[t] for t in readable}, bases


@given(worlds(), st.integers(0, 99), st.integers(0, 20))
@settings(max_examples=300, deadline=None)
def test_partial_deletion_never_reduces_the_recovery_range_of_a_backup(
    world: tuple[Archive, dict[int, tuple[Switch, ...]], list[BaseBackup]], deleted_count: int, marked: int
) -> None:
    before, histories, bases = world
    plan = plan_wal(before, None)
    decision = next_step(plan, Mark(marked * SEGMENT_SIZE, NOW - DAY), before)
    deleted = set(decision.gone[:deleted_count])  # interrupted anywhere
    after = replace(before, files=tuple(f for f in before.files if f.name not in deleted))
    remaining_histories = {t: lineage for t, lineage in histories.items() if history_file(t) not in deleted}

    def reaches(facts: Archive, read: dict[int, tuple[Switch, ...]]) -> object:
        found = {(f.timeline, f.end // SEGMENT_SIZE - 1): f.stored for f in facts.files if f.end}
        return recovery(bases, found, read).reaches

    assert reaches(after, remaining_histories) == reaches(before, histories)
    # The remaining files get the same plan, so a killed run can be repeated.
    second_plan = plan_wal(after, None)
    assert (second_plan.before, set(second_plan.gone) | deleted) == (plan.before, set(plan.gone) | deleted)
    # PostgreSQL probes history files upwards from a backup's timeline, so none of those may be missing.
    lowest = min(b.timeline for b in before.backups)
    assert all(int(name[:8], 16) < lowest for name in deleted if name.endswith(".history"))


def test_the_segment_that_the_controller_remembers_stays() -> None:
    """The marking run's result was lost. If this one is lost too, the next run must not report a rollback."""
    files = [segment(1, n) for n in (1, 2, 3, 4)]
    found = archive(*files, backups=(backup(1, 4),), remembered=segment(1, 2).name)
    decision = next_step(plan_wal(found, None), Mark(4 * SEGMENT_SIZE, NOW - 2 * DELETION_DELAY), found)
    assert (decision.step, decision.gone) == (WalRetentionStep.DELETE, names(segment(1, 1)))
