"""Read the physical replication state of one PostgreSQL server outside Kubernetes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from matriarch.common.plural import counted
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.health.assessment import Node
from matriarch.insights.postgresql.reader import open_reader
from matriarch.local.insights import analyzed_server
from matriarch.sql.server import Server

_SERVER = """
    SELECT pg_is_in_recovery() AS standby, pg_has_role('pg_read_all_stats', 'USAGE') AS sees_details,
           CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END AS paused,
           EXISTS (SELECT FROM pg_stat_wal_receiver WHERE coalesce(status, 'streaming') = 'streaming') AS streaming,
           (pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn())::bigint AS lag_bytes,
           extract(epoch FROM now() - pg_last_xact_replay_timestamp())::float8 AS lag_seconds,
           current_setting('recovery_min_apply_delay') <> '0' AS delayed,
           current_setting('synchronous_standby_names') AS synchronous_names,
           current_setting('wal_level') <> 'minimal' AND current_setting('max_wal_senders') <> '0' AS can_send,
           ARRAY(SELECT name FROM pg_settings WHERE pending_restart) AS pending_restart
"""
_REPLICAS = """
    SELECT coalesce(nullif(application_name, ''), host(client_addr), pid::text) AS name, state, sync_state,
           (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END
            - replay_lsn)::bigint AS lag_bytes,
           extract(epoch FROM replay_lag)::float8 AS lag_seconds
    FROM pg_stat_replication WHERE state IS DISTINCT FROM 'backup' ORDER BY 1 LIMIT 100
"""
_UNUSED_SLOTS = """
    SELECT slot_name FROM pg_replication_slots WHERE NOT active AND NOT pg_is_in_recovery() AND slot_type = 'physical'
    ORDER BY 1 LIMIT 100
"""


@dataclass(frozen=True, slots=True)
class ReplicationState:
    nodes: tuple[Node, ...] = ()
    faults: tuple[Condition, ...] = ()
    pending_restart: tuple[str, ...] = ()


async def read_replication(target: Server) -> ReplicationState:
    """Raises MatriarchError."""
    server = analyzed_server(target)
    async with open_reader(server.connect, server.statistics_database, []) as reader:
        (state,) = await reader.fetch(_SERVER)
        replicas = await reader.fetch(_REPLICAS)
        slots = await reader.fetch(_UNUSED_SLOTS)
    itself = Node(
        server.instance,
        is_replica=state["standby"],
        fault="WAL replay is paused" if state["paused"] else None,
        lag_bytes=max(state["lag_bytes"] or 0, 0) if state["standby"] else None,
        lag_seconds=state["lag_seconds"],
        delayed=state["delayed"],
    )
    nodes = (
        itself,
        *(Node(row["name"], lag_bytes=row["lag_bytes"], lag_seconds=row["lag_seconds"]) for row in replicas),
        *(Node(f"the replica of slot {name}", connected=False) for (name,) in slots),
    )
    return ReplicationState(nodes, tuple(_faults(state, replicas)), tuple(state["pending_restart"]))


def _faults(state: Any, replicas: list[Any]) -> Iterator[Condition]:
    if state["standby"] and not state["streaming"]:
        yield Condition(
            ConditionType.FOLLOWS_SOURCE, "False", "NoStream", "This standby is not streaming from a primary."
        )
    if not state["can_send"]:
        yield Condition(
            ConditionType.ADVICE, "True", "NoSenders", "wal_level or max_wal_senders allows no replica to connect."
        )
    if replicas and not state["sees_details"]:
        yield Condition(
            ConditionType.ADVICE, "True", "Hidden", "The replicas' lag is hidden, because this role lacks pg_monitor."
        )
    elif not state["standby"] and (names := state["synchronous_names"]):
        first, *others = names.upper().replace("(", " (").removeprefix("ANY ").removeprefix("FIRST ").split() or [""]
        needed = int(first) if first.isdecimal() and others and others[0].startswith("(") else 1
        connected = sum(row["sync_state"] in ("sync", "quorum") for row in replicas)
        if connected < needed:
            message = f"synchronous_standby_names needs {counted(needed, 'replica')}, with {connected} connected."
            yield Condition(ConditionType.SYNC_DEGRADED, "True", "TooFewReplicas", message)
