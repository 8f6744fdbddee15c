"""Carry out a forced takeover that the user requested when no election is possible (`decide/ha/takeover.py`)."""

from __future__ import annotations

import asyncio
import logging
from typing import Any

from matriarch.agent.clock import boottime
from matriarch.agent.election.leases import LeaseChanged, new_nonce
from matriarch.agent.election.voting import keep_promise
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
    """The epoch that this instance leads; the loop promotes it. `epoch`: the one that the request was decided for.

    Raises:
        Refused: it must not, and nothing changed.
        Unavailable: something did not answer; whether the swap landed, the Lease tells.
    """
    answers = await _answers(instance)
    base = await instance.leases.read(wait=2.0)  # and with it the newest renewal
    me = instance.me
    if me is None:
        raise Refused(f"{instance.env.instance} has no data", reason="NoData")
    others = [o for a in answers if (o := _other(a, base.state)) is not None]
    async with instance.control:
        position = await instance.position() if instance.server_role == "standby" else WalPosition(0, 0)
        old = bool(instance.outdated)
        facts = takeover.TakeoverFacts(
            epoch, me, base.state, position, _silent(instance), others, _unable(instance), old
        )
        if why := takeover.refusal(facts):
            raise Refused(why, reason="NotNow")
        await instance.server.cut_stream()
        instance.following = None
        position = await instance.position()
        heard = max((instance.promise_heard, *(int(a.get("promised") or 0) for a in answers)))
        above = next_epoch(base.state, instance.promised, heard)
        wanted = lease_changes.forced_over(base.state, me, above, position, new_nonce())
        try:
            # A renewal in between is a sign of the holder.
            await instance.leases.swap(base, wanted, through_renewals=False)
        except LeaseChanged as e:
            raise Refused(f"the holder gave a sign of life: {e}", reason="NotNow") from e
        await keep_promise(instance, above)  # nobody may win this member for an epoch below the one that it leads
    instance.nudge()
    log.warning("epoch %d is held by this instance, by force, from %s on", above, position)
    return above


def _silent(instance: Instance) -> int:
    """For how long there was no sign of the holder. After an outage of the API server it could not give any."""
    leases = instance.leases
    return boottime() - max(leases.renewal_seen, leases.watched_since, instance.sight().last_sign)


def _unable(instance: Instance) -> str:
    lease = instance.lease
    if lease is not None and instance.system_identifier != lease.system_identifier:
        return f"{instance.env.instance} holds database system {instance.system_identifier or 'unknown'}"
    return instance.unable()


async def _answers(instance: Instance) -> list[dict[str, Any]]:
    """What each other instance says of itself, as far as it answers; the lost holder is asked, too."""
    known = {*instance.addresses, *(instance.config.instances if instance.config is not None else ())}

    async def of(name: str) -> dict[str, Any] | None:
        try:
            return await instance.peers.get(name, "/v1/status", timeout=2.0)
        except (Unavailable, Refused):
            return None

    said = await asyncio.gather(*map(of, sorted(known - {instance.env.instance})))
    return [a for a in said if a is not None]


def _other(answer: dict[str, Any], lease: LeaseState) -> OtherInstance | None:
    """None for an instance without data, such as one on a new volume."""
    if not answer.get("incarnation"):
        return None
    runs = answer.get("role") in ("primary", "replica")
    holder = lease.holder.instance if lease.holder is not None else ""
    return OtherInstance(
        Member(str(answer["instance"]), str(answer["incarnation"])),
        WalPosition(int(answer["timeline"]), parse_lsn(answer["lsn"])) if runs else None,
        holds_data=answer.get("system_identifier") == lease.system_identifier,
        outdated=bool(answer.get("outdated")),
        # what comes by way of another replica says nothing of the holder
        streaming=bool(answer.get("streaming")) and answer.get("upstream") in (None, "", holder),
    )
