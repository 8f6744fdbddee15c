"""Chains of incremental backups: choice of parent, required WAL, restorability and deletion order."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.chain import (
    FullBackup,
    ParentCandidate,
    SourceServer,
    WalRange,
    chain_of,
    children_first,
    choose_parent,
    covering_summaries,
    find_divergence,
    required_wal_ranges,
    restorable_backups,
)
from matriarch.decide.backup.retention import BackupFact, RetentionPolicy, plan_retention
from matriarch.postgres.timeline import Switch

NOW = datetime(2026, 3, 1, tzinfo=UTC)
MAX_INCREMENTS = 6

# A full backup, and a server that can build on it. `start`, `stop` and `reached` are LSNs.
PARENT = ParentCandidate(
    id="p", system="7", timeline=1, start=1000, stop=1500, increments=0, encrypted=True, checksums=True
)
SOURCE = SourceServer(system="7", timeline=1, line=(), start=3000, reached=3000, encrypted=True, checksums=True)
ON_TIMELINE_2 = replace(SOURCE, timeline=2, line=(Switch(2, 1, 2000),))


@pytest.mark.parametrize(
    ("parent", "source", "fragment"),
    [
        pytest.param({}, SOURCE, None, id="the same timeline"),
        pytest.param({}, ON_TIMELINE_2, None, id="descendant timeline"),
        pytest.param({"stop": 2000}, ON_TIMELINE_2, None, id="up to the switch"),
        pytest.param({"stop": 2001}, ON_TIMELINE_2, "did not come out of", id="past the switch"),
        pytest.param({"timeline": 3}, ON_TIMELINE_2, "did not come out of", id="unknown timeline"),
        pytest.param({"timeline": 2}, SOURCE, "did not come out of", id="a later timeline, after a restore"),
        pytest.param({"system": "8"}, SOURCE, "of system 8", id="another system"),
        pytest.param({"encrypted": False}, SOURCE, "not encrypted", id="unencrypted parent"),
        pytest.param({}, replace(SOURCE, encrypted=False), "is encrypted", id="encrypted parent, unencrypted backup"),
        pytest.param({"checksums": False}, SOURCE, "checksums were switched", id="pg_checksums --enable in between"),
        pytest.param({"fault": "its data is gone"}, SOURCE, "its data is gone", id="damaged"),
        pytest.param({"increments": MAX_INCREMENTS}, SOURCE, "which is the most", id="chain at its limit"),
        pytest.param({"increments": MAX_INCREMENTS - 1}, SOURCE, None, id="chain just below its limit"),
        pytest.param({"start": 3000, "stop": 3200}, replace(SOURCE, reached=3200), None, id="an idle standby"),
        pytest.param(
            {"start": 3000, "stop": 3200}, replace(SOURCE, reached=3199), "only replayed", id="lagging standby"
        ),
        pytest.param({"start": 3001, "stop": 3002}, replace(SOURCE, reached=4000), "older than it", id="checkpoint"),
    ],
)
def test_incompatible_parent_forces_a_full_backup(
    parent: dict[str, object], source: SourceServer, fragment: str | None
) -> None:
    candidate = replace(PARENT, **parent)  # type: ignore[arg-type]
    choice = choose_parent([candidate], source, MAX_INCREMENTS)
    if fragment is None:
        assert choice == candidate
    else:
        assert isinstance(choice, FullBackup)
        assert fragment in choice.because


def test_choice_falls_back_to_an_older_parent_then_to_a_full_backup() -> None:
    stray = replace(PARENT, id="stray", timeline=9)
    assert choose_parent([stray, PARENT], SOURCE, MAX_INCREMENTS) == PARENT
    assert choose_parent([], SOURCE, MAX_INCREMENTS) == FullBackup(
        "There is no physical backup in the store to build on."
    )


def test_required_wal_follows_the_timeline_history() -> None:
    assert required_wal_ranges(PARENT, SOURCE) == (WalRange(1, 1000, 3000),)
    assert required_wal_ranges(PARENT, ON_TIMELINE_2) == (WalRange(1, 1000, 2000), WalRange(2, 2000, 3000))
    on_timeline_5 = replace(SOURCE, timeline=5, line=(Switch(2, 1, 2000), Switch(5, 2, 2500)))
    assert required_wal_ranges(PARENT, on_timeline_5) == (
        WalRange(1, 1000, 2000),
        WalRange(2, 2000, 2500),
        WalRange(5, 2500, 3000),
    )
    parent_on_timeline_2 = replace(PARENT, timeline=2, start=2100, stop=2200)
    assert required_wal_ranges(parent_on_timeline_2, on_timeline_5) == (
        WalRange(2, 2100, 2500),
        WalRange(5, 2500, 3000),
    )
    assert required_wal_ranges(replace(PARENT, start=3000), SOURCE) == ()


def test_summaries_have_to_cover_everything() -> None:
    """The result is the covering summaries in order, or else the first range that they miss."""
    required = (WalRange(1, 1000, 2000), WalRange(2, 2000, 3000))
    first = WalRange(1, 900, 1600)
    second = WalRange(1, 1600, 2000)
    third = WalRange(2, 2000, 3000)
    assert covering_summaries(required, [third, WalRange(1, 3, 900), second, first]) == (first, second, third)
    assert covering_summaries(required, [first, third]) == WalRange(1, 1600, 2000)
    assert covering_summaries(required, [first, second]) == WalRange(2, 2000, 3000)
    assert covering_summaries(required, [first, WalRange(1, 1601, 2000), third]) == WalRange(1, 1600, 2000)
    assert covering_summaries((), []) == ()


@pytest.mark.parametrize(
    ("timeline_start", "summary_start", "is_covered"),
    [
        pytest.param(0x6000000, 0x6000028, True, id="segment header"),
        pytest.param(0x6002000, 0x6002018, True, id="page header"),
        pytest.param(0x6000000, 0x6000000, True, id="summary includes the header"),
        pytest.param(0x6000000, 0x6000040, False, id="header and a record"),
        pytest.param(0x6000100, 0x6000118, False, id="record as long as a header"),
    ],
)
def test_page_header_at_the_start_of_a_timeline_needs_no_summary(timeline_start, summary_start, is_covered):
    required = WalRange(2, timeline_start, 0x7000028)
    summary = WalRange(2, summary_start, 0x7000028)
    assert (covering_summaries([required], [summary]) == (summary,)) == is_covered


def summaries(*ends: int, digest: str = "a") -> dict[WalRange, str]:
    """Return consecutive WAL summaries. `digest` applies to the last one."""
    pieces = [WalRange(1, start, end) for start, end in pairwise(ends)]
    return {piece: digest if piece == pieces[-1] else "a" for piece in pieces}


@pytest.mark.parametrize(
    ("before", "now", "expected"),
    [
        pytest.param(summaries(1, 5, 9), summaries(1, 5, 9), None, id="the same"),
        pytest.param(summaries(1, 5, 9), summaries(1, 5, 9, digest="b"), WalRange(1, 5, 9), id="other pages"),
        pytest.param(summaries(1, 5, 9), summaries(1, 6, 9), WalRange(1, 5, 9), id="another checkpoint"),
        pytest.param(summaries(5, 9), summaries(5, 9, digest="b"), WalRange(1, 5, 9), id="single summary"),
        pytest.param(summaries(1, 5, 9), summaries(4, 9), None, id="current server started in between"),
        pytest.param(summaries(4, 9), summaries(1, 5, 9), None, id="earlier server started in between"),
        pytest.param(summaries(1, 5, 9), summaries(9, 12), None, id="old summaries have expired"),
        pytest.param({}, summaries(1, 5, 9), None, id="nothing recorded"),
    ],
)
def test_divergence_is_detected_from_wal_summaries(
    before: dict[WalRange, str], now: dict[WalRange, str], expected: WalRange | None
) -> None:
    assert find_divergence(before, now) == expected


def lsns_in(ranges: Iterable[WalRange]) -> set[int]:
    return {lsn for wal_range in ranges for lsn in range(wal_range.start, wal_range.end)}


@given(st.lists(st.tuples(st.integers(0, 20), st.integers(1, 20)), max_size=8), st.integers(1, 20), st.integers(1, 20))
def test_covering_summaries_returns_full_coverage_or_a_gap(
    pieces: list[tuple[int, int]], start: int, length: int
) -> None:
    available = [WalRange(1, piece_start, piece_start + piece_length) for piece_start, piece_length in pieces]
    required = WalRange(1, start, start + length)
    result = covering_summaries([required], available)
    if isinstance(result, WalRange):  # a gap
        assert result.start in lsns_in([required])
        assert result.start not in lsns_in(available)
    else:
        assert lsns_in([required]) <= lsns_in(result)


def parents_from(choices: list[int]) -> dict[str, str | None]:
    """Give each backup the chosen parent if that is an earlier backup. Otherwise it is a full backup."""
    return {str(backup): str(parent) if 0 <= parent < backup else None for backup, parent in enumerate(choices)}


forests = st.lists(st.integers(-2, 12), max_size=12).map(parents_from)


@given(forests, st.data())
def test_backup_is_restorable_only_if_its_whole_chain_is(parents: dict[str, str | None], data: st.DataObject) -> None:
    is_intact = {b: data.draw(st.booleans()) for b in parents}
    good = restorable_backups(is_intact, parents)
    for backup in parents:
        chain = chain_of(backup, parents)
        assert not isinstance(chain, str)
        assert (backup in good) == all(is_intact[link] for link in chain)


def test_missing_parent_is_named_and_cycles_terminate() -> None:
    assert chain_of("b", {"b": "a"}) == "a"
    assert chain_of("a", {"a": "b", "b": "a"}) == "a"
    assert restorable_backups({"b": True}, {"b": "a"}) == frozenset()
    assert children_first(("a", "b"), {"a": "b", "b": "a"})


def assert_no_orphan_at_any_point(parents: dict[str, str | None], deletions: Sequence[str]) -> None:
    """Assert that a kill between any two deletions leaves every remaining backup its parent."""
    for count in range(len(deletions) + 1):
        remaining = set(parents) - set(deletions[:count])
        assert all(parents[backup] is None or parents[backup] in remaining for backup in remaining)


@given(forests, st.data())
def test_no_prefix_of_a_deletion_leaves_an_orphan(parents: dict[str, str | None], data: st.DataObject) -> None:
    chosen = data.draw(st.permutations(sorted(parents)))
    ordered = children_first(chosen, parents)
    assert sorted(ordered) == sorted(parents)
    assert_no_orphan_at_any_point(parents, ordered)


# A backup's age in days, the index of its parent, whether it is good, and its schedule.
any_backup = st.tuples(st.floats(0, 60), st.integers(-2, 12), st.booleans(), st.sampled_from([None, "s"]))


@given(
    st.lists(any_backup, max_size=12),
    st.integers(0, 40),
    st.integers(0, 4),
    st.sampled_from([None, "s"]),
)
def test_retention_never_deletes_the_parent_of_a_remaining_backup(
    backups: list[tuple[float, int, bool, str | None]], days: int, count: int, schedule: str | None
) -> None:
    facts = [
        BackupFact(
            id=str(n),
            finished=NOW - timedelta(days=age),
            good=good,
            schedule=made_by,
            parent=str(parent) if 0 <= parent < n else None,
        )
        for n, (age, parent, good, made_by) in enumerate(backups)
    ]
    plan = plan_retention(facts, RetentionPolicy(days=days, count=count, schedule=schedule), NOW)
    assert_no_orphan_at_any_point({fact.id: fact.parent for fact in facts}, plan.delete)
