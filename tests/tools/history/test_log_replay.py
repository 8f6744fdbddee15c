"""Replaying container logs: which transitions are checked, and how missing ones are reported."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from bench.history.replay import replay_logs
from matriarch.decide.ha.transitions import LoggedTransition, render
from model.replay import MARK

BEGAN = datetime(2026, 12, 1, 12, 0, 10, tzinfo=UTC)
FIRST = LoggedTransition(
    member="a-1",
    before="none",
    event="start",
    after="primary",
    epoch=3,
    holder="a-1",
    mode="quorum",
    voters=("b-2", "c-3"),
    k=1,
    claimed=1,
    lineage=(),
    heir="",
    promised=3,
    fenced=0,
    version=30,
    system="7",
    revision=8,
    count=1,
)
PROMISE = replace(FIRST, before="primary", event="promise", after="primary", promised=5, count=2)
LOWER_PROMISE = replace(PROMISE, promised=4, count=3)


def write(folder: Path, name: str, *lines: tuple[int, LoggedTransition]) -> None:
    """Write a log in containerd's format, which omits trailing zeros from fractional seconds."""
    texts = [f"2026-12-01T12:00:{at:02}.5Z stderr F 12:00:{at} INFO {MARK}{render(line)}\n" for at, line in lines]
    (folder / name).write_text("".join(["2026-12-01T12:00:00.123456789Z stderr F something else\n", *texts]))


def test_violation_is_detected_across_container_restarts(tmp_path: Path) -> None:
    write(tmp_path, "a-1-0.log", (13, replace(LOWER_PROMISE, event="start", before="none", count=1)))
    write(tmp_path, "a-0-1.log", (11, FIRST), (12, PROMISE))
    result = replay_logs(tmp_path, BEGAN)
    assert result.transitions == 3
    assert result.broken == ("start of a-1: the promise goes back from 5 to 4 (I3) (a-1-0.log:2)",)
    assert result.missing == ()


def test_earlier_transitions_only_provide_the_initial_state(tmp_path: Path) -> None:
    write(tmp_path, "a.log", (1, PROMISE), (2, LOWER_PROMISE), (11, replace(LOWER_PROMISE, promised=3, count=4)))
    write(tmp_path, "old.log", (3, replace(FIRST, member="x-9", epoch=9)))
    result = replay_logs(tmp_path, BEGAN)
    assert result.transitions == 1
    assert [text.partition(" (I3)")[0] for text in result.broken] == [
        "promise of a-1: the promise goes back from 4 to 3",
    ]


def test_missing_lines_are_not_violations(tmp_path: Path) -> None:
    assert replay_logs(tmp_path, BEGAN).missing == ("no transition was logged at all",)
    write(tmp_path, "a.log", (11, FIRST), (12, replace(LOWER_PROMISE, promised=6, count=9)))
    with (tmp_path / "a.log").open("a") as file:
        file.write(f"2026-12-01T12:00:14Z stderr F {MARK}member=a-1 from=pri\n")
    result = replay_logs(tmp_path, BEGAN)
    assert result.broken == ()
    assert [text[:40] for text in result.missing] == [
        "a line that can't be read: a.log:4: 2 wo",
        "promise of a-1: what it logged after a.l",
    ]
