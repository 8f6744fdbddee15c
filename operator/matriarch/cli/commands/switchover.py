"""`matriarch switchover` and `matriarch promote`: which instance takes over, and what became of the wish."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from matriarch.cli.kubernetes import cluster
from matriarch.cli.terminal import note, printable, show
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.election import DEFAULT_PRIORITY, REPLAYED_ALIKE
from matriarch.kube.client import Kube, Object
from matriarch.resources.names import SWITCHOVER, TAKEOVER

ANSWER_WITHIN = 75.0
"""Seconds. The operator begins at once, and gives up on a switchover, or on a silent instance, after a minute."""
LOOK_EVERY = 0.5  # seconds
_HANDLED = {SWITCHOVER: "switchover", TAKEOVER: "forcedTakeover"}
"""Annotation → the part of `status.handled` that answers it."""
NEVER_PRIMARY = ("delayed", "cascading")
"""Parts of spec.replication that name replicas."""


def switchover(name: str, to: str | None, namespace: str | None) -> None:
    """Ask the controller for another primary, by the annotation it carries out once; the best one without `to`."""

    async def work(kube: Kube, here: str) -> str:
        obj = await cluster.named(kube, here, name)
        target = to or best_replica(obj)
        if (problem := obstacle(obj, target)) is not None:
            raise problem
        # One shot each: the time makes a second wish for the same instance another one.
        wish = f"{target}@{int(time.time())}"
        told = await asked(kube, here, name, SWITCHOVER, wish)
        if told.get("state") != "done":
            raise Refused(f"Not done: {told.get('message')}", reason="SwitchoverRefused")
        return str(told.get("message") or f"{target} is primary.")

    show(printable(cluster.call(work, namespace, interrupted=goes_on(name, SWITCHOVER))))


def goes_on(name: str, annotation: str) -> str:
    """What holds after a Ctrl-C."""
    return printable(
        f"the operator carries it out once it was asked; `kubectl annotate dbc {name} {annotation}-` takes the wish"
        f" back where it has not begun, and `matriarch status {name}` tells"
    )


async def asked(kube: Kube, namespace: str, name: str, annotation: str, wish: str) -> Object:
    """Ask by an annotation, and say how it ended. Raises Unavailable; then the wish is taken back unless it began."""
    await _annotate(kube, namespace, name, annotation, wish)
    note(printable(f"{wish.partition('@')[0]} is asked to take over"))
    try:
        return await outcome(kube, namespace, name, _HANDLED[annotation], wish)
    except RequestIgnored as error:
        # Nobody expects another primary, or the loss of writes, hours later, when the operator is back.
        await _annotate(kube, namespace, name, annotation, None)
        raise Unavailable(f"{error} Is it running? The wish is taken back.") from None


async def _annotate(kube: Kube, namespace: str, name: str, annotation: str, wish: str | None) -> None:
    await kube.patch("DatabaseCluster", namespace, name, {"metadata": {"annotations": {annotation: wish}}})


def obstacle(obj: Object, target: str) -> Refused | None:
    """What is known before the controller is asked."""
    name, status = obj["metadata"]["name"], obj.get("status", {})
    known = [i["name"] for i in status.get("instanceStatuses") or ()]
    if target not in known:
        return Refused(f"{name} has no instance {target}; it has {', '.join(known) or 'none yet'}.", reason="NotFound")
    if status.get("primary") == target:
        return Refused(f"{target} is the primary already.", reason="AlreadyPrimary")
    for part in NEVER_PRIMARY:
        if target in _named(obj, part):
            return Refused(
                f"{target} is never primary, on purpose: spec.replication.{part} names it.", reason="NeverPrimary"
            )
    return None


def best_replica(obj: Object) -> str:
    """The one that the controller would take: a voter that is ready and not far behind, by priority, then by lag."""
    status = obj.get("status", {})
    # In a replica cluster nobody votes, and who leads is no primary.
    follows = (status.get("leadership") or {}).get("mode") == "follow"
    leader = (status.get("replica") or {}).get("designatedPrimary")
    replicas = [
        i
        for i in status.get("instanceStatuses") or ()
        if i.get("role") == "replica" and i.get("ready") and (i.get("voter") or follows)
        if i["name"] != leader and not any(i["name"] in _named(obj, part) for part in NEVER_PRIMARY)
    ]
    if not replicas:
        raise Refused("No replica is ready to become the primary; see `matriarch status`.", reason="NoReplica")
    wanted = {p["instance"]: p["priority"] for p in _replication(obj).get("priorities") or ()}
    lag = {i["name"]: i.get("lagBytes") or 0 for i in replicas}
    best = min(lag, key=lambda name: (lag[name] > REPLAYED_ALIKE, -wanted.get(name, DEFAULT_PRIORITY), lag[name], name))
    return str(best)


def _replication(obj: Object) -> Any:
    return obj.get("spec", {}).get("replication") or {}


def _named(obj: Object, part: str) -> set[str]:
    return {each["instance"] for each in _replication(obj).get(part) or ()}


class RequestIgnored(Unavailable):
    """The operator did not even look at a wish."""


async def outcome(kube: Kube, namespace: str, name: str, kind: str, wish: str) -> Object:
    """`status.switchover` once it tells how this wish ended; `kind` is that of `status.handled`.

    Raises Unheard, or Unavailable when it has begun and has not ended in time."""
    heard, until = False, time.monotonic() + ANSWER_WITHIN
    while time.monotonic() < until:
        try:
            status: Any = (await cluster.named(kube, namespace, name)).get("status", {})
        except Unavailable:  # the API server's, which may be back in a moment
            status = {}
        told: Object = status.get("switchover") or {}
        if (status.get("handled") or {}).get(kind) == wish:
            if told.get("state") != "running":
                return told
            if not heard:
                note(printable(f"{told.get('to')} is taking over"))
            heard = True
        await asyncio.sleep(LOOK_EVERY)
    if heard:
        raise Unavailable(f"It is not over after {ANSWER_WITHIN:.0f} s and goes on; see `matriarch status {name}`.")
    raise RequestIgnored(f"The operator has not answered within {ANSWER_WITHIN:.0f} s; see `matriarch status {name}`.")
