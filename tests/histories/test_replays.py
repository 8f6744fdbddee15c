"""Histories that once broke a law. README.md describes how to add one."""

from __future__ import annotations

import pytest

from tests.compat.release import Checkout
from tests.histories.history import History
from tests.histories.play import play

SOUND = [
    "sqlite bucket 2d: write 50; deploy rollback; rotate_key; new_machine lost same_path",
    "sqlite folder 2d: days 1; write 50; days 1; days 1",
    "sqlite folder 7d: pause_serve",
    "sqlite folder 7d: damage corrupt changes 0 folder verify",
    "sqlite folder 7d: lose_database corrupt",
    "sqlite folder 7d: stop_serve; restore command backup place",
    "sqlite folder 7d: restore command latest table",
    "postgresql folder 7d: restore rest latest place",
    "sqlite folder 7d: damage delete everything 0 folder wait",
    "sqlite folder 2d: backup logical; damage delete manifest 0 folder wait; acknowledge_loss; expire policy",
    "sqlite folder 7d: backup logical; backup logical; damage delete backup 1 folder verify",
    "sqlite folder 7d: backup logical; damage corrupt manifest 0 folder wait",
    "postgresql folder 2d: undo; restart_database crash",
    "postgresql folder 7d: days 8; expire policy",
    "postgresql folder 7d: new_machine retired other_path; damage delete everything 0 folder wait",
    "postgresql folder 7d: damage corrupt changes 0 folder verify",
    "postgresql folder 7d: damage corrupt base 0 folder verify",
    "postgresql bucket 7d: at_upload crash during bucket; at_upload kill after bucket; new_machine lost same_path",
    "postgresql folder 7d: damage corrupt slice 0 folder verify",
    "postgresql folder 7d: days 8; damage delete base 0 folder verify",
]


@pytest.mark.parametrize("replay", SOUND)
def test_no_law_is_broken(replay):
    result = play(History.parse(replay), Checkout())
    print(result.log)
    assert [str(violation) for violation in result.violations] == []
