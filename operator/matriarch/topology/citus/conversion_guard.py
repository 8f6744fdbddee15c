"""Make Citus's automatic conversion of local tables safe, for DDL outside a Migration.

A new foreign key between a local table and a managed or reference table makes Citus manage the local one at once. That
has the losses which `rebuild.py` describes. The conversion's own statements fire event triggers, so a trigger notes the
tables that they have locked. Afterwards it continues their identity columns, and refuses to damage a view or function.
"""

from __future__ import annotations

from matriarch.sql.sessions import Connection
from matriarch.topology.citus.ddl_guard import install_triggers

_SOURCE = """
DECLARE
    notes jsonb := coalesce(nullif(current_setting('matriarch.citus_conversion', true), ''), '{}');
    locked oid[];
    note record;
    state record;
BEGIN
    IF current_setting('matriarch.citus_migration', true) = 'on' THEN RETURN; END IF;
    IF tg_event = 'ddl_command_start' THEN
        IF tg_tag <> 'ALTER TABLE' THEN RETURN; END IF;
        locked := ARRAY(
            SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock'
            EXCEPT SELECT logicalrelid FROM pg_dist_partition);
        locked := ARRAY(SELECT oid FROM pg_class WHERE oid = ANY (locked) AND relkind IN ('r', 'p')
                        AND NOT relispartition AND pg_has_role(relowner, 'USAGE'));
        FOR note IN
            SELECT attrelid AS relation, attrelid::regclass::text AS name, attname
            FROM pg_attribute WHERE attrelid = ANY (locked) AND attidentity <> '' AND NOT attisdropped
             AND current_setting('citus.enable_ddl_propagation') = 'off'  -- as when Citus drops an identity
        LOOP
            EXECUTE 'SELECT * FROM ' || pg_get_serial_sequence(note.name, note.attname) INTO state;
            notes[concat(note.relation, ' ', note.attname)] := to_jsonb(note) || to_jsonb(state);
        END LOOP;
        FOR note IN
            SELECT c.oid AS relation, pg_describe_object(classid, objid, 0) AS dependent
            FROM pg_class c JOIN pg_depend ON refobjid IN (c.oid, reltype)
            WHERE c.oid = ANY (locked) AND refclassid IN ('pg_class'::regclass, 'pg_type'::regclass)
              AND classid IN ('pg_rewrite'::regclass, 'pg_proc'::regclass)
        LOOP
            notes[note.relation::text] := to_jsonb(note);
        END LOOP;
    ELSE
        FOR note IN
            SELECT key, facts.* FROM jsonb_each(notes), jsonb_to_record(value)
                AS facts (relation oid, name text, attname text, dependent text, last_value bigint, is_called boolean)
            WHERE relation_is_a_known_shard(relation)
        LOOP
            IF note.dependent IS NOT NULL THEN
                RAISE feature_not_supported USING
                    MESSAGE = format('Citus must recreate a table for this foreign key, which can damage %s',
                                     replace(note.dependent, 'rule _RETURN on ', '')),
                    HINT = 'Add the key in a Migration. Or drop that object first, and create it again afterwards.';
            END IF;
            PERFORM setval(pg_get_serial_sequence(note.name, note.attname), note.last_value, note.is_called);
            notes := notes - note.key;
        END LOOP;
        -- Otherwise Citus would replace the table again when it loses its last foreign key.
        PERFORM citus_add_local_table_to_metadata(c.oid) FROM pg_dist_partition JOIN pg_class c ON c.oid = logicalrelid
        WHERE autoconverted AND NOT relispartition AND pg_has_role(relowner, 'USAGE');
    END IF;
    PERFORM set_config('matriarch.citus_conversion', notes::text, true);
END
"""


async def install(coordinator: Connection) -> None:
    await install_triggers(coordinator, "matriarch_citus_conversion", _SOURCE)
