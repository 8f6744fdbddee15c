"""Handle the annotation that requests a forced takeover. The controller forwards each request once.

The named instance decides whether it may take over (`decide/ha/takeover.py`). The controller only refuses requests that
the status already shows to be invalid.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from matriarch.decide.cluster.actions import Action, RecordEvent, TakeOver
from matriarch.decide.cluster.facts import ClusterSnapshot, SavedState, Switchover
from matriarch.decide.ha.member import Member

WHY = "forced takeover"


def parse(request: str) -> tuple[str, int]:
    """Parse a request such as `orders-2@7` into the instance and the epoch, which is 0 if missing.

    Any text after a second `@` is ignored, and serves to repeat a request.
    """
    instance, epoch = (*request.split("@"), "")[:2]
    return instance.strip(), int(epoch) if epoch.strip().isdecimal() else 0


def handle_request(facts: ClusterSnapshot, memory: SavedState, now: datetime) -> tuple[list[Action], SavedState]:
    """Return the actions for the annotation.

    Each value is handled once, so a refused request never takes effect later.
    """
    request = facts.desired.takeover
    if request == memory.takeover_handled or facts.lease is None:
        return [], memory
    memory = replace(memory, takeover_handled=request)
    if request is None:
        return [], memory
    to, epoch = parse(request)
    if to == facts.holder and _holds_lease(facts, to):
        done = Switchover(to, "done", now, WHY, f"{to} is already the primary.", now)
        return [], replace(memory, switchover=done)
    if problem := _obstacle(facts, to, epoch):
        refused = Switchover(to, "aborted", now, WHY, problem, now)
        event = RecordEvent("TakeoverRefused", f"Forced takeover by {to}: {problem}", warning=True)
        return [event], replace(memory, switchover=refused)
    return [TakeOver(to, epoch)], replace(memory, switchover=Switchover(to, "running", now, WHY))


def _holds_lease(facts: ClusterSnapshot, to: str) -> bool:
    """Return whether the Lease names this instance's current incarnation, and its volume was not rolled back.

    A different volume of the same instance may take over.
    """
    instance = facts.get(to)
    assert facts.lease is not None
    if instance is None or instance.agent is None or instance.agent.outdated:
        return False
    return facts.lease.holder == Member(to, instance.agent.incarnation)


def _obstacle(facts: ClusterSnapshot, to: str, epoch: int) -> str:
    """Return a refusal that is evident from the status, or an empty string. The instance itself checks more closely."""
    assert facts.lease is not None
    if not epoch:
        return "the request must have the form INSTANCE@EPOCH, with the epoch from status.leadership."
    if facts.serving:
        return f"{facts.holder} accepts writes; request a switchover instead, which loses nothing."
    if facts.lease.epoch != epoch:
        return (
            f"the request is for epoch {epoch}, but the cluster is at {facts.lease.epoch}: check its status again "
            "first."
        )
    instance = facts.get(to)
    if instance is None or instance.agent is None:
        return f"{to} does not answer; name an instance that does."
    return ""
