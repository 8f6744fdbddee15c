import pytest

from matriarch.decide.topology.backup import is_archived, restore_point_name
from matriarch.decide.topology.members import member_parameters, next_states, wanted_members

SEGMENT = "00000002000000000000000A"


def test_a_removed_member_joins_again_only_once_its_cluster_is_gone():
    states = {"w1": "Active", "w2": "Removed"}
    wanted = wanted_members("multi-primary", 2)
    assert next_states(states, wanted, frozenset(states), engine_chosen=True)["w2"] == "Removed"
    assert next_states(states, wanted, frozenset({"w1"}), engine_chosen=True)["w2"] == "Joining"


def test_shards_wait_for_the_engine_and_are_ordered_by_number():
    wanted = wanted_members("sharded", 10)
    assert list(next_states({}, wanted, frozenset(), engine_chosen=False)) == ["co"]
    assert tuple(next_states({"s10": "Active"}, wanted, frozenset(), engine_chosen=True)) == wanted


def test_a_limit_of_the_engine_can_be_raised_but_not_lowered():
    engine = {"max_worker_processes": "16"}
    assert member_parameters({"max_worker_processes": "32"}, engine) == {"max_worker_processes": "32"}
    assert member_parameters({"max_worker_processes": "4"}, engine) == engine


@pytest.mark.parametrize(
    ("last", "expected"),
    [
        (None, False),
        ("000000020000000000000009", False),
        (SEGMENT, True),
        ("00000002000000000000000B.00000028.backup", True),
        ("00000003.history", False),
        ("00000003000000000000000B", False),
    ],
)
def test_only_the_same_timeline_proves_that_a_segment_is_archived(last, expected):
    assert is_archived(SEGMENT, last) is expected


def test_every_attempt_has_its_own_restore_point():
    names = {restore_point_name("b" * 80, attempt) for attempt in range(1, 21)}
    assert (len(names), max(map(len, names))) == (20, 63)
