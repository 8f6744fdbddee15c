"""Decide which writer joins or leaves next, and which table settings apply. Pure.

`active` names the writers whose links the engine maintains. `writers` has the members that could be read.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import permutations

from matriarch.jobs.topology_spec import Topology
from matriarch.topology.engine import Operation, Problem
from matriarch.topology.pglogical.facts import Writer
from matriarch.topology.pglogical.links import link_name
from matriarch.topology.pglogical.table_rules import TableSettings, describe_problems

MAX_SKEW = 1.0  # seconds


def is_replaced(active: Sequence[str], writers: Mapping[str, Writer]) -> bool:
    """Whether the journal has outlived the volumes of all writers, so that the cluster must be set up again."""
    return bool(active) and all(name in writers and writers[name].name != name for name in active)


def stale_writers(active: Sequence[str], writers: Mapping[str, Writer]) -> list[str]:
    """Return the writers that can no longer catch up. They hand over their own changes, and then join again."""
    reachable = {name: writers[name] for name in active if name in writers}
    sources = {name: writer for name, writer in reachable.items() if writer.state == "active"}
    return [name for name, writer in reachable.items() if _is_stale(name, writer, sources)]


def _is_stale(name: str, writer: Writer, sources: Mapping[str, Writer]) -> bool:
    if writer.state != "active":
        return True
    missed_migration = writer.is_behind and any(source.version > writer.version for source in sources.values())
    lost_slot = any(not sources[peer].has_slot(link_name(peer, name)) for peer in sources if peer != name)
    return missed_migration or lost_slot


def is_link_up(name: str, source: Writer | None, target: Writer | None) -> bool:
    slot = source.slots.get(name) if source else None
    subscription = target.subscriptions.get(name) if target else None
    return bool(slot and subscription and slot.sender_age is not None and subscription.worker_age is not None)


def clock_skew(writer: Writer, reference: Writer) -> float:
    """Return the seconds by which a writer's clock is certainly ahead, or behind if negative."""
    difference = writer.clock_offset - reference.clock_offset
    error = writer.clock_error + reference.clock_error
    return difference - max(-error, min(difference, error))


def skew_problems(writers: Mapping[str, Writer]) -> list[Problem]:
    problems = []
    for name, reference in permutations(writers, 2):
        skew = clock_skew(writers[name], writers[reference])
        if skew > MAX_SKEW:
            message = (
                f"The clock of writer {name} is {skew:.1f} s ahead of that of {reference}, so an older write can win a "
                "conflict. Synchronize the nodes' clocks."
            )
            problems.append(Problem("ClockSkew", message))
    return problems


def table_problems(topology: Topology, active: Sequence[str], writers: Mapping[str, Writer]) -> list[Problem]:
    reachable = {name: writers[name] for name in active if name in writers}
    return [*_refused_tables(reachable), *_missing_homes(topology), *_unreplicated_tables(reachable)]


def _refused_tables(writers: Mapping[str, Writer]) -> Iterator[Problem]:
    # A deploy passes through unsafe tables, and judges its own result.
    idle = [writer for writer in writers.values() if not writer.migrating]
    refused = [problem for writer in idle for problem in writer.problems]
    if refused:
        yield Problem("TableRefused", describe_problems(refused), needs_user=True)


def _missing_homes(topology: Topology) -> Iterator[Problem]:
    staying = {member.name for member in topology.members if not member.leaving}
    for table in topology.tables:
        home = table.home_writer
        if home is not None and home not in staying:
            message = f"The home writer {home} of table {table.name} is not one of the writers. Choose another."
            yield Problem("TableRefused", message, needs_user=True)


def _unreplicated_tables(writers: Mapping[str, Writer]) -> Iterator[Problem]:
    for name, writer in writers.items():
        if writer.problems:
            continue
        for table in writer.unreplicated:
            message = (
                f"Table {table} on writer {name} was not created by a Migration, and is not replicated. Drop it as the "
                "superuser, and create it in a Migration."
            )
            yield Problem("TableNotReplicated", message, needs_user=True)


def next_settings(desired: TableSettings, writers: Mapping[str, Writer]) -> TableSettings:
    """Return the settings for these active writers. Homes stay where they are until their new writer has joined."""
    current = writers[min(writers)].settings
    if any(writer.problems for writer in writers.values()):  # These block the join. The new settings may be the fix.
        return desired
    awaits_join = current.homes.issubset(writers) and not desired.homes.issubset(writers)
    return current if awaits_join else desired


def settings_in_effect(active: Sequence[str], writers: Mapping[str, Writer]) -> TableSettings | None:
    """Return None during a move, and while a writer cannot be read."""
    if any(name not in writers or writers[name].name is None for name in active):
        return None
    settings = writers[active[0]].settings
    is_moving = any(writers[name].awaits_home or writers[name].settings != settings for name in active)
    return None if is_moving else settings


def next_operation(topology: Topology, active: Sequence[str], writers: Mapping[str, Writer]) -> Operation | None:
    """Return the next change of membership that is safe now. The engine's problems explain why another must wait."""
    stale = stale_writers(active, writers)
    if any(name not in writers for name in active) or len(stale) == len(active):
        return None
    if any(writer.migrating and writer.problems for writer in writers.values()):
        return None
    if table_problems(topology, active, writers):  # The rows of a table that is not replicated would be lost.
        return None
    if stale:
        return Operation("leave", stale[0])
    links_up = all(
        is_link_up(link_name(source, target), writers[source], writers[target])
        for source, target in permutations(set(active), 2)
    )
    for member in topology.members:
        is_ready = member.ready and member.name in writers and writers[member.name].loaded
        if member.name not in active and not member.leaving and is_ready and links_up and not skew_problems(writers):
            return Operation("join", member.name)
    leaving = [name for name in active if topology.member(name).leaving]
    return Operation("leave", leaving[-1]) if leaving and len(active) > 1 else None
