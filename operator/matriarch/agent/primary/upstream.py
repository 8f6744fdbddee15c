"""What a primary tells a member that has trouble following it, and who may be copied anew."""

from __future__ import annotations

from typing import Any

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.replica_repair import PrimaryReport, permitted
from matriarch.postgres.conninfo import STREAM_ROLE, slot_name
from matriarch.postgres.lsn import format_lsn, parse_lsn

PERMIT = 60 * SECOND
"""A member that is copied asks again before this is over, and another may begin after it."""


async def tell(instance: Instance, asks: str, *, frozen: bool = False, address: str = "") -> dict[str, Any]:
    """Holder: the WAL and the slot that there are for `asks`. Raises Unavailable on anybody else. `frozen`: what it
    says of its PostgreSQL (`decide/instance/frozen.py`); `address`: where it is."""
    lease = instance.lease
    if lease is None or not instance.feeds:
        raise Unavailable(f"{instance.env.instance} is not the primary")
    if address and instance.leases.away:  # nobody else tells where a new Pod is
        instance.addresses[asks] = address
    if frozen:
        instance.frozen[asks] = boottime()
    else:
        instance.frozen.pop(asks, None)
    wanted = slot_name(asks)
    slot = next((s for s in await instance.server.slots() if s.name == wanted), None)
    senders = await instance.server.replication()
    streaming = {Member.parse(s.application_name) for s in senders if s.role == STREAM_ROLE and s.state == "streaming"}
    status = instance.status
    return {
        "slot": "missing" if slot is None else "lost" if slot.lost else "there",
        "oldest_lsn": format_lsn(await instance.server.oldest_wal()),
        "flushed_lsn": format_lsn(status.position.lsn if status else 0),
        "others": sum(v in streaming for v in lease.voters if v.instance != asks),
        "used_bytes": max(0, instance.space.total_bytes - instance.space.free_bytes - instance.space.ballast_bytes),
        "tablespaces": await instance.server.has_tablespaces(),
    }


async def ask(instance: Instance, holder: Member) -> PrimaryReport | None:
    """Standby: what the holder says, None when it does not."""
    try:
        env = instance.env
        body = {"instance": env.instance, "address": env.pod_ip, "frozen": instance.frozen_since > 0}
        told = await instance.peers.post(holder.instance, "/v1/upstream", body, timeout=2.0)
        slot = told["slot"]
        return PrimaryReport(
            slot if slot in ("there", "lost") else "missing",
            parse_lsn(told["oldest_lsn"]),
            parse_lsn(told["flushed_lsn"]),
            int(told["others"]),
            int(told["used_bytes"]),
            bool(told.get("tablespaces")),  # an agent before this one does not say
        )
    except (Unavailable, Refused, KeyError, ValueError):
        return None


def permit(instance: Instance, asks: str) -> None:
    """Holder: one member at a time is copied anew. Refused while another is."""
    now = boottime()
    found = permitted(instance.permits, asks, now, now + PERMIT)
    if isinstance(found, str):
        raise Refused(f"{found} is being copied anew; one at a time", reason="CloneRunning")
    instance.permits = found
