"""`matriarch switchover` and `matriarch promote`: choose the target, request the switchover and await the result."""

from __future__ import annotations

import time

from matriarch.cli.kubernetes import cluster
from matriarch.cli.kubernetes.kubeconfig import kubectl
from matriarch.cli.options import PROMOTION_TIMEOUT
from matriarch.cli.terminal import ProgressNotes, show_result
from matriarch.common.console import note, printable
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.election import DEFAULT_PRIORITY, REPLAYED_ALIKE
from matriarch.kube.client import Kube, Object
from matriarch.kube.current_status import with_current_status
from matriarch.resources.names import SWITCHOVER, TAKEOVER
from matriarch.web.kubernetes.clusters import instances_in

POLL_SECONDS = 0.5
_HANDLED = {SWITCHOVER: "switchover", TAKEOVER: "forcedTakeover"}
"""Maps each annotation to the field of `status.handled` that acknowledges it."""
NEVER_PRIMARY = ("delayed", "cascading")
"""Fields of `spec.replication` that list replicas which are never primary."""


def switchover(name: str, to: str | None, namespace: str | None, *, timeout: float, as_json: bool) -> None:
    """Request a switchover to `to`, or to the best replica, and wait for the result."""

    async def work(kube: Kube, current_namespace: str) -> Object:
        obj = await with_current_status(kube, await cluster.get_replicated_cluster(kube, current_namespace, name))
        target = to or best_replica(obj)
        check_target(obj, target)
        # The controller handles each value once. The timestamp makes a repeated request distinct.
        request = f"{target}@{int(time.time())}"
        result = await request_promotion(kube, current_namespace, name, SWITCHOVER, request, timeout)
        if result.get("state") != "done":
            raise Refused(f"The switchover failed: {result.get('message')}", reason="SwitchoverRefused")
        return result

    result = cluster.call(work, namespace, interrupted=interrupt_message(name, SWITCHOVER))
    show_result(result, printable(result.get("message") or f"{result.get('to')} is primary."), as_json=as_json)


def interrupt_message(name: str, annotation: str) -> str:
    """Return the message for Ctrl-C, which explains that the request stays in effect."""
    return printable(
        f"the operator still carries out a submitted request; `{kubectl()} annotate dbc {name} {annotation}-` "
        f"withdraws it if it has not started, and `matriarch status {name}` shows the result"
    )


async def request_promotion(
    kube: Kube, namespace: str, name: str, annotation: str, request: str, timeout: float = PROMOTION_TIMEOUT
) -> Object:
    """Set the annotation to `request` and return the resulting `status.switchover`.

    Raises Unavailable on timeout, after withdrawing the request if the operator has not started it.
    """
    await cluster.annotate(kube, namespace, name, annotation, request)
    note(printable(f"requested the promotion of {request.partition('@')[0]}"))
    progress = ProgressNotes()
    async for resource in cluster.poll(kube, "DatabaseCluster", namespace, name, timeout, POLL_SECONDS):
        status = resource.get("status", {})
        result: Object = status.get("switchover") or {}
        if (status.get("handled") or {}).get(_HANDLED[annotation]) == request:
            if result.get("state") != "running":
                return result
            progress.update(f"{result.get('to')} is taking over")
    if progress.last:
        raise Unavailable(f"The promotion is still in progress after {timeout:g} s; see `matriarch status {name}`.")
    # Otherwise the primary could change, or writes be lost, hours later when the operator returns.
    await cluster.annotate(kube, namespace, name, annotation, None)
    raise Unavailable(
        f"The operator did not respond within {timeout:g} s; see `matriarch status {name}`. Check that the operator is "
        "running. The request was withdrawn, which does not stop a promotion that has just started."
    )


def instance_status(obj: Object, instance: str) -> Object:
    """Raises Refused if the cluster has no such instance."""
    by_name: dict[str, Object] = {entry["name"]: entry for entry in obj.get("status", {}).get("instanceStatuses") or ()}
    if instance not in by_name:
        name = obj["metadata"]["name"]
        names = ", ".join(by_name) or "none yet"
        raise Refused(f"{name} has no instance {instance}. Its instances are: {names}.", reason="NotFound")
    return by_name[instance]


def check_target(obj: Object, target: str) -> None:
    """Raise Refused if the cluster object already shows that `target` cannot be promoted."""
    instance_status(obj, target)
    if obj["status"].get("primary") == target:
        raise Refused(f"{target} is already the primary.", reason="AlreadyPrimary")
    for part in NEVER_PRIMARY:
        if target in instances_in(obj, part):
            raise Refused(
                f"{target} cannot become the primary, because it is listed in spec.replication.{part}.",
                reason="NeverPrimary",
            )


def best_replica(obj: Object) -> str:
    """Choose a target as the controller does: a ready voter with little lag, by priority and then by lag."""
    status = obj.get("status", {})
    # A replica cluster has no voters, and its designated primary has the replica role.
    follows = (status.get("leadership") or {}).get("mode") == "follow"
    leader = (status.get("replica") or {}).get("designatedPrimary")
    lag: dict[str, int] = {}  # of each candidate, in bytes
    for instance in status.get("instanceStatuses") or ():
        is_eligible = instance.get("role") == "replica" and instance.get("ready") and (instance.get("voter") or follows)
        if not is_eligible or instance["name"] == leader:
            continue
        if not any(instance["name"] in instances_in(obj, part) for part in NEVER_PRIMARY):
            lag[instance["name"]] = instance.get("lagBytes") or 0
    if not lag:
        raise Refused("No replica is ready to become the primary; see `matriarch status`.", reason="NoReplica")

    replication = obj["spec"].get("replication") or {}
    priorities = {entry["instance"]: entry["priority"] for entry in replication.get("priorities") or ()}

    def rank(name: str) -> tuple[bool, int, int, str]:
        is_lagging = lag[name] > REPLAYED_ALIKE
        return is_lagging, -priorities.get(name, DEFAULT_PRIORITY), lag[name], name

    return min(lag, key=rank)
