"""Refuse a statement that has changed only the coordinator's copy of a reference table.

Citus sends a statement to the nodes that have all its tables. If a subquery reads a managed table, that is the
coordinator alone, and Citus reports no error. It writes the shards' copies first, so a trigger on the coordinator's
copy can check that a shard has also lost one of the replaced rows.

Only the client's role can use the transaction's connection to that shard, so SECURITY DEFINER would not help. If that
role cannot read the change, the trigger refuses it once the transaction has used a table that only the coordinator has.
"""

from __future__ import annotations

from matriarch.postgres.sql import literal
from matriarch.sql.catalog import USER_COLUMN
from matriarch.sql.sessions import Connection

_FUNCTION = "pg_catalog.matriarch_citus_copy_guard()"
# With round-robin, Citus reads a reference table from a shard.
_CREATE_FUNCTION = """
    CREATE OR REPLACE FUNCTION {function} RETURNS trigger LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp SET extra_float_digits = 3 SET DateStyle = ISO SET IntervalStyle = postgres
    SET citus.task_assignment_policy = 'round-robin' SET citus.allow_nested_distributed_execution = on AS {source}
"""
_SOURCE = f"""
DECLARE
    relation regclass := (SELECT logicalrelid FROM pg_dist_shard WHERE shardid = tg_argv[0]::bigint);
    new_source text := CASE tg_op WHEN 'UPDATE' THEN 'new_rows' ELSE '(TABLE old_rows LIMIT 0)' END;
    difference CONSTANT text := 'SELECT %1$s::text FROM %2$s t EXCEPT SELECT %1$s::text FROM %3$s t LIMIT 1';
    lookup CONSTANT text := 'SELECT true FROM %s t WHERE %s LIMIT 1';
    -- Citus's connection to the coordinator cannot see what the client's transaction wrote on a shard.
    can_compare boolean := NOT starts_with(current_setting('application_name'), 'citus_');
    readable_row text := 'ROW(t.*)';
    samples text[];  -- a replaced row, and then perhaps a new one
    sample text;
    is_new boolean := false;
    same_key text;
    search text;
    on_shard boolean;
    on_coordinator boolean;
    is_confirmed boolean := false;
    policies text;
    evaluation CONSTANT text :=
        'SELECT (SELECT ARRAY[%s] FROM (SELECT %s.*) %s), count(*) FROM (SELECT 1 FROM %s LIMIT 0) location';
    table_name text := (pg_identify_object('pg_class'::regclass, relation, 0)).name;
    shard_permits boolean[];  -- whether the policies permit SELECT, and DELETE
    coordinator_permits boolean[];
    policy_hint CONSTANT text := 'A policy hides the row on the shards. Use SET LOCAL for its settings.';
    local_table regclass;
BEGIN
    IF NOT has_table_privilege(relation, 'SELECT') THEN
        IF NOT has_table_privilege(relation, 'DELETE') AND NOT has_any_column_privilege(relation, 'UPDATE') THEN
            RETURN NULL;  -- This is a foreign key's action. The trigger of the referenced table checks the statement.
        END IF;
        -- NULL replaces each hidden column, which a domain may not allow.
        SELECT format('ROW(%s)', string_agg(format('%s.%I', source, attname), ', ' ORDER BY attnum)),
               can_compare AND bool_or(is_readable) AND bool_and(is_readable OR typtype <> 'd')
        INTO readable_row, can_compare
        FROM pg_attribute JOIN pg_type y ON y.oid = atttypid,
             has_column_privilege(relation, attnum, 'SELECT') is_readable,
             format(CASE WHEN is_readable THEN 't' ELSE '(NULL::%s)' END, relation) source
        WHERE attrelid = relation AND {USER_COLUMN};
    END IF;

    IF can_compare AND tg_op = 'DELETE' THEN
        EXECUTE format('SELECT %s::text FROM old_rows t LIMIT 1', readable_row) INTO sample;
    ELSIF can_compare THEN
        EXECUTE format(difference, readable_row, 'old_rows', 'new_rows') INTO sample;
    END IF;
    samples := ARRAY[sample];
    -- A policy can hide the replaced row on the shard, but then it hides the new row too.
    IF sample IS NOT NULL AND tg_op = 'UPDATE' AND row_security_active(relation) THEN
        EXECUTE format(difference, readable_row, 'new_rows', 'old_rows') INTO sample;
        samples := samples || sample;
    END IF;

    FOREACH sample IN ARRAY array_remove(samples, NULL) LOOP
        sample := format('(%L::%s)', sample, relation);
        SELECT string_agg(format('t.%1$I = %2$s.%1$I', attname, sample), ' AND ') INTO same_key
        FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey[0:indnkeyatts - 1])
        JOIN pg_type y ON y.oid = atttypid
        WHERE indrelid = relation AND indisprimary AND typnamespace = 'pg_catalog'::regnamespace
          AND has_column_privilege(relation, attnum, 'SELECT');
        search := concat_ws(' AND ', same_key, format('record_image_eq(%s, %s)', readable_row, sample));
        IF is_new THEN  -- A trigger may have given each copy its own time.
            search := coalesce(same_key, search);
        END IF;
        EXECUTE format(lookup, relation, search) INTO on_shard;
        is_confirmed := coalesce(on_shard, false) = is_new;
        IF NOT is_confirmed THEN
            EXECUTE format(lookup, tg_relid::regclass, search) INTO on_coordinator;
            EXIT WHEN on_coordinator IS NOT DISTINCT FROM on_shard;
            RAISE feature_not_supported USING
                MESSAGE = format('Citus would change only one copy of the reference table %s', relation),
                HINT = CASE WHEN is_new THEN policy_hint
                    ELSE 'Read the table on the coordinator first: WITH s AS (SELECT *, random() FROM ...) UPDATE ...'
                END;
        END IF;
        is_new := true;
    END LOOP;

    -- A delete leaves no new row to search for, so both nodes evaluate the policies for the deleted one.
    IF is_confirmed AND tg_op = 'DELETE' AND row_security_active(relation) THEN
        SELECT string_agg(format('((%s) AND %s) IS TRUE', permissive, restrictive), ', ' ORDER BY command DESC)
        INTO policies FROM unnest('{{r, d}}'::"char"[]) command, LATERAL (
            SELECT coalesce(string_agg(condition, ' OR ') FILTER (WHERE polpermissive), 'false') AS permissive,
                   coalesce(string_agg(condition, ' AND ') FILTER (WHERE NOT polpermissive), 'true') AS restrictive
            FROM pg_policy, pg_get_expr(polqual, polrelid) condition
            WHERE polrelid = relation AND polcmd IN ('*', command)
              AND EXISTS (SELECT FROM unnest(polroles) grantee WHERE grantee = 0 OR pg_has_role(grantee, 'USAGE'))) p;
        EXECUTE format(evaluation, policies, sample, table_name, relation) INTO shard_permits;
        EXECUTE format(evaluation, policies, sample, table_name, tg_relid::regclass) INTO coordinator_permits;
        IF shard_permits <> coordinator_permits THEN
            RAISE feature_not_supported USING
                MESSAGE = format('Citus would change only one copy of the reference table %s', relation),
                HINT = policy_hint;
        END IF;
        is_confirmed := shard_permits[1];
    END IF;
    IF is_confirmed THEN RETURN NULL; END IF;
    EXECUTE format(difference, 'ROW(t.*)', 'old_rows', new_source) INTO sample;
    IF sample IS NULL THEN RETURN NULL; END IF;
    IF row_security_active(relation) AND NOT has_table_privilege(relation, 'SELECT') THEN
        RAISE feature_not_supported USING
            MESSAGE = format('Citus may change only one copy of the reference table %s', relation),
            HINT = 'Grant SELECT on its primary key, a changed column, and the columns that its policies read.';
    END IF;

    -- Foreign keys also lock the shard of a managed table. It counts only if Citus's own statement names it.
    -- This avoids pg_class, because Citus locks each relation that a query finds there.
    SELECT l.relation INTO local_table FROM pg_locks l, pg_identify_object('pg_class'::regclass, l.relation, 0) o
    WHERE pid = pg_backend_pid() AND o.type IN ('table', 'foreign table', 'materialized view')
      AND o.schema <> 'pg_catalog'
      AND (strpos(current_query(), o.name) > 0
           OR rtrim(split_part(o.name, '_', -1), '"') NOT IN (SELECT shardid::text FROM pg_dist_shard))
      AND l.relation NOT IN (SELECT logicalrelid FROM pg_dist_partition WHERE repmodel = 't' OR partmethod = 'h')
      AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = l.relation AND tgname = tg_name);
    IF local_table IS NULL THEN RETURN NULL; END IF;
    RAISE feature_not_supported USING
        MESSAGE = format('Citus may change only one copy of the reference table %s', relation),
        DETAIL = format('This transaction has used %s, and cannot read the change on a shard.', local_table),
        HINT = 'Change the reference table before that, or grant SELECT on its primary key and a changed column.';
END
"""  # noqa: S608 - made of constants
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
