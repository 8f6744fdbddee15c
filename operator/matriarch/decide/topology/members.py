"""Decide which members a multi-primary or sharded cluster has, and how they are configured. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

from matriarch.common.errors import Refused
from matriarch.postgres.config.preload import libraries

COORDINATOR = "co"
_PRELOAD = "shared_preload_libraries"


def wanted_members(mode: str, count: int) -> tuple[str, ...]:
    """Return the members that the spec asks for. `count` is the number of writers or shards."""
    if mode == "multi-primary":
        return tuple(f"w{number}" for number in range(1, count + 1))
    return (COORDINATOR, *(f"s{number}" for number in range(1, count + 1)))


def role_of(member: str) -> Literal["writer", "coordinator", "shard"]:
    if member == COORDINATOR:
        return "coordinator"
    return "writer" if member.startswith("w") else "shard"


def next_states(
    states: Mapping[str, str], wanted: tuple[str, ...], existing: frozenset[str], *, engine_chosen: bool
) -> dict[str, str]:
    """Return the members to keep, in order, each with its state.

    A member stays until its engine reports it as Removed and its cluster is gone, even if the spec no longer has it. If
    the spec then asks for it again, it joins as a new member. Shards wait for the engine, which decides their settings.
    """
    kept = {name: state for name, state in states.items() if state != "Removed" or name in existing}
    new = dict.fromkeys(wanted if engine_chosen else wanted[:1], "Joining")
    return in_order(new | kept)


def in_order(states: Mapping[str, str]) -> dict[str, str]:
    """Sort members by number, with the coordinator first."""
    return dict(sorted(states.items(), key=lambda item: 0 if item[0] == COORDINATOR else int(item[0][1:])))


def serves_clients(member: str, state: str) -> bool:
    return state == "Active" and role_of(member) != "shard"


def member_parameters(own: Mapping[str, str], engine: Mapping[str, str]) -> dict[str, str]:
    """Merge the user's parameters with the engine's. The user can raise a limit and preload more libraries.

    Raises Refused for any other difference, because the engine's correctness depends on its settings.
    """
    merged = {**own, **engine}
    for name in own.keys() & engine.keys():
        if name == _PRELOAD:
            merged[name] = ",".join(libraries(f"{engine[name]},{own[name]}"))
        elif own[name].isdecimal() and engine[name].isdecimal():
            merged[name] = str(max(int(own[name]), int(engine[name])))
        elif own[name] != engine[name]:
            raise Refused(
                f"spec.parameters: this replication mode needs {name} = {engine[name]}; remove the parameter",
                reason="InvalidSpec",
            )
    return merged
