"""Rendering and parsing of `synchronous_standby_names`."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.errors import Refused
from matriarch.postgres.standby_names import UNSATISFIABLE, Quorum, combine_quorums, parse_names, render_names


def test_names_are_sorted_and_deduplicated() -> None:
    text = 'ANY 1 ("orders-2-0a1b", "orders-3-0c1d")'
    assert render_names(1, ["orders-3-0c1d", "orders-2-0a1b", "orders-2-0a1b"]) == text
    assert parse_names(text) == Quorum(1, frozenset({"orders-2-0a1b", "orders-3-0c1d"}))


def test_no_voters_gives_unsatisfiable_quorum() -> None:
    assert render_names(1, []) == UNSATISFIABLE
    assert parse_names(UNSATISFIABLE) == Quorum(1, frozenset())


def test_quorum_of_zero_gives_empty_setting() -> None:
    assert render_names(0, ["orders-2-0a1b"]) == ""
    assert parse_names(" ") == Quorum()


@pytest.mark.parametrize("k", [-1, 3])
def test_impossible_quorum_size_is_refused(k: int) -> None:
    with pytest.raises(Refused, match="never acknowledge"):
        render_names(k, ["a", "b"])


@pytest.mark.parametrize("value", ["*", "a, b", "FIRST 1 (a)", "ANY 1 (a", "ANY x (a)", 'ANY 1 ("a)', "ANY 1 (a b)"])
def test_other_syntax_is_rejected(value: str) -> None:
    with pytest.raises(ValueError, match="not a quorum"):
        parse_names(value)


@given(st.sets(st.text(min_size=1), min_size=1), st.data())
def test_quorum_round_trips(names: set[str], data: st.DataObject) -> None:
    names.discard("nobody")
    if names:
        k = data.draw(st.integers(1, len(names)))
        assert parse_names(render_names(k, names)) == Quorum(k, frozenset(names))


MEMBERS = st.sets(st.sampled_from(["a-1", "b-2", "c-3", "d-4"]))


@given(MEMBERS, MEMBERS, st.integers(0, 3), st.integers(0, 3), MEMBERS)
def test_combined_quorum_satisfies_both_quorums(
    first: set[str], second: set[str], k: int, other: int, flushed: set[str]
) -> None:
    def quorum_rule(size: int, names: set[str]) -> str:
        if size == 0:
            return ""
        return render_names(min(size, len(names)) or 1, names)

    rules = [quorum_rule(k, first), quorum_rule(other, second)]

    def acknowledged(rule: str) -> bool:
        quorum = parse_names(rule)
        return len(quorum.names & flushed) >= quorum.k

    assert not acknowledged(combine_quorums(*rules)) or all(map(acknowledged, rules))
    assert combine_quorums(rules[0], rules[0]) == rules[0]
