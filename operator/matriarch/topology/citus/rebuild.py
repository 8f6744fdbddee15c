"""Keep what Citus loses when it replaces a table, to manage it or to change its distribution.

Citus restarts or refuses identity columns, drops comments, and recreates dependent views from their queries alone.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Iterable

from matriarch.postgres.sql import quote
from matriarch.sql.grants import ON_RELATIONS, read_grants, revoke_grants
from matriarch.sql.sequences import read_positions, read_sequences, set_positions_sql
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.schema import Rebuild

_IDENTITIES = """
    SELECT seqrelid, format('ALTER TABLE %s ALTER %I DROP IDENTITY', attrelid::regclass, attname) AS drop,
           format('ALTER TABLE %s ALTER %I ADD GENERATED %s AS IDENTITY '
                  '(SEQUENCE NAME %s START %s INCREMENT %s MINVALUE %s MAXVALUE %s CACHE %s %s)',
                  attrelid::regclass, attname, CASE attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END,
                  seqrelid::regclass, seqstart, seqincrement, seqmin, seqmax, seqcache,
                  CASE WHEN seqcycle THEN 'CYCLE' END) AS add
    FROM pg_attribute JOIN pg_sequence ON seqrelid = pg_get_serial_sequence($1, attname)::regclass
    WHERE attrelid = $1::text::regclass AND attidentity <> '' AND NOT attisdropped
"""
# The table with its partitions, sequences and dependent views, and the indexes of all these.
_FAMILY = """
    WITH RECURSIVE family (oid) AS (
        SELECT $1::text::regclass::oid
        UNION
        SELECT dependent FROM family, LATERAL (
            SELECT coalesce(r.ev_class, k.conindid, objid) AS dependent FROM pg_depend
            LEFT JOIN pg_rewrite r ON classid = 'pg_rewrite'::regclass AND r.oid = objid
            LEFT JOIN pg_constraint k ON classid = 'pg_constraint'::regclass AND k.oid = objid AND contype <> 'f'
            WHERE refclassid = 'pg_class'::regclass AND refobjid = family.oid
              AND (classid = 'pg_class'::regclass OR r.oid IS NOT NULL OR k.conindid <> 0) OFFSET 0) d
    )
    SELECT array_agg(oid) FROM family
"""
# The statement that creates each property of those relations.
_PROPERTIES = """
    WITH relations AS (SELECT oid, relkind FROM pg_class WHERE oid = ANY ($1::oid[]))
    SELECT 1 AS position, pg_get_indexdef(indexrelid) AS statement
    FROM relations JOIN pg_index ON indrelid = oid WHERE relkind = 'm'
    UNION ALL
    SELECT 1, pg_get_triggerdef(t.oid) FROM relations r JOIN pg_trigger t ON tgrelid = r.oid WHERE relkind = 'v'
    UNION ALL
    SELECT 1, pg_get_ruledef(w.oid) FROM relations r JOIN pg_rewrite w ON ev_class = r.oid WHERE ev_type <> '1'
    UNION ALL
    SELECT 1, format('ALTER VIEW %s ALTER %I SET DEFAULT %s', r.oid::regclass, attname, pg_get_expr(adbin, r.oid))
    FROM relations r JOIN pg_attrdef ON adrelid = r.oid JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
    WHERE relkind = 'v'
    UNION ALL
    SELECT 2, format('COMMENT ON %s %s IS %L', CASE objsubid WHEN 0 THEN type ELSE 'COLUMN' END, identity, description)
    FROM relations JOIN pg_description ON objoid = oid AND classoid = 'pg_class'::regclass,
         pg_identify_object(classoid, objoid, objsubid)
    ORDER BY 1
"""
_IN_FAMILY = "c.oid = ANY ($1::oid[])"
# Citus recreates views in the order of their dependencies.
_MATERIALIZED = "SELECT oid::regclass::text AS name, oid, relispopulated FROM pg_class WHERE relkind = 'm' ORDER BY oid"


@contextlib.asynccontextmanager
async def refreshing_views(session: Connection) -> AsyncIterator[None]:
    """Refresh the materialized views that were recreated in this block. Citus fills them from a still empty table."""
    before = {view["name"]: view for view in await session.fetch(_MATERIALIZED)}
    yield
    for view in await session.fetch(_MATERIALIZED):
        old = before.get(view["name"], view)
        if old["oid"] != view["oid"]:
            data = "DATA" if old["relispopulated"] else "NO DATA"
            await session.execute(f"REFRESH MATERIALIZED VIEW {view['name']} WITH {data}")


async def rebuild(session: Connection, statement: Rebuild) -> None:
    """Run the statement in the caller's transaction."""
    table = quote(*statement.table)
    await _on_coordinator(session, [f"LOCK {table}"])  # No insert may use the sequences from here on.
    family = await session.fetchval(_FAMILY, table)
    properties = await session.fetch(_PROPERTIES, family)
    grants = await read_grants(session, ON_RELATIONS, f"grantee <> owner AND {_IN_FAMILY}", family)
    identities = await session.fetch(_IDENTITIES, table)
    sequences = await read_sequences(session, "c.oid = ANY ($1::oid[])", [row["seqrelid"] for row in identities])
    positions = await read_positions(session, sequences)

    await _on_coordinator(session, (row["drop"] for row in identities))
    await session.execute(statement.sql)
    await _on_coordinator(session, (row["add"] for row in identities))
    await session.execute(set_positions_sql(positions))

    family = await session.fetchval(_FAMILY, table)
    kept = await session.fetch(_PROPERTIES, family)
    await _on_coordinator(session, (row["statement"] for row in properties if row not in kept))
    # Default privileges can also have given the new relations more than the old ones had.
    if grants != await read_grants(session, ON_RELATIONS, f"grantee <> owner AND {_IN_FAMILY}", family):
        await revoke_grants(session, ON_RELATIONS, _IN_FAMILY, family)
        for grant in grants:
            await session.execute(grant.grant_sql())


async def _on_coordinator(session: Connection, statements: Iterable[str]) -> None:
    """Keep Citus from refusing the statements, or passing them on to the shards."""
    if script := ";".join(statements):
        await session.execute(
            f"SET citus.enable_ddl_propagation = off; {script}; SET citus.enable_ddl_propagation = on"
        )
