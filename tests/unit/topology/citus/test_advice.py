"""The pure parts of the advice and of the hints in errors."""

import asyncpg
import pytest

from matriarch.topology.citus.advice import key_problems
from matriarch.topology.citus.hints import TRIGGER_PARAMETER, way_out
from matriarch.topology.citus.settings import settings_read


@pytest.mark.parametrize(
    ("code", "settings"),
    [
        ("owner = CURRENT_USER", set()),
        ("current_setting('a.b'::text, true) = CURRENT_SETTING ( 'c.d' )", {"a.b", "c.d"}),
        ("current_setting('app.' || name)", {""}),
        ('auth."Recursive"(1)', {"app.user"}),
    ],
)
def test_settings_are_found_through_functions(code, settings):
    functions = {"recursive": "SELECT recursive(uid())", "uid": "SELECT current_setting('app.user')"}
    assert settings_read(code, functions) == settings


def test_foreign_keys_get_the_space_of_the_condition_first():
    foreign_keys = [f"table_{number}_parent_fkey" for number in range(80)]
    foreign, unique = key_problems(foreign_keys, [f"table_{number}_pkey" for number in range(500)])
    assert all(name in foreign.message for name in foreign_keys)
    assert f" {500 - unique.message.count('_pkey')} more" in unique.message
    assert len(foreign.message + unique.message) < 4096


def test_only_known_refusals_get_a_hint():
    assert TRIGGER_PARAMETER in way_out(asyncpg.InternalServerError("triggers are not supported on reference tables"))
    assert way_out(asyncpg.DivisionByZeroError("division by zero")) == ""
