"""Decide which writer joins or leaves next, and which table settings apply. Pure.

`active` names the writers whose links the engine maintains. `writers` has the members that could be read.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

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
    known = {name: writers[name] for name in active if name in writers}
    sources = {name: writer for name, writer in known.items() if writer.state == "active"}
    return [
        name
        for name, writer in known.items()
        if writer.state != "active"
        or any(writer.is_behind and source.version > writer.version for source in sources.values())
        or any(not source.has_slot(link_name(other, name)) for other, source in sources.items() if other != name)
    ]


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
    return [
        Problem(
            "ClockSkew",
            f"The clock of writer {ahead} is {skew:.1f} s ahead of that of {behind}, so an older write can win a "
            "conflict. Synchronize the nodes' clocks.",
        )
        for ahead in writers
        for behind in writers
        if (skew := clock_skew(writers[ahead], writers[behind])) > MAX_SKEW
    ]


def table_problems(topology: Topology, active: Sequence[str], writers: Mapping[str, Writer]) -> list[Problem]:
    known = {name: writers[name] for name in active if name in writers}
    # A deploy passes through unsafe tables, and judges its own result.
    refused = [problem for writer in known.values() if not writer.migrating for problem in writer.problems]
    staying = {member.name for member in topology.members if not member.leaving}
    return [
        *([Problem("TableRefused", describe_problems(refused), needs_user=True)] if refused else []),
        *(
            Problem(
                "TableRefused",
                f"The home writer {table.home_writer} of table {table.name} is not one of the writers. Choose another.",
                needs_user=True,
            )
            for table in topology.tables
            if table.home_writer not in (None, *staying)
        ),
        *(
            Problem(
                "TableNotReplicated",
                f"Table {table} on writer {name} was not created by a Migration, and is not replicated. Drop it as the "
                "superuser, and create it in a Migration.",
                needs_user=True,
            )
            for name, writer in known.items()
            for table in writer.unreplicated
            if not writer.problems
        ),
    ]


def next_settings(desired: TableSettings, writers: Mapping[str, Writer]) -> TableSettings:
    """Return the settings for these active writers. Homes stay where they are until their new writer has joined."""
    first = writers[min(writers)]
    is_join_blocked = any(writer.problems for writer in writers.values())  # The new settings may be the fix.
    return (
        desired
        if desired.homes <= writers.keys() or is_join_blocked or not first.settings.homes <= writers.keys()
        else first.settings
    )


def settings_in_effect(active: Sequence[str], writers: Mapping[str, Writer]) -> TableSettings | None:
    """Return None during a move, and while a writer cannot be read."""
    known = [writers[name] for name in active if name in writers and writers[name].name is not None]
    if len(known) < len(active) or any(each.awaits_home or each.settings != known[0].settings for each in known):
        return None
    return known[0].settings


def next_operation(topology: Topology, active: Sequence[str], writers: Mapping[str, Writer]) -> Operation | None:
    """Return the next change of membership that is safe now. The engine's problems explain why another must wait."""
    stale = stale_writers(active, writers)
    if not writers.keys() >= set(active) or len(stale) == len(active):
        return None
    if any(writer.migrating and writer.problems for writer in writers.values()):
        return None
    if table_problems(topology, active, writers):  # The rows of a table that is not replicated would be lost.
        return None
    if stale:
        return Operation("leave", stale[0])
    links_up = all(is_link_up(link_name(a, b), writers[a], writers[b]) for a in active for b in active if a != b)
    for member in topology.members:
        is_ready = member.ready and member.name in writers and writers[member.name].loaded
        if member.name not in active and not member.leaving and is_ready and links_up and not skew_problems(writers):
            return Operation("join", member.name)
    leaving = [name for name in active if topology.member(name).leaving]
    return Operation("leave", leaving[-1]) if leaving and len(active) > 1 else None
