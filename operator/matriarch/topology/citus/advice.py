"""Report where a Citus cluster differs from one PostgreSQL without an error, for the condition Advice."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence

import asyncpg

from matriarch.sql.sessions import Connection
from matriarch.topology.citus.hints import GUIDE
from matriarch.topology.citus.settings import describe_readers, read_setting_readers
from matriarch.topology.citus.unenforced import MARKER
from matriarch.topology.engine import Problem

_NAMES_LENGTH = 2200  # for all keys; a condition's message has at most 4096 characters
_FORWARDING = "Unless unlistedTables is coordinator, also set the parameter citus.propagate_set_commands to local."

# The shard key's column number is part of a stored expression. Unlike column_to_column_name(), this takes no lock.
_ON_SHARDS = """
    SELECT logicalrelid::oid, substring(partkey FROM ':varattno ([0-9]+)')::int
    FROM pg_dist_partition WHERE repmodel = 't' OR partmethod = 'h'
"""
# A stored expression lists the bytes of its constants. Searching them takes no lock, unlike pg_get_constraintdef().
_FOREIGN_KEYS = """
    SELECT relname, conname FROM pg_constraint JOIN pg_class c ON c.oid = conrelid
    WHERE contype = 'c' AND coninhcount = 0 AND strpos(conbin::text, $1) > 0 ORDER BY 1, 2
"""
# The driver knows oid[], but would look up int[] in each new session, which is slow with many tables.
_UNIQUE_KEYS = """
    SELECT c.relname, i.relname
    FROM unnest($1::oid[], $2::oid[]::int[]) AS sharded (relation, shard_key)
    JOIN pg_index ON indrelid = relation JOIN pg_class c ON c.oid = indrelid JOIN pg_class i ON i.oid = indexrelid
    WHERE (indisunique OR indisexclusion) AND NOT i.relispartition
      AND shard_key <> ALL ((indkey::int2[])[0:indnkeyatts - 1])
    ORDER BY indisprimary, 1, 2
"""


async def read_advice(coordinator: Connection) -> tuple[Problem, ...]:
    shard_keys = {row[0]: row[1] for row in await coordinator.fetch(_ON_SHARDS)}
    return await read_differences(coordinator, shard_keys)


async def read_differences(session: Connection, shard_keys: Mapping[int, int | None]) -> tuple[Problem, ...]:
    """`shard_keys` has each sharded table's OID with the number of its key column, or None for a reference table."""
    marker_bytes = " ".join(map(str, MARKER.encode()))
    foreign_keys = await session.fetch(_FOREIGN_KEYS, marker_bytes)
    unique_keys = await session.fetch(_UNIQUE_KEYS, list(shard_keys), list(shard_keys.values()))
    problems = key_problems([_key_name(*row) for row in foreign_keys], [_key_name(*row) for row in unique_keys])
    with contextlib.suppress(asyncpg.LockNotAvailableError):  # A migration must not hold up the controller.
        async with session.transaction():
            await session.execute("SELECT set_config('lock_timeout', '200ms', true)")
            if readers := await read_setting_readers(session, shard_keys):
                problems.insert(0, Problem("SettingsNotForwarded", f"{describe_readers(readers)} {_FORWARDING}"))
    return tuple(problems)


def key_problems(foreign_keys: Sequence[str], unique_keys: Sequence[str]) -> list[Problem]:
    """Name as many keys as the condition has space for, the foreign keys first. Pure."""
    problems = []
    foreign_names = _fit(foreign_keys, _NAMES_LENGTH)
    if foreign_keys:
        message = (
            f"These foreign keys are not checked, and do not cascade: {foreign_names}. To keep one, add the shard key "
            f"to it. See {GUIDE}#keys."
        )
        problems.append(Problem("ForeignKeysNotEnforced", message))
    if unique_keys:
        unique_names = _fit(unique_keys, _NAMES_LENGTH - len(foreign_names))
        message = (
            f"These unique keys hold only within each bucket: {unique_names}. That is enough for random values, and "
            "for those from a sequence."
        )
        problems.append(Problem("UniqueKeysNotEnforced", message))
    return problems


def _key_name(table: str, name: str) -> str:
    return name if name.startswith(table) else f"{name} of {table}"


def _fit(names: Sequence[str], length: int) -> str:
    for count, name in enumerate(names):
        length -= len(name) + len(", ")
        if length < 0:
            return ", ".join([*names[:count], f"{len(names) - count} more that the query in {GUIDE}#keys lists"])
    return ", ".join(names)
