"""Which buckets move."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from matriarch.topology.fdw.placement import first_placement, next_move


def names(count):
    return [f"s{number + 1}" for number in range(count)]


def test_a_third_shard_takes_two_buckets_from_each():
    assert next_move(first_placement(12, names(2)), names(3), tables=3) == ("s1", "s3", [0, 2])


def test_many_tables_move_one_bucket_at_a_time():
    assert next_move(first_placement(12, names(2)), names(1), tables=200) == ("s2", "s1", [1])


@given(st.integers(1, 128), st.lists(st.integers(1, 32), min_size=2, max_size=4), st.integers(0, 200))
def test_moves_end_in_an_even_spread_and_no_bucket_moves_twice(buckets, counts, tables):
    placement = first_placement(buckets, names(min(counts[0], buckets)))
    for count in counts[1:]:
        shards = names(min(count, buckets))
        moved = set()
        while move := next_move(placement, shards, tables):
            source, target, chosen = move
            assert {placement[bucket] for bucket in chosen} == {source}
            assert moved.isdisjoint(chosen)
            moved.update(chosen)
            placement.update(dict.fromkeys(chosen, target))
        held = Counter(placement.values())
        assert set(held) == set(shards)
        assert max(held.values()) - min(held.values()) <= 1
