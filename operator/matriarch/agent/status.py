"""The status that an agent reports to the controller and its peers. See `docs/internals/architecture.md`."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from matriarch import __version__
from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import ServerStatus, WalSender
from matriarch.agent.primary.passwords import OUTDATED_WARNING
from matriarch.agent.replica_cluster.wal_retention import site_positions
from matriarch.agent.standby import unused_slots
from matriarch.common.architecture import node_architecture
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha.lease_codec import encode
from matriarch.decide.ha.member import Member
from matriarch.decide.role.promotion import OUTDATED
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
    server, senders = await _server_state(instance)
    role = _role(server)
    document = {
        "role": role,
        **_identity_fields(instance),
        **_agent_fields(instance),
        **_election_fields(instance),
        **_server_fields(instance, server, senders),
        **_role_fields(instance, server, senders),
    }
    if instance.report.site and instance.is_holder:
        document["site"] = instance.report.site
    if role == "primary" and instance.primary.password_record:
        document["password_record"] = instance.primary.password_record
    document["logical_slots"] = await _logical(instance) if server is not None else []
    document["warnings"] = await _warnings(instance, role)
    return document


def _role(server: ServerStatus | None) -> str:
    if server is None:
        return "none"
    return "replica" if server.in_recovery else "primary"


def _identity_fields(instance: Instance) -> dict[str, Any]:
    return {
        "instance": instance.env.instance,
        "incarnation": instance.me.incarnation if instance.me else "",
        "pod_uid": instance.env.pod_uid,
        "claim_uid": instance.env.claim_uid,
        "node": instance.env.node,
        "release": __version__,
        "architecture": node_architecture(),
        "system_identifier": instance.postgres.system_identifier,
    }


def _agent_fields(instance: Instance) -> dict[str, Any]:
    return {
        "state": instance.busy or instance.report.state,
        "reason": instance.report.reason,
        "ready": is_ready(instance),
        "door_reason": instance.gate.reason,
        "lets_in": instance.accepts_clients,
        "closed_by": instance.gate.closed_by,
        "told_closed_by": instance.config.closed_by if instance.config else "",
        "config_generation": instance.config.generation if instance.config else 0,
        "indexes": instance.collations.indexes,
        "disk": _disk(instance),
        "kept_data": list(instance.volume.kept_data),
        "archive": instance.volume.archive,
        "illness": instance.standby.diagnosis,
        "slow": instance.primary.slow_cause,
        "failing_logins": instance.report.failing_logins,
        "checksum_failed": instance.report.checksum_failed,
    }


def _election_fields(instance: Instance) -> dict[str, Any]:
    lease = instance.lease
    return {
        "api_away": instance.leases.api_unavailable,
        "lease": encode(lease) if lease else "",
        "epoch": lease.epoch if lease else 0,
        "holder": lease.holder.instance if lease and lease.holder else "",
        "mode": lease.mode if lease else "alone",
        "voter": lease is not None and instance.me in lease.voters,
        "promised": instance.election.promised,
        "refusal": instance.election.refusal,
        "fenced": instance.fencing.fenced_epoch,
        "outdated": instance.fencing.stale_reason,
        "confirmed": [[member.instance, member.incarnation] for member in instance.primary.confirmed],
        "switchover": instance.primary.switchover or None,
    }


def _server_fields(instance: Instance, server: ServerStatus | None, senders: Sequence[WalSender]) -> dict[str, Any]:
    """Return what PostgreSQL reported, or empty values if it did not respond."""
    lsn = server.position.lsn if server else 0
    streams = [_stream(sender, lsn) for sender in senders if sender.role == STREAM_ROLE]
    fields: dict[str, Any] = {
        "postgres_version": "",
        "timeline": 0,
        "lsn": format_lsn(lsn),
        "received_lsn": format_lsn(0),
        "replayed_lsn": format_lsn(0),
        "streaming": False,
        "upstream": "",
        "streams": [stream for stream in streams if stream is not None],
        "pending_restart": {},
        "connection_backups": False,
    }
    if server is None:
        return fields

    fields["postgres_version"] = server.version
    fields["connection_backups"] = server.connection_backups
    fields["timeline"] = server.timeline
    fields["received_lsn"] = format_lsn(server.received_lsn or 0)
    fields["replayed_lsn"] = format_lsn(server.replayed_lsn or lsn)
    for name, change in server.pending_restart.items():
        fields["pending_restart"][name] = {"from": change.running, "to": change.wanted}
    if server.receiver is not None and server.receiver.status == "streaming":
        fields["streaming"] = True
        fields["upstream"] = _upstream(instance, server.receiver.sender_host)
    return fields


def _role_fields(instance: Instance, server: ServerStatus | None, senders: Sequence[WalSender]) -> dict[str, Any]:
    """Return the fields that only a primary or only a replica fills in."""
    fields: dict[str, Any] = {
        "door": "closed",
        "relayed": {},
        "stuck": "",
        "crash": instance.postgres.crash_cause,
        "lag_bytes": 0,
        "lag_seconds": 0.0,
        "starved_since": None,
    }
    if server is None:
        return fields

    if server.in_recovery:
        fields["lag_bytes"] = max(0, server.position.lsn - server.replayed_lsn)
        fields["lag_seconds"] = _lag_seconds(instance, server)
        fields["starved_since"] = _stalled_since(instance)
    else:
        fields["door"] = instance.gate.state
        fields["relayed"] = {name: format_lsn(lsn) for name, lsn in instance.primary.relayed_lsns.items()}
        fields["stuck"] = instance.primary.stuck_reason
        fields["crash"] = ""
        if sites := site_positions(senders):
            fields["site_positions"] = sites
    return fields


async def _warnings(instance: Instance, role: str) -> list[str]:
    warnings = [*instance.report.warnings.values(), *instance.primary.failed_duties.values()]
    if role == "replica":
        warnings += await _slot_warnings(instance)
    if role == "primary":
        warnings += instance.primary.bootstrap_warnings
        if instance.primary.password_record == OUTDATED:
            warnings.append(OUTDATED_WARNING)
        warnings += instance.primary.sync_commit_warnings
        warnings += instance.primary.xid_age_warnings
        warnings += instance.primary.site_slot_warnings
    return sorted(warnings)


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
