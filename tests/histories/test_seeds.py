"""A short generated history for `make test`. README.md describes how to search further."""

from __future__ import annotations

import pytest

from tests.compat.release import Checkout
from tests.histories.generate import generate
from tests.histories.play import play


@pytest.mark.core
def test_a_short_seed_breaks_no_law():
    result = play(generate("sqlite", seed=1, steps=5), Checkout())
    print(result.log)
    assert [f"{violation}\n--replay '{result.replay_of(violation)}'" for violation in result.violations] == []
