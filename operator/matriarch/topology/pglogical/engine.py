"""Reconcile the writers of a multi-primary cluster: read them, repair their links, take one step, and report."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Container, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.topology_spec import Role
from matriarch.sql.sessions import DRIVER_ERRORS
from matriarch.topology import stalls
from matriarch.topology.engine import Journal, Link, Members, MemberState, Operation, Outcome, Problem
from matriarch.topology.pglogical import advice, decide, homes, membership, upkeep, writer
from matriarch.topology.pglogical.context import Context
from matriarch.topology.pglogical.facts import read_writer
from matriarch.topology.pglogical.lag import measure_lag
from matriarch.topology.pglogical.links import link_name

_MEMBER_TIMEOUT = 8.0  # seconds for one task on one member, which must not delay the others


def parameters(role: Role) -> Mapping[str, str]:
    return {
        "shared_preload_libraries": "pglogical",
        "output_plugin_libraries": "pgoutput,test_decoding,pglogical_output",
        "track_commit_timestamp": "on",
        "max_worker_processes": "16",
        "pglogical.conflict_resolution": "last_update_wins",
    }


async def reconcile(members: Members, journal: Journal) -> Outcome:
    context = Context(members, journal)
    async with AsyncExitStack() as stack:

        async def read(_: Context, name: str) -> None:
            session = await stack.enter_async_context(members.connect(members.topology.member(name)))
            context.writers[name] = await read_writer(session, active=name in (context.active or [name]))
            context.sessions[name] = session

        await _on_each(context, read, (member.name for member in members.topology.members))
        if decide.is_replaced(context.active, context.writers):
            journal.data.clear()
            await journal.end()
            return Outcome(members=dict.fromkeys(context.writers, MemberState(state="Joining")), requeue=0.5)
        if not context.active:
            async with _reporting(context):
                await _adopt(context)
            return Outcome(members={}, problems=tuple(context.problems), progress=context.progress, requeue=0.5)
        before = context.active
        await _on_each(context, _activate, _set_up(context))
        for task in (upkeep.maintain_slots, upkeep.restart_links, upkeep.drop_unused_links, upkeep.update_schema):
            await _on_each(context, task, _set_up(context))
        async with _reporting(context):
            await homes.reconcile_homes(context)
        async with _reporting(context):
            context.warnings = await advice.read_warnings(
                [context.sessions[name] for name in _set_up(context)], context.topology
            )
        lags = await measure_lag(context)
        was_idle = journal.operation is None
        async with _reporting(context):
            await membership.change_members(context)
    return _report(context, before, lags, changed=was_idle != (journal.operation is None))


def _set_up(context: Context) -> list[str]:
    """Return the active writers that are set up, and on which no task of this reconcile has failed."""
    return [name for name in context.active if name in context.sessions and context.writers[name].name is not None]


async def _on_each(context: Context, task: Callable[[Context, str], Awaitable[None]], names: Iterable[str]) -> None:
    """Run a task on the members concurrently. A member on which it fails is left out of the remaining steps."""

    async def run(name: str) -> None:
        try:
            async with asyncio.timeout(_MEMBER_TIMEOUT):
                await task(context, name)
        except (Unavailable, *DRIVER_ERRORS) as error:
            context.sessions.pop(name, None)
            cause = safe_error_text(error) if str(error) else f"no response within {_MEMBER_TIMEOUT:g} s"
            context.problems.append(Problem("WriterUnavailable", f"Writer {name}: {cause.rstrip('.')}."))

    await asyncio.gather(*map(run, names))


@asynccontextmanager
async def _reporting(context: Context) -> AsyncIterator[None]:
    """Turn a failed step into a problem. The next reconcile repeats it."""
    try:
        yield
    except (Refused, Unavailable) as error:
        context.problems.insert(0, Problem(error.reason, str(error), needs_user=isinstance(error, Refused)))
    except DRIVER_ERRORS as error:
        context.problems.append(Problem("StepFailed", f"A step failed and is retried: {safe_error_text(error)}"))


async def _adopt(context: Context) -> None:
    first, *others = context.topology.members
    facts = context.writers.get(first.name)
    context.progress = f"Setting up writer {first.name}."
    if facts is None or not facts.loaded or not first.ready:
        return
    # A restored copy has no slots. A writer that has some is live, and only the journal was lost.
    linked = [other.name for other in others if link_name(first.name, other.name) in facts.slots]
    if not linked:
        await writer.adopt(context.sessions[first.name], first.name, context.topology, facts)
    context.journal.data["writers"] = [first.name, *linked]
    await context.journal.save()


async def _activate(context: Context, name: str) -> None:
    """Let a writer accept writes once it has joined, or its leave was given up."""
    state = context.writers[name].state
    if state == "joining" or (state == "leaving" and context.journal.operation != Operation("leave", name)):
        await context.sessions[name].execute("UPDATE matriarch.writer SET state = 'active'")
        context.writers[name] = replace(context.writers[name], state="active")


def _report(context: Context, active: list[str], lags: Mapping[str, int], *, changed: bool) -> Outcome:
    """`active` are the writers for which the facts were read. A step may have changed the journal since."""
    operation = context.journal.operation
    stale = decide.stale_writers(active, context.writers)
    is_split = len(stale) == len(active)
    states = _member_states(context, active, withheld=() if is_split else stale)
    links = tuple(_link(context, source, target, lags) for source in active for target in active if source != target)

    problems = [_SPLIT] if is_split else []
    problems += decide.table_problems(context.topology, active, context.writers)
    problems += stalls.problems(context.journal)
    problems += context.problems
    problems += [_writer_stale(name) for name in stale]
    problems += [_link_down(link) for link in links if not link.up]
    problems += decide.skew_problems(context.writers)

    if problems:
        requeue = 2.0
    elif changed or (operation is not None and operation.type in ("join", "leave")):
        requeue = 1.0
    else:
        requeue = 5.0
    settings = decide.settings_in_effect(active, context.writers)
    return Outcome(
        members=states,
        home_writer=settings.default_home if settings else None,
        warnings=context.warnings,
        links=links,
        progress=context.progress,
        problems=tuple(problems),
        requeue=requeue,
    )


def _member_states(context: Context, active: list[str], withheld: Container[str]) -> dict[str, MemberState]:
    """The `withheld` writers get no clients. Clock skew is measured against the first responding writer by name."""
    writers = context.writers
    operation = context.journal.operation
    reference = writers[min(writers)] if writers else None
    states = {}
    for member in context.topology.members:
        name = member.name
        facts = writers.get(member.name)
        if name not in active or name not in context.active:
            states[name] = MemberState(state="Removed" if member.leaving and name not in context.active else "Joining")
        elif operation == Operation("leave", name):
            states[name] = MemberState(state="Leaving" if member.leaving else "Joining")
        elif facts is not None and reference is not None:
            serves = facts.state == "active" and not facts.is_behind and name not in withheld
            states[name] = MemberState(
                state="Active" if serves else "Joining",
                conflicts=facts.conflicts,
                clock_skew_milliseconds=round(decide.clock_skew(facts, reference) * 1000),
            )
    return states


def _writer_stale(name: str) -> Problem:
    return Problem("WriterStale", f"Writer {name} has missed changes. It gets no clients until it has caught up.")


def _link_down(link: Link) -> Problem:
    return Problem(
        "LinkDown",
        f"Changes from writer {link.source} do not reach {link.target}. If this persists, see the PostgreSQL "
        f"log of {link.target}.",
    )


_SPLIT = Problem(
    "SlotsLost",
    "Every writer has missed changes of another, because replication slots were lost. Run a repair from the writer "
    "whose rows you want to keep.",
    needs_user=True,
)


def _link(context: Context, source: str, target: str, lags: Mapping[str, int]) -> Link:
    name = link_name(source, target)
    facts = context.writers.get(source)
    slot = facts.slots.get(name) if facts else None
    return Link(
        source=source,
        target=target,
        up=decide.is_link_up(name, facts, context.writers.get(target)),
        lag_bytes=slot.lag_bytes if slot else None,
        lag_milliseconds=lags.get(name),
    )
