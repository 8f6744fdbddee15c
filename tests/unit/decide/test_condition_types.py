"""Every type of condition has a meaning in the list of problems, and reaches documents as plain text."""

import msgspec
import pytest
import yaml

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, conditions
from matriarch.decide.health.assessment import find_problems
from matriarch.decide.health.cluster import conditions_of
from matriarch.decide.health.rules import NO_FAULT_TYPES, OF_OTHER_RESOURCES, RULES


@pytest.mark.parametrize("kind", ConditionType)
def test_a_type_has_a_rule_or_is_declared_to_need_none(kind):
    assert [kind in RULES, kind in NO_FAULT_TYPES, kind in OF_OTHER_RESOURCES].count(True) == 1


def test_a_type_is_stored_and_listed_as_plain_text():
    fault = Condition(ConditionType.STORE_INTACT, "False", "BackupsLost")
    (stored,) = conditions([], [fault], 1, "2026-03-01T02:00:00Z")
    (problem,) = find_problems([fault])
    assert yaml.safe_load(yaml.safe_dump([stored["type"], problem.type])) == ["StoreIntact", "StoreIntact"]


def test_a_type_of_another_release_is_advice():
    found = conditions_of({"status": {"conditions": [{"type": "FromLater", "status": "False", "reason": "Why"}]}})
    (problem,) = find_problems(found)
    assert (problem.type, problem.severity) == ("FromLater", "info")
    assert msgspec.json.encode(found[0].type) == b'"FromLater"'
