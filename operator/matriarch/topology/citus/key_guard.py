"""Let DDL add columns and constraints to a table with unenforced keys, but no key that the spec does not accept.

After such a statement, Citus checks all unique keys of the table again. An event trigger fires just before, and allows
them for these tables only. The setting lasts until the transaction ends, so the trigger then judges new indexes itself.
Citus's setting allows all keys or none, so the trigger compares them with `unenforcedKeys`, also during a Migration.
"""

from __future__ import annotations

import json

from matriarch.jobs.topology_spec import Topology
from matriarch.postgres.sql import literal
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.ddl_guard import install_triggers

_SOURCE = """
DECLARE
    was_allowed boolean := current_setting('matriarch.citus_unenforced', true) IS NOT DISTINCT FROM 'true';
    changed record;
BEGIN
    IF tg_event = 'ddl_command_start' THEN RETURN; END IF;
    FOR changed IN
        SELECT c.oid::regclass AS relation, i.relname AS key_name
        FROM pg_event_trigger_ddl_commands() JOIN pg_index ON objid IN (indexrelid, indrelid)
        JOIN pg_dist_partition ON logicalrelid = indrelid JOIN pg_class i ON i.oid = indexrelid
        JOIN pg_class c ON c.oid = coalesce(pg_partition_root(indrelid), indrelid)
        JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE (indisunique OR indisexclusion) AND (indisvalid OR objid = indexrelid) AND NOT i.relispartition
          AND substring(partkey FROM ':varattno ([0-9]+)')::int2 <> ALL (indkey[0:indnkeyatts - 1])
          AND NOT {named_keys}::jsonb -> nspname::text -> c.relname::text ? i.relname::text
    LOOP
        RAISE feature_not_supported USING MESSAGE = format(
            'the unique key %s cannot be enforced across shards: include the shard key, or add its name to the '
            '`unenforcedKeys` of %s', changed.key_name, changed.relation);
    END LOOP;
    IF current_setting('matriarch.citus_migration', true) = 'on'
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
    names = (f"jsonb_build_array({literal(t.schema)}, {literal(t.name)})" for t in topology.tables if t.may_lose_keys)
    named_keys: dict[str, dict[str, tuple[str, ...]]] = {}
    # A spec without any names may rely on a client that changes Citus's setting itself.
    uses_names = any(table.unenforced_keys for table in topology.tables)
    for table in topology.tables:
        if uses_names and not table.unenforced:
            named_keys.setdefault(table.schema, {})[table.name] = table.unenforced_keys
    source = _SOURCE.format(unenforced=", ".join(names), named_keys=literal(json.dumps(named_keys)))
    await install_triggers(coordinator, "matriarch_citus_keys", source, tags=("ALTER TABLE", "CREATE INDEX"))
