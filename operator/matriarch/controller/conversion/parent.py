"""What differs in the reconcile of a parent while a Restore converts its data. Pure.

At first only the first member exists, without the engine's settings, and is restored like an ordinary cluster. Once its
data has passed the checks, the engine connects the members. They get no clients until the Restore has finished.
"""

from __future__ import annotations

import json
from dataclasses import replace

from matriarch.controller.topology.view import TopologyView
from matriarch.decide.topology.members import serves_clients
from matriarch.resources.members import CONVERTING
from matriarch.topology.engine import Outcome, Problem

FIRST_MEMBER = "matriarch.dev/first-member"
"""On the parent until its data is checked: the annotations that tie the first member to its Restore, as JSON."""
CONNECTED = "Converting"
"""The reason of the parent's Ready condition once it waits only for the Restore."""


def member_being_converted(view: TopologyView) -> dict[str, dict[str, str]]:
    """Return the first member with its annotations, as long as the engine must not start."""
    stored = view.blueprint.cluster.metadata.annotations.get(FIRST_MEMBER)
    return {view.wanted[0]: json.loads(stored)} if stored else {}


def withhold_clients(view: TopologyView, outcome: Outcome) -> Outcome:
    """Keep the members that would get clients in the state Joining."""
    restore = view.blueprint.cluster.metadata.annotations.get(CONVERTING)
    if restore is None:
        return outcome
    active = {name for name, member in outcome.members.items() if member.state == "Active"}
    waiting = Problem(
        CONNECTED if active >= set(view.wanted) else "Joining",
        f"The cluster gets no clients until Restore {restore} has converted its data. If that Restore has failed or "
        "is gone, delete this cluster.",
    )
    members = {
        name: replace(member, state="Joining") if serves_clients(name, member.state) else member
        for name, member in outcome.members.items()
    }
    return replace(outcome, members=members, problems=(*outcome.problems, waiting))
