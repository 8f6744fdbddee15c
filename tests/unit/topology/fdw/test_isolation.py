"""SERIALIZABLE is the default only for new clusters."""

import pytest

from matriarch.postgres.config.settings import ISOLATION, SERIALIZABLE_WRITES
from matriarch.topology.fdw.isolation import BY_DEFAULT, coordinator_parameters

ON = {SERIALIZABLE_WRITES: "on", ISOLATION: "serializable"}


@pytest.mark.parametrize(
    ("own", "data", "state", "requested", "expected"),
    [
        pytest.param({}, {}, "Joining", None, ON, id="new"),
        pytest.param({}, {BY_DEFAULT: True}, "Active", None, ON, id="new and running"),
        pytest.param({}, {}, "Active", None, {}, id="just upgraded"),
        pytest.param({}, {BY_DEFAULT: False}, "Joining", None, {}, id="restored from an old cluster"),
        pytest.param({}, {BY_DEFAULT: False}, "Active", True, ON, id="opted in"),
        pytest.param({}, {BY_DEFAULT: True}, "Active", False, {SERIALIZABLE_WRITES: "off"}, id="opted out"),
        pytest.param({ISOLATION: "repeatable read"}, {}, "Joining", None, {}, id="another level in the spec"),
    ],
)
def test_the_coordinators_parameters(own, data, state, requested, expected):
    assert coordinator_parameters(own, data, state, requested=requested) == expected
