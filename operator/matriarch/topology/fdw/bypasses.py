"""Find what reaches sharded rows without passing the triggers, rules and policies of their router.

A foreign key's action runs on the shard, which has no triggers. A bucket is a foreign table, which cannot have
policies. The functions take the tables by the OID that has the constraints: a template, or a table not yet sharded.
"""

from __future__ import annotations

from collections.abc import Mapping

from matriarch.jobs.topology_spec import Table, Topology
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Obstacle, Problem
from matriarch.topology.fdw.templates import read_sharded

# Precedes each of the queries below. `router` is the relation that now has the table's name.
_TABLES = """
WITH sharded AS (
    SELECT t.*, c.oid AS router, c.relrowsecurity, c.relowner, attnum AS key_number
    FROM unnest($1::oid[], $2::text[], $3::text[], $4::text[]) AS t(id, schema, name, key)
    JOIN pg_namespace n ON nspname = t.schema JOIN pg_class c ON relnamespace = n.oid AND relname = t.name
    JOIN pg_attribute ON attrelid = t.id AND attname = t.key
)
"""
# The triggers and rules (`hooks`) of a child table for an event that a foreign key's action causes. The actions are
# CASCADE (c), SET NULL (n) and SET DEFAULT (d). A rule's event is converted to a trigger's bit.
# In tgtype, 8 is DELETE and 16 is UPDATE. ON UPDATE is ignored for the shard key alone, which must not change.
_SKIPPED_TRIGGERS = """
SELECT child.schema, child.name, label, conname FROM pg_constraint
JOIN sharded child ON child.id = conrelid JOIN sharded parent ON parent.id = confrelid
JOIN (SELECT tgrelid, 'trigger ' || tgname, tgtype FROM pg_trigger
      WHERE NOT tgisinternal AND tgenabled IN ('O', 'A') AND tgname !~ '^~?matriarch_'
      UNION ALL SELECT ev_class, 'rule ' || rulename, CASE ev_type WHEN '4' THEN 8 WHEN '2' THEN 16 END FROM pg_rewrite
      WHERE ev_enabled IN ('O', 'A')) hooks(router, label, events) ON hooks.router = child.router
WHERE confkey[array_position(conkey, child.key_number)] = parent.key_number
    AND (events & 8 > 0 AND confdeltype = 'c' OR events & 16 > 0
        AND (confdeltype IN ('n', 'd') OR confupdtype IN ('c', 'n', 'd') AND cardinality(conkey) > 1))
ORDER BY child.schema, child.name, label, conname
"""
# The logins to which policies apply, but which can access every bucket through a predefined role.
_UNFILTERED_ROLES = """
SELECT rolname, string_agg(name, ', ' ORDER BY name) FROM pg_roles r, sharded
WHERE relrowsecurity AND rolcanlogin AND NOT rolbypassrls AND NOT pg_has_role(r.oid, relowner, 'MEMBER')
    AND (pg_has_role(r.oid, 'pg_read_all_data', 'MEMBER') OR pg_has_role(r.oid, 'pg_write_all_data', 'MEMBER'))
GROUP BY rolname ORDER BY rolname
"""


async def skipped_triggers(session: Connection, tables: Mapping[int, Table]) -> list[Obstacle]:
    return [
        Obstacle(
            f"The {label} of sharded table {name} does not run for rows that foreign key {key} deletes or changes. "
            "Remove the key's action, or accept that with `unenforced: true` for the table",
            (schema, name),
        )
        for schema, name, label, key in await _fetch(session, _SKIPPED_TRIGGERS, tables)
    ]


def not_accepted(obstacles: list[Obstacle], topology: Topology) -> list[Obstacle]:
    accepted = {(table.schema, table.name) for table in topology.tables if table.unenforced}
    return [obstacle for obstacle in obstacles if obstacle.unenforced not in accepted]


async def unfiltered_roles(session: Connection, tables: Mapping[int, Table]) -> list[Obstacle]:
    return [
        Obstacle(
            f"Role {role} can bypass the row security of {names} by naming a bucket. Replace its membership in "
            "pg_read_all_data or pg_write_all_data with grants, or give it BYPASSRLS"
        )
        for role, names in await _fetch(session, _UNFILTERED_ROLES, tables)
    ]


async def read_warnings(session: Connection) -> list[Problem]:
    """A skipped trigger is reported even with `unenforced`, which may have been set for another reason."""
    tables = await read_sharded(session)
    warnings = [Problem("PoliciesBypassed", f"{each.message}.") for each in await unfiltered_roles(session, tables)]
    if labels := {f"{label} on {name}" for _, name, label, _ in await _fetch(session, _SKIPPED_TRIGGERS, tables)}:
        message = f"Foreign keys' actions skip {', '.join(sorted(labels))}. Change these rows before their parents."
        warnings.append(Problem("TriggersBypassed", message))
    return warnings


async def _fetch(session: Connection, query: str, tables: Mapping[int, Table]) -> list[tuple[str, ...]]:
    arrays = zip(*((oid, table.schema, table.name, table.key) for oid, table in tables.items()), strict=True)
    return [tuple(row) for row in await session.fetch(_TABLES + query, *arrays)] if tables else []
