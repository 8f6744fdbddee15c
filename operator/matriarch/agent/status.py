"""The status that an agent reports to the controller and its peers. See `docs/internals/architecture.md`."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Any

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import ServerStatus, WalSender
from matriarch.agent.replica_cluster.wal_retention import site_positions
from matriarch.agent.standby import unused_slots
from matriarch.common.architecture import node_architecture
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha.lease_codec import encode
from matriarch.decide.ha.member import Member
from matriarch.postgres.conninfo import STREAM_ROLE
from matriarch.postgres.lsn import format_lsn

STATUS_VALID_FOR = 30 * SECOND


async def _server_state(instance: Instance) -> tuple[ServerStatus | None, list[WalSender]]:
    """Poll PostgreSQL. A server that responds late is still running, so its recent results stand in."""
    if instance.server_role not in ("primary", "standby"):
        return None, []
    queries = instance.server.queries
    if (status := await instance.poll_postgres()) is not None:
        try:
            return status, await queries.replication()
        except MatriarchError:
            return status, queries.last_senders
    last = instance.postgres.status
    is_recent = boottime() - instance.postgres.status_at < STATUS_VALID_FOR
    if last is None or not is_recent or instance.postgres.stopping or not instance.accepts_clients:
        return None, []
    return (last, queries.last_senders) if last.in_recovery == (instance.server_role == "standby") else (None, [])


def _lag_seconds(instance: Instance, status: ServerStatus) -> float:
    """An idle source archives no commits, so there the age of the last one overstates the lag."""
    return min(status.lag_seconds or 0.0, max(0.0, time.time() - instance.standby.source_idle_until))


async def instance_status(instance: Instance) -> dict[str, Any]:
    """Poll PostgreSQL and return the current status, within a few seconds."""
    status, senders = await _server_state(instance)
    lease = instance.lease
    me = instance.me
    env = instance.env
    role = "none" if status is None else "replica" if status.in_recovery else "primary"
    lsn = status.position.lsn if status else 0
    streaming = status is not None and status.receiver is not None and status.receiver.status == "streaming"
    streams = [_stream(s, lsn) for s in senders if s.role == STREAM_ROLE]
    holder = lease.holder if lease else None
    replayed = status.replayed_lsn if status else 0
    return {
        "instance": env.instance,
        "incarnation": me.incarnation if me else "",
        "pod_uid": env.pod_uid,
        "claim_uid": env.claim_uid,
        "node": env.node,
        "architecture": node_architecture(),
        "postgres_version": status.version if status else "",
        "role": role,
        "state": instance.busy or instance.report.state,
        "reason": instance.report.reason,
        "ready": is_ready(instance),
        "door": instance.gate.state if role == "primary" else "closed",
        "door_reason": instance.gate.reason,
        "lets_in": instance.accepts_clients,
        "indexes": instance.collations.indexes,
        "closed_by": instance.gate.closed_by,
        "told_closed_by": instance.config.closed_by if instance.config else "",
        "timeline": status.timeline if status else 0,
        "lsn": format_lsn(lsn),
        "received_lsn": format_lsn((status.received_lsn or 0) if status else 0),
        "replayed_lsn": format_lsn(replayed or lsn),
        "lag_bytes": max(0, lsn - replayed) if role == "replica" else 0,
        "lag_seconds": _lag_seconds(instance, status) if status and role == "replica" else 0.0,
        "api_away": instance.leases.api_unavailable,
        "epoch": lease.epoch if lease else 0,
        "holder": holder.instance if holder else "",
        "mode": lease.mode if lease else "alone",
        "voter": lease is not None and me in lease.voters,
        "streaming": streaming,
        "upstream": _upstream(instance, status.receiver.sender_host)
        if status and status.receiver and streaming
        else "",
        "starved_since": _stalled_since(instance) if role == "replica" else None,
        "lease": encode(lease) if lease else "",
        "promised": instance.election.promised,
        "fenced": instance.fencing.fenced_epoch,
        "confirmed": [[m.instance, m.incarnation] for m in instance.primary.confirmed],
        "system_identifier": instance.postgres.system_identifier,
        "config_generation": instance.config.generation if instance.config else 0,
        "pending_restart": {
            name: {"from": p.running, "to": p.wanted} for name, p in (status.pending_restart if status else {}).items()
        },
        "streams": [s for s in streams if s is not None],
        "relayed": {i: format_lsn(lsn) for i, lsn in instance.primary.relayed_lsns.items()}
        if role == "primary"
        else {},
        **({"site_positions": sites} if role == "primary" and (sites := site_positions(senders)) else {}),
        "switchover": instance.primary.switchover or None,
        "disk": _disk(instance),
        "illness": instance.standby.diagnosis,
        "kept_data": list(instance.volume.kept_data),
        "archive": instance.volume.archive,
        **({"site": instance.report.site} if instance.report.site and instance.is_holder else {}),
        "logical_slots": await _logical(instance) if status is not None else [],
        "refusal": instance.election.refusal,
        "outdated": instance.fencing.stale_reason,
        "stuck": instance.primary.stuck_reason if role == "primary" else "",
        "crash": instance.postgres.crash_cause if role != "primary" else "",
        "slow": instance.primary.slow_cause,
        "warnings": sorted(
            (
                *instance.report.warnings.values(),
                *(await _slot_warnings(instance) if role == "replica" else ()),
                *(
                    (
                        *instance.primary.bootstrap_warnings,
                        *instance.primary.sync_commit_warnings,
                        *instance.primary.xid_age_warnings,
                        *instance.primary.site_slot_warnings,
                    )
                    if role == "primary"
                    else ()
                ),
            )
        ),
    }


def is_ready(instance: Instance) -> bool:
    """Return whether this instance serves: a primary with an open gate, or a consistent standby that follows.

    A standby is not ready if it accepts no connections, or has received no WAL for a minute although the primary
    serves, because a node drain must not rely on it. Standbys stay ready while there is no primary to stream from.
    """
    if instance.terminating or instance.busy or instance.postgres.status is None:
        return False
    if instance.server_role == "primary":
        return instance.is_holder and instance.gate.state == "open"
    streams = instance.standby.following is not None and instance.standby.stalled_since is None
    follows = streams or instance.delay > 0 or instance.is_upstream
    return instance.server_role == "standby" and follows and not instance.standby.frozen_since


def is_counted(instance: Instance) -> bool:
    """Return whether a node drain may rely on this instance, as the PodDisruptionBudget does on every ready Pod.

    A replica that is not a voter yet lacks commits and cannot take over. If the last instance with all commits were
    stopped, none could become primary.
    """
    lease = instance.lease
    config = instance.config
    if lease is None or config is None or instance.is_holder or instance.is_nonvoting:
        return True
    return config.number == 0 or lease.mode in ("async", "follow") or instance.me in lease.voters


def _stalled_since(instance: Instance) -> str | None:
    since = instance.standby.stalled_since if not instance.busy and not instance.is_holder else None
    return f"{since:%Y-%m-%dT%H:%M:%SZ}" if since is not None else None


def _upstream(instance: Instance, host: str) -> str:
    """Return the member that PostgreSQL reports as its WAL source. Empty for the source of a replica cluster."""
    names = instance.config.instances if instance.config is not None and not instance.is_holder else ()
    return next((i for i in names if host == instance.env.hostname(i)), "")


def _stream(sender: WalSender, lsn: int) -> dict[str, Any] | None:
    member = Member.parse(sender.application_name)
    if member is None:
        return None
    return {
        "instance": member.instance,
        "incarnation": member.incarnation,
        "state": sender.state,
        "flush_lsn": format_lsn(sender.flush_lsn),
        "lag_bytes": max(0, lsn - sender.flush_lsn),
    }


def _disk(instance: Instance) -> dict[str, Any]:
    """Return the disk usage from the last poll. A fresh poll would block on a hung disk."""
    space = instance.volume.space
    return {
        "total_bytes": space.total_bytes,
        "free_bytes": space.free_bytes,
        "used_bytes": space.used_bytes,
        "shared": space.claim_bytes > 0,
        "ballast_bytes": space.ballast_bytes,
        "state": space.state,
        "writes_stopped": space.writes_stopped and instance.is_holder,
        "read_only": instance.volume.read_only,
    }


async def _logical(instance: Instance) -> list[str]:
    """Return the logical slots that would be usable here after a promotion."""
    try:
        return sorted(s.name for s in await instance.server.logical.failover_slots(timeout=1.0) if s.usable)
    except MatriarchError:
        return []


async def _slot_warnings(instance: Instance) -> tuple[str, ...]:
    with suppress(MatriarchError):
        instance.standby.unused_slots = await instance.server.logical.unused_on_standby(timeout=0.2)
    return unused_slots.warnings(instance.standby.unused_slots, instance.env.namespace, instance.env.instance)
