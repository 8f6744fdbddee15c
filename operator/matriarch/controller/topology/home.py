"""Lead the clients of `<cluster>-home` to the home writer. The engine moves the home itself.

A Service decides only where new connections go. A connection pool would stay on the former home, and its writes to
tables without a home would conflict with those of new connections. So the Service closes, the former home's clients are
disconnected, and the Service opens once their last changes have arrived.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

import asyncpg

from matriarch.common.errors import Unavailable
from matriarch.controller.env import Env
from matriarch.controller.topology.access import members_of
from matriarch.controller.topology.journal import StoredJournal
from matriarch.controller.topology.objects import write_home_service
from matriarch.controller.topology.view import TopologyView
from matriarch.topology.engine import Members, Outcome, Problem
from matriarch.topology.pglogical.pause import drain, open_writers
from matriarch.topology.pglogical.writer import disconnect_clients

ROUTING_SECONDS = 5.0  # for all nodes to learn the Service's new endpoint
CLOSED_SECONDS = 60.0  # at most, if a writer fails or an operation starts just then


async def follow_home(view: TopologyView, journal: StoredJournal, outcome: Outcome, env: Env) -> Outcome:
    """Record the engine's home and route to it. Return the outcome, with a problem while clients are being moved."""
    if not view.has_home_service:
        return outcome
    state = journal.state
    requested = view.multi_primary.home_writer
    before = state.get("homeWriter")
    home = (outcome.home_writer or before) if requested else None
    now = env.now().timestamp()
    former: dict[str, float] = state.get("formerHomes", {})  # with the time at which the Service left each
    if home != before and "homeWriter" in state:  # Without a home, the Service led to all writers.
        former |= dict.fromkeys([before] if before else journal.members, now)
    former = {name: at for name, at in former.items() if home not in (None, name) and name in view.wanted}
    for name, since in list(former.items()):
        if now - since >= ROUTING_SECONDS and await _disconnect(view, journal, name):
            del former[name]
    is_closed = any(now - since < CLOSED_SECONDS for since in former.values())
    await write_home_service(view, "none" if is_closed else home or requested, env)
    if home or before:
        state |= {"homeWriter": home, "formerHomes": former}
        if not former:
            state["reportedHome"] = home  # `matriarch writers home` waits for this in the status.
        await journal.save()
    if not former:
        return outcome
    moving = Problem("HomeMoving", f"The home is {home}. The clients of {', '.join(former)} are being disconnected.")
    return replace(outcome, problems=(*outcome.problems, moving), requeue=1.0)


async def _disconnect(view: TopologyView, journal: StoredJournal, name: str) -> bool:
    if journal.members.get(name) != "Active" or view.blueprint.cluster.spec.hibernate:
        return True
    if journal.operation is not None and journal.operation.type in ("migrate", "join"):  # These have sessions there.
        return False
    members = members_of(view, journal)
    try:
        await disconnect_and_drain(members, name)
    except (Unavailable, TimeoutError, asyncpg.PostgresError):
        return False
    return True


async def disconnect_and_drain(members: Members, name: str) -> None:
    """End a writer's client sessions, and wait until the others have their changes. Raises Unavailable."""
    async with asyncio.timeout(15), open_writers(members) as sessions:
        await drain(sessions, timeout=3)  # While a link is down, every retry would otherwise disconnect the clients.
        if name in sessions:
            await disconnect_clients(sessions[name])
            await drain(sessions, timeout=3)
