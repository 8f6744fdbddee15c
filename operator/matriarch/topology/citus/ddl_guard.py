"""Let the coordinator refuse DDL that Citus accepts, but carries out wrongly.

An event trigger compares the catalog before and after a statement. It cannot compare the copies of a table, because
it fires before Citus passes the statement on. Migrations are exempt: they make copies equal, and judge their result.
"""

from __future__ import annotations

from matriarch.jobs.topology_spec import Topology
from matriarch.postgres.sql import literal, quote
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Problem

# Such a session also chooses itself when a table becomes a managed one.
EXEMPT_SESSION = "SET matriarch.citus_migration = on; SET citus.enable_local_reference_table_foreign_keys = off"

# A shard cannot see the coordinator's rows that refer to its own. Citus itself refuses the other direction.
_UNENFORCED_KEYS = """
    FROM pg_constraint k JOIN pg_class c ON c.oid = coalesce(pg_partition_root(conrelid), conrelid)
    JOIN pg_namespace n ON n.oid = relnamespace
    WHERE contype = 'f' AND conparentid = 0 AND confrelid IN (SELECT logicalrelid FROM pg_dist_partition)
      AND c.oid NOT IN (SELECT logicalrelid FROM pg_dist_partition)
"""
_KEY_NAME = "format('%I of %s', conname, conrelid::regclass)"
_SOURCE = r"""
DECLARE
    keys jsonb; earlier jsonb; added record;
BEGIN
    IF current_setting('matriarch.citus_migration', true) = 'on' THEN RETURN; END IF;
    SELECT jsonb_object_agg(k.oid, {key_name}) INTO keys {unenforced_keys}
       AND (NOT pg_has_role(to_regrole({owner}), relowner, 'USAGE')
            OR relkind = 'p' AND {copies_unlisted}
               AND NOT ARRAY[jsonb_build_array(nspname, relname)] <@ ARRAY[{listed}]::jsonb[]
            OR relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE c.oid IN (inhrelid, inhparent)));
    IF tg_event = 'ddl_command_start' THEN
        PERFORM set_config('matriarch.citus_catalog', jsonb_build_object('keys', keys,
            'columns', jsonb_object_agg(oid, relnatts), 'files', jsonb_object_agg(oid, relfilenode))::text, true)
        FROM pg_dist_partition JOIN pg_class ON oid = logicalrelid WHERE repmodel = 't';
        RETURN;
    END IF;
    earlier := nullif(current_setting('matriarch.citus_catalog', true), '');
    FOR added IN SELECT value FROM jsonb_each_text(keys) WHERE NOT earlier -> 'keys' ? key LOOP
        RAISE feature_not_supported USING
            MESSAGE = format('Citus cannot enforce the foreign key %s, which stays on the coordinator', added.value),
            HINT = 'Shard that table, or leave the foreign key out.';
    END LOOP;
    FOR added IN
        SELECT attrelid::regclass AS relation, attname
        FROM pg_class c JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid
        LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum), coalesce(adbin::text, typdefaultbin::text) tree
        WHERE c.oid IN (SELECT objid FROM pg_event_trigger_ddl_commands())
          AND attnum > (earlier -> 'columns' ->> c.oid::text)::int
          AND (atthasmissing OR relfilenode::text <> earlier -> 'files' ->> c.oid::text)
          AND (SELECT count(*) FROM pg_dist_shard JOIN pg_dist_placement USING (shardid) WHERE logicalrelid = c.oid) > 1
          AND (tree ~ 'SQLVALUEFUNCTION' OR typcategory = 'D' AND current_query() ~* 'DEFAULT[^,;]*''now''' OR EXISTS (
               SELECT FROM regexp_matches(tree, 'funcid (\d+)', 'g') m JOIN pg_proc p ON p.oid = m[1]::oid
               WHERE provolatile <> 'i' AND NOT (  -- These are only stable, but turn constants into constants.
                   pronamespace = 'pg_catalog'::regnamespace
                   AND (proname ~ '^(jsonb?_build_|to_(json|date|timestamp|tsvector)|concat)'
                        OR p.oid IN (SELECT castfunc FROM pg_cast)))))
    LOOP
        BEGIN  -- This tests for rows. During ALTER TABLE, Citus answers every SELECT with none.
            EXECUTE format('ALTER TABLE %s ADD CONSTRAINT matriarch_is_empty CHECK (false)', added.relation);
            EXECUTE format('ALTER TABLE %s DROP CONSTRAINT matriarch_is_empty', added.relation);
        EXCEPTION WHEN check_violation THEN
            RAISE feature_not_supported USING
                MESSAGE = format('each shard would compute its own %I in the reference table %s',
                                 added.attname, added.relation),
                HINT = 'Add the column in a Migration. Or add it without a default, then set the default and fill it.';
        END;
    END LOOP;
END
"""


async def install(coordinator: Connection, topology: Topology) -> None:
    source = _SOURCE.format(
        key_name=_KEY_NAME,
        unenforced_keys=_UNENFORCED_KEYS,
        owner=literal(quote(topology.owner)),
        copies_unlisted=topology.unlisted_tables == "reference",
        listed=", ".join(f"jsonb_build_array({literal(t.schema)}, {literal(t.name)})" for t in topology.tables),
    )
    await install_triggers(coordinator, "matriarch_citus", source)


async def install_triggers(
    coordinator: Connection, prefix: str, source: str, tags: tuple[str, ...] = ("CREATE TABLE", "ALTER TABLE")
) -> None:
    """Create or update a guard. Its objects belong to the extension, so that logical backups leave them out."""
    function = f"pg_catalog.{prefix}_guard()"
    installed = await coordinator.fetchval("SELECT prosrc FROM pg_proc WHERE oid = to_regprocedure($1)", function)
    if installed == source:
        return
    statements = [
        "SET LOCAL citus.enable_ddl_propagation = off",
        f"""CREATE OR REPLACE FUNCTION {function} RETURNS event_trigger LANGUAGE plpgsql
            SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS {literal(source)}""",
    ]
    if installed is None:
        statements.append(f"ALTER EXTENSION citus ADD FUNCTION {function}")
        for event in ("start", "end"):
            trigger = f"EVENT TRIGGER {prefix}_{event}"
            statements += [
                f"""CREATE {trigger} ON ddl_command_{event} WHEN TAG IN ({", ".join(map(literal, tags))})
                    EXECUTE FUNCTION {function}""",
                f"ALTER {trigger} ENABLE ALWAYS",
                f"ALTER EXTENSION citus ADD {trigger}",
            ]
    async with coordinator.transaction():
        for statement in statements:
            await coordinator.execute(statement)


async def read_unenforced_keys(coordinator: Connection) -> tuple[Problem, ...]:
    """Warn about the foreign keys of tables that are not distributed yet."""
    keys = [row[0] for row in await coordinator.fetch(f"SELECT {_KEY_NAME} {_UNENFORCED_KEYS} ORDER BY 1 LIMIT 6")]
    names = ", ".join(keys[:5]) + (" and others" if keys[5:] else "")
    message = f"Deletes neither check nor cascade these foreign keys until their tables are distributed: {names}."
    return (Problem("TableNotDistributed", message),) if keys else ()
