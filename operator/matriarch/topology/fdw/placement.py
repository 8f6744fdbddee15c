"""Decide which buckets move to which shard. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

PARTITIONS_PER_MOVE = 48  # Clients wait while the coordinator replaces the foreign tables of a move.


def first_placement(buckets: int, shards: Sequence[str]) -> dict[int, str]:
    return {bucket: shards[bucket % len(shards)] for bucket in range(buckets)}


def next_move(placement: Mapping[int, str], shards: Sequence[str], tables: int) -> tuple[str, str, list[int]] | None:
    """Return a source, a target and buckets, or None if the buckets are spread evenly over exactly these shards.

    No bucket moves twice on the way there.
    """
    surplus = Counter(placement.values())
    share, remainder = divmod(len(placement), len(shards))
    for rank, shard in enumerate(sorted(shards, key=lambda shard: -surplus[shard])):
        surplus[shard] -= share + (rank < remainder)
    source = max(surplus, key=surplus.__getitem__)
    target = min(surplus, key=surplus.__getitem__)
    if surplus[source] == 0:
        return None
    count = min(surplus[source], -surplus[target], max(1, PARTITIONS_PER_MOVE // max(1, tables)))
    return source, target, sorted(bucket for bucket, shard in placement.items() if shard == source)[:count]
