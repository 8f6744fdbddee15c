"""Histories that once broke a law, and those that still do. README.md describes how to add one."""

from __future__ import annotations

import pytest

from tests.compat.release import Checkout
from tests.histories.history import History
from tests.histories.play import play
from tests.histories.world import Violation

SOUND = [
    "sqlite bucket 2d: write 50; deploy rollback; rotate_key; new_machine lost same_path",
    "sqlite folder 2d: days 1; write 50; days 1; days 1",
    "sqlite folder 7d: pause_serve",
    "sqlite folder 7d: damage corrupt changes 0 folder verify",
    "sqlite folder 7d: lose_database corrupt",
    "sqlite folder 7d: stop_serve; restore command backup place",
    "sqlite folder 7d: restore command latest table",
    "postgresql folder 7d: restore rest latest place",
    "postgresql folder 2d: undo; restart_database crash",
    "postgresql folder 7d: days 8; expire policy",
]
# Each has the law and the kind of its violation. A fix moves the history to SOUND.
OPEN = [
    ("sqlite folder 7d: damage delete everything 0 folder wait", 5, "a loss is not reported"),
]


class LawBroken(AssertionError):  # noqa: N818 - it is a failed assertion
    pass


@pytest.mark.parametrize("replay", SOUND)
def test_no_law_is_broken(replay):
    result = play(History.parse(replay), Checkout())
    print(result.log)
    assert [str(violation) for violation in result.violations] == []


def expected_failure(replay: str, law: int, kind: str):
    failure = pytest.mark.xfail(reason=f"law {law}: {kind}", raises=LawBroken, strict=True)
    return pytest.param(replay, law, kind, marks=failure, id=f"{replay} - law {law}")


@pytest.mark.parametrize(("replay", "law", "kind"), [expected_failure(*row) for row in OPEN])
def test_open_fault_is_fixed(replay, law, kind):
    def is_the_fault(violation: Violation) -> bool:
        return (violation.law, violation.kind) == (law, kind)

    result = play(History.parse(replay), Checkout(), is_the_fault)
    print(result.log, *result.violations, sep="\n")
    for violation in filter(is_the_fault, result.violations):
        raise LawBroken(str(violation))
