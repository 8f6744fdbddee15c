"""The agents' transitions in the logs of containers: which are judged, and what is said of those that are not there."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from bench.history.lawful import replayed
from matriarch.decide.ha.transitions import LoggedTransition, render
from model.replay import MARK

BEGAN = datetime(2026, 12, 1, 12, 0, 10, tzinfo=UTC)
FIRST = LoggedTransition(
    "a-1", "none", "start", "primary", 3, "a-1", "quorum", ("b-2", "c-3"), 1, 1, (), "", 3, 0, 30, "7", 8, 1
)
PROMISE = replace(FIRST, before="primary", event="promise", after="primary", promised=5, count=2)
BACK = replace(PROMISE, promised=4, count=3)


def write(folder: Path, name: str, *lines: tuple[int, LoggedTransition]) -> None:
    """A log as containerd writes it: it leaves out zeros at the end of a fraction."""
    texts = [f"2026-12-01T12:00:{at:02}.5Z stderr F 12:00:{at} INFO {MARK}{render(line)}\n" for at, line in lines]
    (folder / name).write_text("".join(["2026-12-01T12:00:00.123456789Z stderr F something else\n", *texts]))


def test_a_broken_rule_is_found_over_the_containers_of_a_member(tmp_path: Path) -> None:
    write(tmp_path, "a-1-0.log", (13, replace(BACK, event="start", before="none", count=1)))
    write(tmp_path, "a-0-1.log", (11, FIRST), (12, PROMISE))
    law = replayed(tmp_path, BEGAN)
    assert law.transitions == 3
    assert law.broken == ("start of a-1: the promise goes back from 5 to 4 (I3) (a-1-0.log:2)",)
    assert law.missing == ()


def test_what_was_before_is_not_judged_but_gone_on_from(tmp_path: Path) -> None:
    write(tmp_path, "a.log", (1, PROMISE), (2, BACK), (11, replace(BACK, promised=3, count=4)))
    write(tmp_path, "old.log", (3, replace(FIRST, member="x-9", epoch=9)))
    law = replayed(tmp_path, BEGAN)
    assert law.transitions == 1
    assert [text.partition(" (I3)")[0] for text in law.broken] == [
        "promise of a-1: the promise goes back from 4 to 3",
    ]


def test_what_is_not_there_is_no_broken_rule(tmp_path: Path) -> None:
    assert replayed(tmp_path, BEGAN).missing == ("no transition was logged at all",)
    write(tmp_path, "a.log", (11, FIRST), (12, replace(BACK, promised=6, count=9)))
    with (tmp_path / "a.log").open("a") as file:
        file.write(f"2026-12-01T12:00:14Z stderr F {MARK}member=a-1 from=pri\n")
    law = replayed(tmp_path, BEGAN)
    assert law.broken == ()
    assert [text[:40] for text in law.missing] == [
        "a line that can't be read: a.log:4: 2 wo",
        "promise of a-1: what it logged after a.l",
    ]
