"""Decide whether two servers and their logins can replicate to each other."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import asyncpg

from matriarch.online_import.model import Finding
from matriarch.online_import.side import Side

_FACTS = """
    SELECT current_setting('wal_level') AS wal_level,
        -- PostgreSQL 19 raises the level from replica to logical while a logical slot exists.
        current_setting('wal_level') = 'logical' OR current_setting('wal_level') = 'replica'
            AND current_setting('server_version_num')::int >= 190000 AS can_decode,
        rolsuper OR rolreplication OR EXISTS (
            SELECT FROM pg_roles WHERE rolname = 'rds_replication' AND pg_has_role(oid, 'USAGE')) AS may_publish,
        current_setting('max_replication_slots')::int
            - (SELECT count(*) FROM pg_replication_slots WHERE NOT starts_with(slot_name, $1)) AS free_slots,
        current_setting('max_wal_senders')::int
            - (SELECT count(*) FROM pg_stat_replication WHERE NOT starts_with(application_name, $1)) AS free_senders,
        current_setting('max_logical_replication_workers')::int
            - (SELECT count(pid) FROM pg_stat_subscription WHERE NOT starts_with(subname, $1)) AS free_workers,
        current_setting('max_slot_wal_keep_size') <> '-1' AS wal_capped,
        current_setting('synchronous_standby_names') LIKE '%*%' AS any_standby_counts,
        NOT rolsuper AND coalesce(current_setting('pgaudit.log', true), '') ~* '(^|[ ,])(ddl|all)' AS logs_password
    FROM pg_roles WHERE rolname = current_user
"""


@dataclass(frozen=True, slots=True)
class ReplicationFacts:
    name: str
    superuser: bool
    has_password: bool  # in the connection string with which the other server connects
    wal_level: str
    can_decode: bool
    may_publish: bool
    may_subscribe: bool
    free_slots: int
    free_senders: int
    free_workers: int
    wal_capped: bool
    any_standby_counts: bool
    logs_password: bool  # of a new subscription


async def read_replication_facts(side: Side, conninfo: str | None, own_slot: str) -> ReplicationFacts:
    (row,) = await side.session.fetch(_FACTS, own_slot)
    has_password = "password" in conninfo if conninfo else bool(side.server.password)
    return ReplicationFacts(
        side.name, side.superuser, has_password, may_subscribe=side.superuser or await _may_subscribe(side), **dict(row)
    )


async def _may_subscribe(side: Side) -> bool:
    """Try it, because providers permit it through roles of their own. The statement opens no connection."""
    try:
        async with side.rolled_back():
            await side.session.execute(
                "CREATE SUBSCRIPTION import_trial CONNECTION 'password=none' PUBLICATION trial WITH (connect = false)"
            )
    except (asyncpg.InsufficientPrivilegeError, asyncpg.FeatureNotSupportedError, asyncpg.RaiseError):
        return False
    return True


def replication_obstacles(publisher: ReplicationFacts, subscriber: ReplicationFacts) -> Iterator[Finding]:
    sender = publisher.name
    receiver = subscriber.name
    if not publisher.can_decode:
        message = f"The {sender} has wal_level = {publisher.wal_level}."
        yield Finding("obstacle", "WalLevel", message, "Set it to logical and restart the server.")
    if not publisher.may_publish:
        message = f"The {sender}'s login lacks the REPLICATION privilege."
        yield Finding("obstacle", "ReplicationPrivilege", message, "Grant it, or the provider's replication role.")
    if min(publisher.free_slots, publisher.free_senders) < 1:
        message = f"The {sender} has no free replication slot or WAL sender."
        yield Finding("obstacle", "NoFreeSlot", message, "Raise max_replication_slots and max_wal_senders.")
    if publisher.any_standby_counts:
        message = f"The {sender} would count the import as a synchronous standby."
        yield Finding("obstacle", "SynchronousWildcard", message, "Replace * in synchronous_standby_names with names.")
    if not subscriber.may_subscribe:
        fix = "Use a superuser, or on PostgreSQL 16 and later grant pg_create_subscription."
        yield Finding("obstacle", "SubscriptionPrivilege", f"The {receiver}'s login cannot subscribe.", fix)
    elif not subscriber.superuser and not publisher.has_password:
        message = f"The {receiver}'s login is not a superuser, so it can subscribe only with a password."
        yield Finding("obstacle", "SubscriptionPrivilege", message, f"Put one into the {sender}'s URL.")
    if subscriber.free_workers < 1:
        message = f"The {receiver} has no free replication worker."
        yield Finding("obstacle", "NoFreeWorker", message, "Raise max_logical_replication_workers.")
