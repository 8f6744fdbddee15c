"""The units in which a number is a plausible Unix time."""

import pytest

from matriarch.decide.epoch_units import PER_SECOND, plausible_units, unambiguous_range


@pytest.mark.parametrize(
    ("number", "units"),
    [
        (0, ()),
        (2460370.5, ()),
        (float("inf"), ()),
        (631152000, ("seconds",)),
        (1735689600.5, ("seconds",)),
        (253402300799, ("seconds", "milliseconds")),
        (1735689600000, ("milliseconds",)),
        (-631152000000, ("milliseconds",)),
        (1735689600000000, ("microseconds",)),
        (1735689600000000000, ("nanoseconds",)),
    ],
)
def test_plausible_units(number, units):
    assert plausible_units(number) == units


@pytest.mark.parametrize("unit", PER_SECOND)
def test_the_unambiguous_range_agrees(unit):
    numbers = unambiguous_range(unit)
    assert plausible_units(numbers.start) == plausible_units(numbers.stop - 1) == (unit,)
    assert plausible_units(numbers.start - 1) != (unit,)
