"""Decide whether the coordinator's clients use SERIALIZABLE. Pure.

At lower levels, postgres_fdw uses REPEATABLE READ on a shard. A transaction that has waited for a lock then misses what
the lock's last owner wrote, without an error. `installation.py` has the guard that enforces the level.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from matriarch.postgres.config.settings import ISOLATION, SERIALIZABLE_WRITES
from matriarch.topology.engine import Problem

BY_DEFAULT = "serializableByDefault"
"""The journal's copy of what the coordinator recorded at its installation, and so keeps through a restore."""

WEAK_ISOLATION = Problem(
    "WeakIsolation",
    "A lock does not protect the check that follows it: two transactions can both book the last seat. Once the "
    "application retries after SQLSTATE 40001, set spec.replication.sharded.serializable to true. False accepts the "
    "risk.",
)


def coordinator_parameters(
    own: Mapping[str, str], data: Mapping[str, Any], state: str, *, requested: bool | None
) -> dict[str, str]:
    """`own` are the user's parameters, `data` is the journal's, and `state` is the coordinator's."""
    if requested is False:
        return {SERIALIZABLE_WRITES: "off"}
    is_default = data.get(BY_DEFAULT, state == "Joining") and own.get(ISOLATION, "serializable") == "serializable"
    return {SERIALIZABLE_WRITES: "on", ISOLATION: "serializable"} if requested or is_default else {}
