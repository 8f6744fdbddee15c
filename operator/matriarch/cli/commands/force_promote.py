"""`matriarch promote --force`: show the possible data loss, ask for confirmation and request the takeover."""

from __future__ import annotations

import time
from dataclasses import dataclass

from matriarch.cli.commands.switchover import instance_status, interrupt_message, request_promotion
from matriarch.cli.kubernetes import cluster
from matriarch.cli.terminal import confirm, show_result
from matriarch.common.console import note, printable
from matriarch.common.errors import Refused
from matriarch.common.progress import size
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden
from matriarch.postgres.lsn import format_lsn, parse_lsn
from matriarch.resources.names import TAKEOVER


@dataclass(frozen=True, slots=True)
class TakeoverChoice:
    """A forced takeover in which `instance` replaces the lost primary `holder` in the epoch after `epoch`."""

    instance: str
    holder: str
    epoch: int
    lsn: int
    """End of the instance's WAL."""
    known: int | None = None
    """End of the old primary's WAL, as it last reported."""


def promote(name: str, instance: str, namespace: str | None, *, yes: bool, timeout: float, as_json: bool) -> None:
    async def read_choice(kube: Kube, here: str) -> TakeoverChoice:
        obj = await cluster.get_replicated_cluster(kube, here, name)
        return plan_takeover(obj, instance, await _lease(kube, here, name))

    choice = cluster.call(read_choice, namespace)
    note(printable(describe_data_loss(choice)))
    confirm(f"Make {instance} the primary of {name} and accept this data loss?", yes=yes)

    async def ask(kube: Kube, here: str) -> Object:
        # The timestamp makes a repeated request for the same epoch distinct.
        request = f"{instance}@{choice.epoch}@{int(time.time())}"
        result = await request_promotion(kube, here, name, TAKEOVER, request, timeout)
        if result.get("state") != "done":
            raise Refused(f"The promotion failed: {result.get('message')}", reason="TakeoverRefused")
        return result

    result = cluster.call(ask, namespace, interrupted=interrupt_message(name, TAKEOVER))
    show_result(
        result,
        printable(f"{result.get('message')} The cluster's PossibleLoss condition shows what may have been lost."),
        as_json=as_json,
    )


def plan_takeover(obj: Object, instance: str, lease: LeaseState | None) -> TakeoverChoice:
    """Describe the takeover by `instance`. Raises Refused if a forced takeover is unnecessary or impossible."""
    name = obj["metadata"]["name"]
    status = obj.get("status", {})
    if status.get("primary"):
        raise Refused(
            f"The primary {status['primary']} accepts writes. Omit --force to switch over without data loss.",
            reason="PrimaryServes",
        )
    lsn = parse_lsn(instance_status(obj, instance).get("lsn") or "0/0")
    lead = status.get("leadership") or {}
    if not lead.get("epoch"):
        raise Refused(f"{name} has never had a primary.", reason="NoPrimary")
    wal = lease.wal if lease is not None and lease.epoch == lead["epoch"] else None
    return TakeoverChoice(
        instance, str(lead.get("holder")), int(lead["epoch"]), lsn, wal.lsn if wal is not None else None
    )


def describe_data_loss(c: TakeoverChoice) -> str:
    """Describe the possible data loss for the confirmation prompt."""
    if c.known is None:
        extent = f"it is unknown how much more {c.holder} and any lost replicas had"
    elif c.known > c.lsn:
        lost = f"{size(c.known - c.lsn)} of WAL"
        extent = f"{c.holder} last reported {format_lsn(c.known)}, so at least {lost} will be lost"
    else:
        extent = f"{c.holder} had no more at its last report, up to 10 s before it failed"
    return (
        f"{c.instance} has the writes up to {format_lsn(c.lsn)}; {extent}. If {c.holder} is unreachable but "
        "still running, anything that clients write to it will also be lost. Make sure that it has stopped."
    )


async def _lease(kube: Kube, namespace: str, name: str) -> LeaseState | None:
    """Read the Lease state. Return None if it is missing or unreadable; the loss is then reported as unknown."""
    try:
        lease = await kube.get("Lease", namespace, name)
        return lease_codec.from_manifest(lease).state if lease is not None else None
    except (Forbidden, ValueError):
        return None
