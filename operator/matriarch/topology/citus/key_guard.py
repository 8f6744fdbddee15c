"""Let plain DDL add columns and constraints to a table that is `unenforced`.

After such a statement, Citus checks all unique keys of the table again. An event trigger fires just before, and allows
them for these tables only. The setting lasts until the transaction ends, so the trigger then judges new indexes itself.
"""

from __future__ import annotations

from matriarch.jobs.topology_spec import Topology
from matriarch.postgres.sql import literal
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.ddl_guard import install_triggers

_SOURCE = """
DECLARE
    was_allowed boolean := current_setting('matriarch.citus_unenforced', true) IS NOT DISTINCT FROM 'true';
    changed record;
BEGIN
    IF tg_event = 'ddl_command_start' OR current_setting('matriarch.citus_migration', true) = 'on'
       OR current_setting('citus.allow_unsafe_constraints')::boolean AND NOT was_allowed THEN
        RETURN;
    END IF;
    FOR changed IN
        SELECT logicalrelid, jsonb_build_array(nspname, relname) = ANY (ARRAY[{unenforced}]::jsonb[]) AS is_unenforced,
               indisunique AND substring(partkey FROM ':varattno ([0-9]+)')::int2 <> ALL (indkey[0:indnkeyatts - 1])
                   AS lacks_shard_key
        FROM pg_event_trigger_ddl_commands() LEFT JOIN pg_index ON indexrelid = objid
        JOIN pg_dist_partition ON logicalrelid = coalesce(indrelid, objid)
        JOIN pg_class c ON c.oid = coalesce(pg_partition_root(logicalrelid), logicalrelid)
        JOIN pg_namespace n ON n.oid = relnamespace
    LOOP
        IF was_allowed AND changed.lacks_shard_key AND NOT changed.is_unenforced THEN
            RAISE feature_not_supported USING
                MESSAGE = format('a unique index of %s must include its shard key', changed.logicalrelid);
        END IF;
        PERFORM set_config('citus.allow_unsafe_constraints', changed.is_unenforced::text, true),
                set_config('matriarch.citus_unenforced', changed.is_unenforced::text, true);
    END LOOP;
END
"""


async def install(coordinator: Connection, topology: Topology) -> None:
    names = (f"jsonb_build_array({literal(t.schema)}, {literal(t.name)})" for t in topology.tables if t.unenforced)
    source = _SOURCE.format(unenforced=", ".join(names))
    await install_triggers(coordinator, "matriarch_citus_keys", source, tags=("ALTER TABLE", "CREATE INDEX"))
