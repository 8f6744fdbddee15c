"""Refuse a statement that has changed only the coordinator's copy of a reference table.

Citus sends a statement to the nodes that have all its tables. If a subquery reads a managed table, that is the
coordinator alone, and Citus reports no error. It writes the shards' copies first, so a trigger on the coordinator's
copy can check that a shard has also lost one of the replaced rows.
"""

from __future__ import annotations

from matriarch.postgres.sql import literal
from matriarch.sql.sessions import Connection

_FUNCTION = "pg_catalog.matriarch_citus_copy_guard()"
# With round-robin, Citus reads a reference table from a shard.
_CREATE_FUNCTION = """
    CREATE OR REPLACE FUNCTION {function} RETURNS trigger LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp SET extra_float_digits = 3 SET DateStyle = ISO SET IntervalStyle = postgres
    SET citus.task_assignment_policy = 'round-robin' SET citus.allow_nested_distributed_execution = on AS {source}
"""
_SOURCE = """
DECLARE
    relation regclass := (SELECT logicalrelid FROM pg_dist_shard WHERE shardid = tg_argv[0]::bigint);
    replaced text;
    search text;
    is_present boolean;
BEGIN
    -- Citus's connection to the coordinator cannot see what the client's transaction wrote on a shard.
    IF starts_with(current_setting('application_name'), 'citus_') OR NOT has_table_privilege(relation, 'SELECT') THEN
        RETURN NULL;
    END IF;
    IF tg_op = 'DELETE' THEN
        replaced := (SELECT ROW(o.*)::text FROM old_rows o LIMIT 1);
    ELSE
        replaced := (SELECT ROW(o.*)::text FROM old_rows o EXCEPT SELECT ROW(n.*)::text FROM new_rows n LIMIT 1);
    END IF;
    IF replaced IS NULL THEN RETURN NULL; END IF;
    replaced := format('(%L::%s)', replaced, relation);
    SELECT concat(format('record_image_eq(ROW(t.*), %s)', replaced),
                  string_agg(format(' AND t.%1$I = %2$s.%1$I', attname, replaced), '')) INTO search
    FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey[0:indnkeyatts - 1])
    JOIN pg_type y ON y.oid = atttypid
    WHERE indrelid = relation AND indisprimary AND typnamespace = 'pg_catalog'::regnamespace;
    EXECUTE format('SELECT true FROM %s t WHERE %s LIMIT 1', relation, search) INTO is_present;
    IF is_present IS NULL THEN RETURN NULL; END IF;
    EXECUTE format('SELECT true FROM %s t WHERE %s LIMIT 1', tg_relid::regclass, search) INTO is_present;
    IF is_present THEN RETURN NULL; END IF;
    RAISE feature_not_supported USING
        MESSAGE = format('Citus would change only one copy of the reference table %s', relation),
        HINT = 'Read the table on the coordinator first: WITH source AS (SELECT *, random() FROM ...) UPDATE ...';
END
"""
_MISSING_TRIGGERS = """
    SELECT format('CREATE TRIGGER %I AFTER %s ON %s REFERENCING OLD TABLE old_rows %s '
                  'EXECUTE FUNCTION pg_catalog.matriarch_citus_copy_guard(%s)', name, event, copy, new_rows, shardid)
    FROM pg_dist_partition JOIN pg_dist_shard USING (logicalrelid) JOIN pg_dist_placement USING (shardid)
    JOIN pg_class c ON c.oid = logicalrelid, shard_name(logicalrelid, shardid, false) copy,
    (VALUES ('matriarch_update', 'UPDATE', 'NEW TABLE new_rows'), ('matriarch_delete', 'DELETE', ''))
        AS triggers (name, event, new_rows)
    WHERE repmodel = 't' AND groupid = 0 AND pg_has_role(relowner, 'USAGE') AND to_regprocedure($1) IS NOT NULL
      AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass(copy) AND tgname = name)
"""


async def install(coordinator: Connection) -> None:
    """Create or update the function. It belongs to the extension, so that logical backups leave it out."""
    installed = await coordinator.fetchval("SELECT prosrc FROM pg_proc WHERE oid = to_regprocedure($1)", _FUNCTION)
    if installed != _SOURCE:
        async with coordinator.transaction():
            await coordinator.execute("SET LOCAL citus.enable_ddl_propagation = off")
            await coordinator.execute(_CREATE_FUNCTION.format(function=_FUNCTION, source=literal(_SOURCE)))
            if installed is None:
                await coordinator.execute(f"ALTER EXTENSION citus ADD FUNCTION {_FUNCTION}")
    await guard_new_copies(coordinator)


async def guard_new_copies(session: Connection) -> None:
    for (statement,) in await session.fetch(_MISSING_TRIGGERS, _FUNCTION):
        await session.execute(statement)
