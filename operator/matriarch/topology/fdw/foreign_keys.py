"""Set aside the foreign keys from the coordinator's own tables to sharded tables.

Such a key refers to the empty template, and would refuse every row. A check that is always true keeps its name for a
later DROP CONSTRAINT. Its definition is recorded, so that the key returns if its table is sharded too.
"""

from __future__ import annotations

from collections.abc import Collection

from matriarch.jobs.topology_spec import Topology
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection
from matriarch.topology.fdw.installation import TEMPLATES
from matriarch.topology.fdw.migration_rules import SpecChangeNeededError, unenforced_message

# The last column is the part of the definition after the referenced columns, such as `ON DELETE CASCADE`.
_KEYS_TO_TEMPLATES = """
SELECT conrelid, conrelid::regclass::text, conname, referenced.relname, convalidated, conkey, confrelid, confkey,
    coalesce(substring(pg_get_constraintdef(k.oid)
        FROM '[)] ((?:MATCH FULL|ON UPDATE|ON DELETE|DEFERRABLE|NOT ENFORCED).*)$'), '')
FROM pg_constraint k JOIN pg_class own ON own.oid = conrelid JOIN pg_class referenced ON referenced.oid = confrelid
WHERE referenced.relnamespace = 'matriarch_templates'::regnamespace AND own.relnamespace <> referenced.relnamespace
    AND conparentid = 0
"""
_RECORD = """
INSERT INTO matriarch_fdw.foreign_keys SELECT oid, $3, $4, $5, $6, $7 FROM pg_constraint
WHERE (conrelid, conname) = ($1, $2)
"""
# Rebuilds the recorded keys of the tables $1 with the columns' current names. A key that lost a column is left out.
_RECORDED = """
SELECT conrelid::regclass::text, relname, conname, validated, format('FOREIGN KEY (%s) REFERENCES %s (%s) %s',
    string_agg(quote_ident(own.attname), ', ' ORDER BY position), referenced::regclass,
    string_agg(quote_ident(other.attname), ', ' ORDER BY position), options)
FROM matriarch_fdw.foreign_keys JOIN pg_constraint k ON k.oid = placeholder JOIN pg_class c ON c.oid = conrelid
CROSS JOIN unnest(columns, referenced_columns) WITH ORDINALITY AS pair(own_number, other_number, position)
JOIN pg_attribute own ON (own.attrelid, own.attnum) = (conrelid, own_number)
JOIN pg_attribute other ON (other.attrelid, other.attnum) = (referenced, other_number)
WHERE conrelid = ANY($1) GROUP BY conrelid::regclass::text, relname, conname, validated, referenced, options
HAVING NOT bool_or(own.attisdropped OR other.attisdropped)
"""


async def set_aside(
    session: Connection, topology: Topology, unsharded: Collection[int] = (), *, validate_later: bool = False
) -> None:
    """Raises SpecChangeNeededError, unless the spec accepts each key or its table is about to be sharded."""
    for oid, table, name, referenced, validated, *columns, options in await session.fetch(_KEYS_TO_TEMPLATES):
        if oid not in unsharded and not any(each.unenforced and each.name == referenced for each in topology.tables):
            raise SpecChangeNeededError(unenforced_message(name, referenced))
        await session.execute(_replace(table, name, "CHECK (true)"))
        options_only = options.removesuffix(" NOT VALID")
        await session.execute(_RECORD, oid, name, *columns, options_only, validated or validate_later)


async def restore(session: Connection, tables: Collection[int]) -> list[str]:
    """Return the tables' keys as NOT VALID. The resulting statements validate them, once the tables are templates."""
    validations = []
    for table, template, name, validated, definition in await session.fetch(_RECORDED, list(tables)):
        await session.execute(_replace(table, name, f"{definition} NOT VALID"))
        if validated:
            validations.append(f"ALTER TABLE {quote(TEMPLATES, template)} VALIDATE CONSTRAINT {quote(name)}")
    await session.execute(
        "DELETE FROM matriarch_fdw.foreign_keys WHERE placeholder NOT IN (SELECT oid FROM pg_constraint)"
    )
    return validations


async def rows_depend_on_shards(session: Connection, tables: Collection[int]) -> bool:
    """Return whether one of the tables may have rows, and has a key that was set aside."""
    query = """SELECT FROM matriarch_fdw.foreign_keys JOIN pg_constraint ON oid = placeholder
               WHERE conrelid = ANY($1) AND pg_relation_size(conrelid) > 0"""
    return bool(await session.fetch(query, list(tables)))


def _replace(table: str, name: str, definition: str) -> str:
    return f"ALTER TABLE {table} DROP CONSTRAINT {quote(name)}, ADD CONSTRAINT {quote(name)} {definition}"
