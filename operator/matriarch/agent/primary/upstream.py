"""The primary's report to a replica that has trouble following it, and the permits to re-clone."""

from __future__ import annotations

from typing import Any

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.replica_repair import PrimaryReport
from matriarch.decide.instance.replica_repair import grant_clone_permit as permitted
from matriarch.postgres.conninfo import STREAM_ROLE, slot_name
from matriarch.postgres.lsn import format_lsn, parse_lsn

PERMIT_LIFETIME = 60 * SECOND
"""The lifetime of a permit. A cloning member renews it in time, and another member may start once it has expired."""


async def report_upstream(
    instance: Instance, requester: str, *, frozen: bool = False, address: str = ""
) -> dict[str, Any]:
    """On the primary, report the WAL and the slot that are available for the replica `requester`.

    `frozen` is the replica's report on its own PostgreSQL (`decide/instance/frozen.py`), and `address` is its Pod IP.
    Raises Unavailable on any other instance.
    """
    lease = instance.lease
    if lease is None or not instance.is_upstream:
        raise Unavailable(f"{instance.env.instance} is not the primary")
    # Without the API server, this is the only way to learn a new Pod's address.
    if address and instance.leases.api_unavailable:
        instance.addresses[requester] = address
    if frozen:
        instance.primary.frozen_replicas[requester] = boottime()
    else:
        instance.primary.frozen_replicas.pop(requester, None)
    wanted = slot_name(requester)
    slot = next((s for s in await instance.server.slots.member_slots() if s.name == wanted), None)
    senders = await instance.server.queries.replication()
    streaming = {Member.parse(s.application_name) for s in senders if s.role == STREAM_ROLE and s.state == "streaming"}
    status = instance.postgres.status
    slot_state = "missing"
    if slot is not None:
        slot_state = "lost" if slot.lost else "there"
    return {
        "slot": slot_state,
        "oldest_lsn": format_lsn(await instance.server.repair.oldest_wal_lsn()),
        "flushed_lsn": format_lsn(status.position.lsn if status else 0),
        "others": sum(v in streaming for v in lease.voters if v.instance != requester),
        "used_bytes": instance.volume.space.used_bytes,
        "tablespaces": await instance.server.datadir.has_tablespaces(),
        "slow": instance.primary.slow_cause is not None,
    }


async def request_upstream_report(instance: Instance, holder: Member) -> PrimaryReport | None:
    """On a standby, request the primary's report. Return None if that fails."""
    try:
        env = instance.env
        body = {"instance": env.instance, "address": env.pod_ip, "frozen": instance.standby.frozen_since > 0}
        response = await instance.peers.post(holder.instance, "/v1/upstream", body, timeout=2.0)
        slot = response["slot"]
        return PrimaryReport(
            slot if slot in ("there", "lost") else "missing",
            parse_lsn(response["oldest_lsn"]),
            parse_lsn(response["flushed_lsn"]),
            int(response["others"]),
            int(response["used_bytes"]),
            bool(response["tablespaces"]),
            bool(response["slow"]),
        )
    except (Unavailable, Refused, KeyError, ValueError):
        return None


def grant_clone_permit(instance: Instance, requester: str) -> None:
    """On the primary, permit one member at a time to re-clone. Raises Refused while another member has the permit."""
    now = boottime()
    permits = permitted(instance.primary.clone_permits, requester, now, now + PERMIT_LIFETIME)
    if isinstance(permits, str):
        raise Refused(f"{permits} is being re-cloned; only one re-clone runs at a time", reason="CloneRunning")
    instance.primary.clone_permits = permits
