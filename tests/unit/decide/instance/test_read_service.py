"""When a returning instance is added to the endpoints of the -r Service."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.instance.routing import REJOIN_DELAY, SECOND, ReadEndpoints, read_endpoints

T = 1000 * SECOND
ONE = frozenset("a")
TWO = frozenset("ab")
ALL = frozenset("abc")


@pytest.mark.parametrize(
    ("before", "desired", "busy", "expected"),
    [
        (None, TWO, False, ReadEndpoints(TWO)),  # a new primary publishes its view immediately
        (ReadEndpoints(TWO), TWO, False, ReadEndpoints(TWO)),
        (ReadEndpoints(ALL), TWO, False, ReadEndpoints(TWO)),  # a removal is immediate
        # Even if another instance joins at the same time.
        (ReadEndpoints(frozenset("ac")), TWO, False, ReadEndpoints(TWO)),
        (ReadEndpoints(TWO), ALL, True, ReadEndpoints(ALL)),  # right after a failover: kube-proxy is busy anyway
        (ReadEndpoints(TWO), ALL, False, ReadEndpoints(TWO, T + REJOIN_DELAY)),
        (ReadEndpoints(TWO, T + SECOND), ALL, True, ReadEndpoints(TWO, T + SECOND)),  # busy with the same change to -ro
        # A second join does not restart the delay.
        (ReadEndpoints(ONE, T + SECOND), ALL, False, ReadEndpoints(ONE, T + SECOND)),
        (ReadEndpoints(TWO, T), ALL, False, ReadEndpoints(ALL)),
        (ReadEndpoints(TWO, T + SECOND), TWO, False, ReadEndpoints(TWO)),  # left again during the delay
        (ReadEndpoints(TWO, T + SECOND), ONE, False, ReadEndpoints(ONE)),
    ],
)
def test_joins_are_delayed_and_removals_are_immediate(
    before: ReadEndpoints | None, desired: frozenset[str], busy: bool, expected: ReadEndpoints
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
            assert now - present_since[i] < REJOIN_DELAY
        assert "a" in state.members
