"""Read the state of one writer."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass, field, replace

from matriarch.common.errors import Unavailable
from matriarch.sql.sessions import Connection
from matriarch.topology.pglogical.table_rules import TableSettings

DEPLOY_LOCK = 72707369  # the advisory lock that a Migration's session holds on every writer

IS_MIGRATING = f"""
EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND (classid, objid) = (0, {DEPLOY_LOCK}) AND granted)
"""
_SERVER = f"""
SELECT pg_is_in_recovery() AS standby, {IS_MIGRATING} AS migrating,
       current_setting('shared_preload_libraries') ~ '\\mpglogical\\M' AS loaded,
       to_regclass('matriarch.writer') IS NOT NULL AS has_schema,
       EXISTS (SELECT FROM pg_extension WHERE extname = 'pglogical') AS has_extension
"""  # noqa: S608 - a constant
_ROW = """
SELECT w.name, w.state, w.required_version, v.version FROM matriarch.writer w, matriarch.schema_version v
"""
_SETTINGS = """
SELECT tables, (TABLE matriarch.default_home), EXISTS (TABLE matriarch.arriving_homes) FROM matriarch.writer
"""
_TABLES = """
SELECT id::text, replicated, problem,
       EXISTS (SELECT FROM pg_trigger WHERE tgrelid = id AND tgname = 'matriarch_truncated') AS prepared
  FROM matriarch.tables()
"""
_SLOTS = """
SELECT slot_name, invalidation_reason IS NOT NULL AS lost,
       extract(epoch FROM clock_timestamp() - backend_start)::float AS sender_age,
       greatest(pg_current_wal_flush_lsn() - confirmed_flush_lsn, 0)::bigint AS lag_bytes
  FROM pg_replication_slots LEFT JOIN pg_stat_replication ON pid = active_pid
 WHERE plugin = 'pglogical_output' AND database = current_database()
"""
_SUBSCRIPTIONS = """
SELECT sub_name, if_dsn, sync_status::text,
       (SELECT min(extract(epoch FROM clock_timestamp() - backend_start))::float FROM pg_stat_activity
         WHERE backend_type = format('pglogical apply %s:%s', datid, sub_id)) AS worker_age
  FROM pglogical.subscription JOIN pglogical.node_interface ON if_id = sub_origin_if
  LEFT JOIN pglogical.local_sync_status ON sync_subid = sub_id AND sync_relname IS NULL
"""
# The order of the reads makes this an upper bound while changes are being applied.
_SAMPLE = """
SELECT -coalesce(pg_sequence_last_value(to_regclass('matriarch.changes_applied')), 0)
       + coalesce(pg_sequence_last_value(to_regclass('matriarch.changes_received')), 0),
       extract(epoch FROM clock_timestamp())::float
"""


@dataclass(frozen=True, slots=True)
class Slot:
    lost: bool = False
    sender_age: float | None = None  # seconds since its target connected; None if it is not connected
    lag_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Subscription:
    dsn: str
    sync_status: str  # pglogical's: i before the copy, r after it, and other letters while it runs
    worker_age: float | None  # None if it has no worker


@dataclass(frozen=True, slots=True, kw_only=True)
class Writer:
    loaded: bool = True  # pglogical is preloaded
    name: str | None = None  # None if it has not been set up; a restored copy has the name of its original
    state: str | None = None
    settings: TableSettings = field(default_factory=TableSettings)
    awaits_home: bool = False  # a move has closed a table's old home, and has not opened it here yet
    version: int = 0
    required_version: int = 0
    migrating: bool = False
    slots: dict[str, Slot] = field(default_factory=dict)
    subscriptions: dict[str, Subscription] = field(default_factory=dict)
    problems: tuple[tuple[str, str], ...] = ()  # the tables that fail the checks, and why
    unreplicated: tuple[str, ...] = ()  # although they pass
    lacks_triggers: bool = False  # after an upgrade
    conflicts: int = 0
    clock_offset: float = 0.0  # seconds ahead of this process's monotonic clock
    clock_error: float = 0.0

    @property
    def is_behind(self) -> bool:
        """Whether it refuses writes because a Migration was interrupted between the writers' commits."""
        return self.required_version > self.version and not self.migrating

    def has_slot(self, name: str) -> bool:
        return name in self.slots and not self.slots[name].lost


async def read_writer(session: Connection, *, active: bool) -> Writer:
    """Read a member. The tables of one that is not `active` are left alone, because a copy may hold their locks."""
    # `migrating` is read before the version, so that a commit in between cannot be missed.
    (server,) = await session.fetch(_SERVER)
    if server["standby"]:
        raise Unavailable("its Service still points to a former primary")
    writer = Writer(
        loaded=server["loaded"],
        migrating=server["migrating"],
        slots={name: Slot(*rest) for name, *rest in await session.fetch(_SLOTS)},
    )
    if server["has_extension"]:
        rows = await session.fetch(_SUBSCRIPTIONS)
        writer = replace(writer, subscriptions={name: Subscription(*rest) for name, *rest in rows})
    if active and server["has_schema"] and (row := await session.fetchrow(_ROW)):
        settings, awaits_home = await read_settings(session)
        writer = replace(writer, **dict(row), settings=settings, awaits_home=awaits_home)
    if writer.name is not None and server["has_extension"]:
        tables = await session.fetch(_TABLES)
        writer = replace(
            writer,
            problems=tuple((table["id"], table["problem"]) for table in tables if table["problem"]),
            unreplicated=tuple(table["id"] for table in tables if not (table["replicated"] or table["problem"])),
            lacks_triggers=any(table["replicated"] and not table["prepared"] for table in tables),
        )
    samples = [await _sample(session) for _ in range(3)]
    error, offset, _ = min(samples)
    return replace(writer, conflicts=min(sample[2] for sample in samples), clock_offset=offset, clock_error=error)


async def read_settings(session: Connection) -> tuple[TableSettings, bool]:
    """Return the stored settings, and `Writer.awaits_home`."""
    is_upgraded = await session.fetchval("SELECT to_regclass('matriarch.homes')")
    query = _SETTINGS if is_upgraded else "SELECT tables, NULL, false FROM matriarch.writer"
    ((tables, default_home, awaits_home),) = await session.fetch(query)
    return TableSettings(tuple(json.loads(tables)), default_home), awaits_home


async def _sample(session: Connection) -> tuple[float, float, int]:
    """Return the error and the offset of the server's clock, and the conflicts."""
    before = time.monotonic()
    ((conflicts, clock),) = await session.fetch(_SAMPLE)
    error = (time.monotonic() - before) / 2
    return error, clock - before - error, max(conflicts, 0)
