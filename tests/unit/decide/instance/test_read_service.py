"""When a returning instance is added to the endpoints of the -r Service."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.instance.routing import PUT_OFF, SECOND, Joined, read_endpoints

T = 1000 * SECOND
ONE = frozenset("a")
TWO = frozenset("ab")
ALL = frozenset("abc")


@pytest.mark.parametrize(
    ("before", "desired", "busy", "expected"),
    [
        (None, TWO, False, Joined(TWO)),  # a new primary publishes its view immediately
        (Joined(TWO), TWO, False, Joined(TWO)),
        (Joined(ALL), TWO, False, Joined(TWO)),  # a removal is immediate
        (Joined(frozenset("ac")), TWO, False, Joined(TWO)),  # even if another instance joins at the same time
        (Joined(TWO), ALL, True, Joined(ALL)),  # right after a failover: kube-proxy is busy anyway
        (Joined(TWO), ALL, False, Joined(TWO, T + PUT_OFF)),
        (Joined(TWO, T + SECOND), ALL, True, Joined(TWO, T + SECOND)),  # busy with the same change to -ro
        (Joined(ONE, T + SECOND), ALL, False, Joined(ONE, T + SECOND)),  # a second join does not restart the delay
        (Joined(TWO, T), ALL, False, Joined(ALL)),
        (Joined(TWO, T + SECOND), TWO, False, Joined(TWO)),  # left again during the delay
        (Joined(TWO, T + SECOND), ONE, False, Joined(ONE)),
    ],
)
def test_joins_are_delayed_and_removals_are_immediate(
    before: Joined | None, desired: frozenset[str], busy: bool, expected: Joined
) -> None:
    assert read_endpoints(before, desired, now=T, busy=busy) == expected


SETS = st.frozensets(st.sampled_from("abcd")).map(lambda s: s | {"a"})


@given(st.lists(st.tuples(SETS, st.booleans(), st.integers(1, 3 * SECOND)), min_size=1, max_size=30))
def test_endpoints_exclude_absent_instances_and_join_delay_is_bounded(
    rounds: list[tuple[frozenset[str], bool, int]],
) -> None:
    now = T
    state = None
    present_since: dict[str, int] = {}
    for desired, busy, elapsed in rounds:
        now += elapsed
        present_since = {i: present_since.get(i, now) for i in desired}
        state = read_endpoints(state, desired, now=now, busy=busy)
        assert state.members <= desired
        for i in desired - state.members:
            assert now - present_since[i] < PUT_OFF
        assert "a" in state.members
