"""The cache beside a DatabaseCluster."""

from __future__ import annotations

from typing import ClassVar, Literal

from matriarch.api.model import Model, Quantity, Rule, at_least
from matriarch.common.units import quantity

MIN_MEMORY = "8Mi"


class Cache(Model):
    """A Valkey server, which speaks the Redis protocol. It keeps nothing durably."""

    memory: Quantity | None = None
    """Memory for keys and values. Defaults to `128Mi`. The container gets a quarter more, plus 32Mi."""
    eviction_policy: Literal["allkeys-lru", "allkeys-lfu", "volatile-lru", "volatile-ttl", "noeviction"] | None = None
    """Which keys are removed when the memory is full. Defaults to `allkeys-lru`."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel=at_least("memory", MIN_MEMORY),
            message=f"memory must be {MIN_MEMORY} or more: include a unit, as in 256Mi",
            field=".memory",
            broken=lambda cache: cache.memory is not None and quantity(cache.memory) < quantity(MIN_MEMORY),
        ),
    )
