"""Check new rows of sharded tables against their policies, which PostgreSQL omits for foreign partitions.

A trigger on the router reads the policies for each row, because they can change outside a migration. It fires before
the write, so that a policy's subquery cannot see the row that it judges. Its name sorts after those of other triggers.
"""

from __future__ import annotations

from matriarch.sql.sessions import Connection

# It runs as the client. Functions in policies may need the client's search path, which must not hide the catalog.
CHECK_FUNCTION = """
CREATE FUNCTION matriarch_fdw.check_policies() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    client_path pg_catalog.text := pg_catalog.current_setting('search_path');
    condition pg_catalog.text;
    uses_generated boolean;
    passes boolean;
BEGIN
    PERFORM pg_catalog.set_config('search_path',
        pg_catalog.concat_ws(',', 'pg_catalog', nullif(client_path, ''), 'pg_temp'), true);
    SELECT pg_catalog.concat_ws(' AND ',
            '(' || coalesce(string_agg(test, ' OR ') FILTER (WHERE polpermissive), 'false') || ')',
            string_agg(test, ' AND ') FILTER (WHERE NOT polpermissive)),
        bool_or(EXISTS (SELECT FROM pg_depend JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
            WHERE (classid, objid, refobjid) = (p.tableoid, p.oid, polrelid) AND attgenerated <> ''))
    INTO condition, uses_generated
    FROM pg_policy p, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test
    WHERE polrelid = pg_partition_root(TG_RELID::regclass)::oid
        AND (polcmd = '*' OR polcmd = 'a' AND TG_OP = 'INSERT' OR polcmd = 'w' AND TG_OP = 'UPDATE')
        AND EXISTS (SELECT FROM pg_catalog.unnest(polroles) AS id WHERE id = '0' OR pg_has_role(id, 'USAGE'));
    IF uses_generated THEN
        RAISE feature_not_supported USING MESSAGE = 'a policy of a sharded table cannot check a generated column',
            HINT = 'Use the expression of that column in the policy.';
    END IF;
    EXECUTE pg_catalog.format('SELECT %s FROM (SELECT ($1).*) AS %I', condition, TG_TABLE_NAME) INTO passes USING NEW;
    IF passes IS NOT TRUE THEN
        RAISE 'new row violates row-level security policy for table "%"', TG_TABLE_NAME
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    PERFORM set_config('search_path', client_path, true);
    RETURN NEW;
END $$;
"""
_MISSING_TRIGGERS = """
SELECT format('CREATE OR REPLACE TRIGGER "~matriarch_policies" BEFORE INSERT OR UPDATE ON %1$s FOR EACH ROW '
    'WHEN (pg_catalog.row_security_active(%1$L::pg_catalog.regclass)) '
    'EXECUTE FUNCTION matriarch_fdw.check_policies()', c.oid::regclass)
FROM matriarch_fdw.tables JOIN pg_class c ON c.oid = to_regclass(format('%I.%I', schema, name))
WHERE relrowsecurity AND NOT EXISTS (
    SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = '~matriarch_policies' AND tgenabled = 'O')
"""


async def enforce_policies(session: Connection) -> None:
    """Add the trigger to the routers that have row security and lack it."""
    for (statement,) in await session.fetch(_MISSING_TRIGGERS):
        await session.execute(statement)
