"""A quick subset of the protocol's model checks. `make model` runs all of them."""

from __future__ import annotations

import re

import pytest

from matriarch.decide.ha.transitions import EVENTS
from model.check import HERE, ModelError, Run, check, runs


@pytest.mark.parametrize("run", runs(quick=True), ids=lambda run: run.name)
def test_configuration_holds_or_mutant_is_caught(run: Run) -> None:
    result = check(run)
    assert result.good, f"{result.verdict}\n{result.trail}"


def test_counterexample_is_printed_as_steps() -> None:
    (run,) = runs(["no stream cut"])
    trail = check(run).trail
    assert "promises epoch 2" in trail
    assert trail.splitlines()[-1].startswith(("LOST", "I2", "I7"))


def test_incomplete_search_fails() -> None:
    result = check(Run("short", "protocol.pml", ("WRITES=2", "EPOCHS=3"), "", broken=False, limit=1))
    assert not result.good
    assert result.verdict.startswith("NO END")


def test_unknown_name_is_rejected() -> None:
    with pytest.raises(ModelError, match="nothing is named elephants"):
        runs(["elephants"])


def test_each_event_of_the_table_is_in_the_model() -> None:
    model = (HERE / "protocol.pml").read_text()
    actions = set(re.findall(r"^inline (\w+)\(", model, re.MULTILINE))
    assert {action for event in EVENTS.values() for action in event.model} <= actions
