"""Histories on a cluster with a WAL archive. See tests/histories/README.md."""

from __future__ import annotations

import pytest

from tests.compat.release import Checkout
from tests.histories.generate import generate
from tests.histories.history import CLUSTER, History
from tests.histories.play import play

pytestmark = [pytest.mark.timeout(1800), pytest.mark.beside, pytest.mark.usefixtures("operator")]

HISTORIES = [
    generate(CLUSTER, seed=4, steps=10),
    History.parse(
        "cluster bucket 7d: delete_backup_resources; restore command latest place; delete_backup_resources; drill"
    ),
    History.parse("cluster bucket 7d: backup physical; damage delete base; damage corrupt base"),
]


@pytest.mark.parametrize("history", HISTORIES, ids=["a seed", "without Backup resources", "a drill after a loss"])
def test_no_law_is_broken(history):
    result = play(history, Checkout())
    print(result.log)
    assert [f"{violation}\n--replay '{result.replay_of(violation)}'" for violation in result.violations] == []
