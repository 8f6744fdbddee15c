"""Carry out a forced takeover that the user requested when no election is possible (`decide/ha/takeover.py`)."""

from __future__ import annotations

import asyncio
import logging
from typing import Any

from matriarch.agent.clock import boottime
from matriarch.agent.election.leases import LeaseChanged, new_nonce
from matriarch.agent.election.voting import persist_promise
from matriarch.agent.instance import Instance
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha import lease_changes, takeover
from matriarch.decide.ha.election import next_epoch
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.takeover import OtherInstance
from matriarch.postgres.lsn import parse_lsn
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)


async def take_over(instance: Instance, epoch: int) -> int:
    """Take the Lease by force and return the new epoch. The main loop then promotes this instance.

    `epoch` is the epoch for which the user made the request.

    Raises:
        Refused: the takeover is not allowed, and nothing has changed.
        Unavailable: a call got no response. The Lease shows whether the swap was applied.
    """
    answers = await _peer_statuses(instance)
    base = await instance.leases.read(wait=2.0)  # this also picks up the latest renewal
    me = instance.me
    if me is None:
        raise Refused(f"{instance.env.instance} has no data", reason="NoData")
    others = [other for a in answers if (other := _parse_peer(a, base.state)) is not None]
    async with instance.control:
        position = await instance.position() if instance.server_role == "standby" else WalPosition(0, 0)
        is_stale = bool(instance.fencing.stale_reason)
        facts = takeover.TakeoverFacts(
            epoch, me, base.state, position, _primary_silence(instance), others, _takeover_blocker(instance), is_stale
        )
        if cause := takeover.refusal(facts):
            raise Refused(cause, reason="NotNow")
        await instance.server.following.cut_stream()
        instance.standby.following = None
        position = await instance.position()
        highest_promise = max((instance.promise_heard, *(int(a.get("promised") or 0) for a in answers)))
        new_epoch = next_epoch(base.state, instance.election.promised, highest_promise)
        wanted = lease_changes.force_takeover(base.state, me, new_epoch, position, new_nonce())
        try:
            # An intervening renewal shows that the primary is alive.
            await instance.leases.swap(base, wanted, through_renewals=False)
        except LeaseChanged as e:
            raise Refused(f"the primary was alive during the takeover: {e}", reason="NotNow") from e
        await persist_promise(instance, new_epoch)  # this member must not vote for an epoch below the one that it holds
    instance.wake_loop()
    log.warning("acquired the Lease by force at epoch %d, from WAL position %s", new_epoch, position)
    return new_epoch


def _primary_silence(instance: Instance) -> int:
    """Return the ns since the primary's last sign of life, not counting an API server outage, when it cannot renew."""
    leases = instance.leases
    return boottime() - max(leases.renewal_seen, leases.watched_since, instance.leader_liveness().last_heartbeat)


def _takeover_blocker(instance: Instance) -> str:
    lease = instance.lease
    if lease is not None and instance.postgres.system_identifier != lease.system_identifier:
        system = instance.postgres.system_identifier or "unknown"
        return f"{instance.env.instance} has data of another database system ({system})"
    return instance.vote_blocker()


async def _peer_statuses(instance: Instance) -> list[dict[str, Any]]:
    """Return the status of every other instance that responds. The lost primary is asked too."""
    known = {*instance.addresses, *(instance.config.instances if instance.config is not None else ())}

    async def of(name: str) -> dict[str, Any] | None:
        try:
            return await instance.peers.get(name, "/v1/status", timeout=2.0)
        except (Unavailable, Refused):
            return None

    statuses = await asyncio.gather(*map(of, sorted(known - {instance.env.instance})))
    return [a for a in statuses if a is not None]


def _parse_peer(response: dict[str, Any], lease: LeaseState) -> OtherInstance | None:
    """Convert a peer's status. Return None for an instance without data, such as one on a new volume."""
    if not response.get("incarnation"):
        return None
    runs = response.get("role") in ("primary", "replica")
    holder = lease.holder.instance if lease.holder is not None else ""
    return OtherInstance(
        Member(str(response["instance"]), str(response["incarnation"])),
        WalPosition(int(response["timeline"]), parse_lsn(response["lsn"])) if runs else None,
        holds_data=response.get("system_identifier") == lease.system_identifier,
        outdated=bool(response.get("outdated")),
        # WAL that arrives through another replica is no evidence that the primary is alive.
        streaming=bool(response.get("streaming")) and response["upstream"] in ("", holder),
    )
