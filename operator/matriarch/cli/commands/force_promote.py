"""`matriarch promote --force`: what would be lost, the question whether that may be, and what became of the wish."""

from __future__ import annotations

import time
from dataclasses import dataclass

from matriarch.cli.commands.switchover import asked, goes_on
from matriarch.cli.kubernetes import cluster
from matriarch.cli.terminal import confirm, note, printable, show
from matriarch.common.errors import Refused
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden
from matriarch.postgres.lsn import format_lsn, parse_lsn
from matriarch.resources.names import TAKEOVER


@dataclass(frozen=True, slots=True)
class TakeoverChoice:
    """`holder` is lost, and `instance` would go on at the epoch after `epoch`."""

    instance: str
    holder: str
    epoch: int
    lsn: int
    """Where the instance's WAL ends."""
    known: int | None = None
    """Where that of the holder ended when it last said so."""


def promote(name: str, instance: str, namespace: str | None, *, yes: bool) -> None:
    async def look(kube: Kube, here: str) -> TakeoverChoice:
        obj = await cluster.named(kube, here, name)
        return choice(obj, instance, await _lease(kube, here, name))

    found = cluster.call(look, namespace)
    note(printable(losses(found)))
    confirm(f"Make {instance} the primary of {name} and give that up?", yes=yes)

    async def ask(kube: Kube, here: str) -> str:
        # The time makes a second wish for the same epoch another one.
        wish = f"{instance}@{found.epoch}@{int(time.time())}"
        told = await asked(kube, here, name, TAKEOVER, wish)
        if told.get("state") != "done":
            raise Refused(f"Not done: {told.get('message')}", reason="TakeoverRefused")
        return f"{told.get('message')} What may be lost is in its condition PossibleLoss."

    show(printable(cluster.call(ask, namespace, interrupted=goes_on(name, TAKEOVER))))


def choice(obj: Object, instance: str, lease: LeaseState | None) -> TakeoverChoice:
    """Raises Refused where there is nothing to force."""
    name, status = obj["metadata"]["name"], obj.get("status", {})
    if status.get("primary"):
        raise Refused(
            f"{status['primary']} takes writes: leave --force out, and nothing is lost.", reason="PrimaryServes"
        )
    known = {i["name"]: i for i in status.get("instanceStatuses") or ()}
    if instance not in known:
        raise Refused(f"{name} has no instance {instance}; it has {', '.join(known) or 'none yet'}.", reason="NotFound")
    lead = status.get("leadership") or {}
    if not lead.get("epoch"):
        raise Refused(f"{name} never had a primary.", reason="NoPrimary")
    wal = lease.wal if lease is not None and lease.epoch == lead["epoch"] else None
    lsn = parse_lsn(known[instance].get("lsn") or "0/0")
    return TakeoverChoice(
        instance, str(lead.get("holder")), int(lead["epoch"]), lsn, wal.lsn if wal is not None else None
    )


def losses(c: TakeoverChoice) -> str:
    """What the person who is asked should know."""
    if c.known is None:
        how = f"how much {c.holder} and lost replicas had beyond that is not known"
    elif c.known > c.lsn:
        lost = _size(c.known - c.lsn)
        how = f"{c.holder} was at {format_lsn(c.known)} when it last said so, so at least {lost} are lost"
    else:
        how = f"{c.holder} had no more when it last said so, up to 10 s before it was lost"
    return (
        f"{c.instance} has the writes up to {format_lsn(c.lsn)}; {how}. If {c.holder} still runs where nobody sees it,"
        " what clients write there is lost too: make sure that it does not."
    )


def _size(count: int) -> str:
    return f"{count >> 20} MiB of WAL" if count >= 1 << 20 else f"{-(-count >> 10)} KiB of WAL"


async def _lease(kube: Kube, namespace: str, name: str) -> LeaseState | None:
    """None where it may not be read: then less is known."""
    try:
        found = await kube.get("Lease", namespace, name)
        return lease_codec.from_manifest(found).state if found is not None else None
    except (Forbidden, ValueError):
        return None
