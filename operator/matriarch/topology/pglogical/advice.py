"""Find what probably needs the user's attention, although the writers work."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.jobs.topology_spec import Topology
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Problem
from matriarch.topology.missing_tables import read_missing_tables

_MAX_LISTED = 10  # items that are reported individually
_CASCADES = """
SELECT format('%s to %s', child.id, parent.id) FROM pg_constraint
  JOIN matriarch.homes child ON child.id = conrelid JOIN matriarch.homes parent ON parent.id = confrelid
 WHERE child.home <> parent.home AND confdeltype NOT IN ('a', 'r')
"""
_BLOCKS = """
SELECT id::text FROM matriarch.relations JOIN pg_sequence ON seqrelid = id
 WHERE seqincrement > 4
   AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = id AND deptype = 'i')
"""
_REPLICA_TRIGGERS = """
SELECT format('%I on %s', tgname, tgrelid::regclass) FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
 WHERE tgenabled IN ('A', 'R') AND tgtype & 1 = 1 AND NOT tgisinternal
   AND pronamespace::regnamespace::text NOT IN ('matriarch', 'pglogical')
"""
_EMPTY_VIEWS = "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'm' AND NOT relispopulated"
_LARGE_OBJECTS = "SELECT name FROM matriarch.writer WHERE EXISTS (SELECT FROM pg_largeobject_metadata)"
_MESSAGES = {
    "LargeObjects": "Large objects on {} are not replicated, and are lost when their writer leaves or joins again. "
    "Store them in a bytea column.",
    "HomesDiffer": "Deletes cannot cascade over the foreign keys from {}. Give both tables the same home writer.",
    "SequenceBlocks": "These sequences skip values: {}. If clients hand out the skipped values, as Hibernate's "
    "allocationSize does, writers choose the same IDs. Use INCREMENT 1, or write through one writer.",
    "ViewNotPopulated": "Some writers have not populated {}. Run REFRESH MATERIALIZED VIEW on each writer.",
}


async def read_warnings(sessions: Sequence[Connection], topology: Topology) -> tuple[Problem, ...]:
    if not sessions or not await sessions[0].fetchval("SELECT to_regclass('matriarch.homes')"):
        return ()
    empty = [await _names(session, _EMPTY_VIEWS) for session in sessions]
    by_kind = {
        "LargeObjects": {name for session in sessions for name in await _names(session, _LARGE_OBJECTS)},
        "HomesDiffer": await _names(sessions[0], _CASCADES),
        "SequenceBlocks": await _names(sessions[0], _BLOCKS),
        "ViewNotPopulated": empty[0].union(*empty) - empty[0].intersection(*empty),
    }
    return (
        *await read_replica_triggers(sessions[0]),
        *await read_missing_tables(sessions[0], topology.tables),
        *(
            Problem(reason, _MESSAGES[reason].format(", ".join(sorted(names)[:_MAX_LISTED])))
            for reason, names in by_kind.items()
            if names
        ),
    )


async def read_replica_triggers(session: Connection) -> list[Problem]:
    """Report the application's row triggers that fire for incoming changes. This works on any database."""
    names = sorted(await _names(session, _REPLICA_TRIGGERS))
    message = (
        "Triggers with ENABLE ALWAYS or ENABLE REPLICA fire for other writers' changes, and the writers differ if they "
        f"change rows. Use a plain ENABLE TRIGGER for {', '.join(names)}."
    )
    return [Problem("ReplicaTriggers", message)] if names else []


async def _names(session: Connection, query: str) -> set[str]:
    return {name for (name,) in await session.fetch(query, timeout=3)}
