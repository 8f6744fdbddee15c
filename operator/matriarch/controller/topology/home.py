"""Lead the clients of `<cluster>-home` to the home writer. The engine moves the home itself.

A Service decides only where new connections go. A connection pool would stay on the former home, which refuses its
writes, so that writer's clients are disconnected once the Service has switched.
"""

from __future__ import annotations

from dataclasses import replace

import asyncpg

from matriarch.common.errors import Unavailable
from matriarch.controller.env import Env
from matriarch.controller.topology.access import members_of
from matriarch.controller.topology.journal import StoredJournal
from matriarch.controller.topology.objects import write_home_service
from matriarch.controller.topology.view import TopologyView
from matriarch.topology.engine import Outcome, Problem
from matriarch.topology.pglogical.writer import disconnect_clients

ROUTING_SECONDS = 5.0  # for all nodes to learn the Service's new endpoint


async def follow_home(view: TopologyView, journal: StoredJournal, outcome: Outcome, env: Env) -> Outcome:
    """Record the engine's home and route to it. Return the outcome, with a problem while clients are being moved."""
    if not view.has_home_service:
        return outcome
    state, requested = journal.state, view.multi_primary.home_writer
    before = state.get("homeWriter")
    home = (outcome.home_writer or before) if requested else None
    await write_home_service(view, home or requested, env)
    now = env.now().timestamp()
    former: dict[str, float] = state.get("formerHomes", {})  # with the time at which the Service left each
    if home != before and "homeWriter" in state:  # Without a home, the Service led to all writers.
        former |= dict.fromkeys([before] if before else journal.members, now)
    former = {name: at for name, at in former.items() if home not in (None, name) and name in view.wanted}
    for name, since in list(former.items()):
        if now - since >= ROUTING_SECONDS and await _disconnect(view, journal, name, env):
            del former[name]
    if home or before:
        state |= {"homeWriter": home, "formerHomes": former}
        if not former:
            state["reportedHome"] = home  # `matriarch writers home` waits for this in the status.
        await journal.save()
    if not former:
        return outcome
    moving = Problem("HomeMoving", f"The home is {home}. The clients of {', '.join(former)} are being disconnected.")
    return replace(outcome, problems=(*outcome.problems, moving), requeue=1.0)


async def _disconnect(view: TopologyView, journal: StoredJournal, name: str, env: Env) -> bool:
    if journal.members.get(name) != "Active" or view.blueprint.cluster.spec.hibernate:
        return True
    if journal.operation is not None and journal.operation.type in ("migrate", "join"):  # These have sessions there.
        return False
    members = members_of(view, journal, env)
    try:
        async with members.connect(members.topology.member(name)) as session:
            await disconnect_clients(session)
    except (Unavailable, asyncpg.PostgresError):
        return False
    return True
