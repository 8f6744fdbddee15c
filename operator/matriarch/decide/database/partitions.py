"""Plan the event triggers that give partitions and child tables the row security of their table.

PostgreSQL does not apply a table's policies to a query that names a partition. The triggers therefore copy the policies
and the ENABLE and FORCE flags in the statement that creates or attaches a partition, or that changes the table. They
run with the privileges of that statement. The operator calls the same function for partitions that are already there.

A copy's name has a hash of its definition. It also has the partition's OID, so that the copies in a dump never collide
with those that the triggers create during its restore.

TimescaleDB rejects FORCE on a chunk, and a foreign table cannot have row security. Those are reported.
"""
# ruff: noqa: S608 - made of constants and quoted names

from __future__ import annotations

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.database.desired import DesiredDatabase, TableName
from matriarch.decide.database.facts import DatabaseFacts
from matriarch.decide.database.plan import Change, Plan, SubjectKind, listed
from matriarch.postgres.managed_objects import POLICY_MARK
from matriarch.postgres.managed_objects import ROW_SECURITY_SCHEMA as SCHEMA
from matriarch.postgres.sql import literal

SETTINGS = {  # The text of a policy's expressions depends on most of these. Spelled as in pg_proc.proconfig.
    "search_path": "pg_catalog, pg_temp",
    "TimeZone": "utc",
    "DateStyle": "iso",
    "IntervalStyle": "postgres",
    "extra_float_digits": "1",
    "bytea_output": "hex",
    "quote_all_identifiers": "off",
    "standard_conforming_strings": "on",
    "jit": "off",
}
EVENT_TRIGGERS = {  # by name: the event and its commands
    "matriarch_partitions": (
        "ddl_command_end",
        ("CREATE TABLE", "ALTER TABLE", "CREATE SCHEMA", "CREATE POLICY", "ALTER POLICY", "COMMENT"),
    ),
    "matriarch_partitions_drop": ("sql_drop", ("DROP POLICY",)),
}
HAS_TIMESCALEDB = "EXISTS (SELECT FROM pg_extension WHERE extname = 'timescaledb')"
HYPERTABLES = """ARRAY(
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    JOIN _timescaledb_catalog.hypertable ON (schema_name, table_name) = (nspname, relname))"""

_HASH_LENGTH = 16  # hexadecimal digits in a copy's name, which is matriarch_<hash>_<OID>
_PREFIX_LENGTH = len("matriarch_") + _HASH_LENGTH
_IS_COPY = f"polname ~ '^matriarch_[0-9a-f]{{{_HASH_LENGTH}}}_[0-9]+$'"
_HAS_PARTMAN = "EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_partman')"


def _policy_expression(qual: str) -> str:
    """Return SQL that prints the column `qual` of pg_policy `p` as an expression that is valid on a partition.

    The two patterns match the column's pg_node_tree text. `:varattno 0` is a reference to the whole row, which has
    another type in a partition, so the copy raises an error instead. `SUBLINK` is a subquery. It refers to the table
    by its name, so that name must stand for the partition's row.
    """
    return f"""
    CASE WHEN NOT polpermissive AND {_HAS_PARTMAN} THEN '(SELECT {SCHEMA}.in_pg_partman()) OR ' ELSE '' END ||
    CASE WHEN {qual}::text ~ ':varattno 0 ' THEN '{SCHEMA}.refuse_partition()'
         WHEN {qual}::text ~ 'SUBLINK' THEN format('(SELECT %s FROM (SELECT %s) %I)', pg_get_expr({qual}, polrelid), (
             SELECT string_agg(quote_ident(attname), ', ' ORDER BY attname) FROM pg_attribute
             WHERE attrelid = polrelid AND attnum IN (
                 SELECT refobjsubid FROM pg_depend WHERE (classid, objid, refobjid) = (p.tableoid, p.oid, polrelid))
         ), (SELECT relname FROM pg_class WHERE oid = polrelid))
         ELSE pg_get_expr({qual}, polrelid) END"""


# The CTEs of REPAIRS follow. Their text is stored in a function, so any edit replaces that in every database.
#   $1  the tables that have changed
#   $2  the names of the tables that the spec lists
#   $3  the hypertables
#   $4  the role that would run the statements

# The tables whose row security is passed down: those in the spec, and those with a policy from the operator.
_ROOTS = f"""roots AS (
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE format('%s.%s', nspname, relname) = ANY ($2::text[])
    UNION SELECT polrelid FROM pg_policy p JOIN pg_description ON (classoid, objoid) = (p.tableoid, p.oid)
    WHERE description ^@ {literal(POLICY_MARK)}
)"""

_WITH_OWN_POLICIES = f"""with_own_policies AS (
    SELECT polrelid FROM pg_policy WHERE NOT {_IS_COPY}
)"""

# Each root and its descendants. `source` is the nearest ancestor with policies of its own, or else the root.
# `is_affected` means that the table or one of its ancestors has changed.
_TREE = """tree (root, oid, source, is_affected) AS (
    SELECT oid, oid, oid, oid = ANY ($1::oid[]) FROM roots WHERE oid <> ALL ($3::oid[])
    UNION
    SELECT root, inhrelid, CASE WHEN oid IN (TABLE with_own_policies) THEN oid ELSE source END,
           is_affected OR inhrelid = ANY ($1)
    FROM tree JOIN pg_inherits ON inhparent = oid WHERE inhrelid NOT IN (TABLE roots)
)"""

# One row for each affected descendant. It can have several sources through multiple inheritance. `is_enabled` and
# `is_forced` (columns 6 and 7) are its current flags, while `enable` and `force` are those of its roots.
_PARTITIONS = """partitions AS MATERIALIZED (
    SELECT c.oid, min(root) AS root, array_agg(source) AS sources, c.oid IN (TABLE with_own_policies) AS has_own,
           c.relkind <> 'f' AND pg_has_role($4::name, c.relowner, 'USAGE') AS is_alterable,
           c.relrowsecurity AS is_enabled, c.relforcerowsecurity AS is_forced,
           bool_or(r.relrowsecurity) AS enable, bool_or(r.relforcerowsecurity) AS force
    FROM tree JOIN pg_class c USING (oid) JOIN pg_class r ON r.oid = root WHERE c.oid <> root
    GROUP BY 1, c.relkind, c.relowner, 6, 7 HAVING bool_or(is_affected)
)"""

# Each policy of a source, as the text that follows `CREATE POLICY name ON table`.
_DEFINITIONS = f"""definitions AS MATERIALIZED (
    SELECT polrelid, concat(
        'AS ', CASE WHEN polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
        ' FOR ', CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE'
                             WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
        ' TO ', (SELECT string_agg(role, ', ' ORDER BY role) FROM unnest(polroles) id,
                     coalesce(nullif(id, 0)::regrole::text, 'PUBLIC') role),
        ' USING (' || {_policy_expression("polqual")} || ')',
        ' WITH CHECK (' || {_policy_expression("polwithcheck")} || ')') AS definition
    FROM pg_policy p WHERE polrelid IN (SELECT unnest(sources) FROM partitions) AND NOT {_IS_COPY}
)"""

# The copies that each partition should have: its sources' policies unless it has its own, and one for pg_partman.
_DEFINITION_HASH = f"left(encode(sha256(textsend(definition)), 'hex'), {_HASH_LENGTH})"
_DESIRED = f"""desired AS (
    SELECT oid, definition, 'matriarch_' || {_DEFINITION_HASH} AS prefix FROM (
        SELECT oid, definition FROM partitions JOIN definitions ON polrelid = ANY (sources) WHERE NOT has_own
        UNION SELECT oid, 'USING ((SELECT {SCHEMA}.in_pg_partman()))' FROM partitions WHERE enable AND {_HAS_PARTMAN}
    ) each
)"""

# The copies that exist. Equal prefixes mean equal definitions.
_COPIES = f"""copies AS (
    SELECT polrelid AS oid, polname, left(polname, {_PREFIX_LENGTH}) AS prefix,
           row_number() OVER (PARTITION BY polrelid, left(polname, {_PREFIX_LENGTH}) ORDER BY oid) > 1 AS is_duplicate
    FROM pg_policy WHERE {_IS_COPY} AND polrelid IN (SELECT oid FROM partitions)
)"""

# The flags that each partition should have: those of its roots, and its current ones too if it keeps them.
_WAS_CHANGED = "oid = ANY ($1)"
_KEEPS_FLAGS = f"(has_own OR {_WAS_CHANGED})"
_IS_PROTECTED = "(has_own OR oid IN (SELECT oid FROM copies) OR oid NOT IN (SELECT oid FROM desired))"
_FLAGS = f"""flags (oid, enable, force) AS (
    -- A migration may lift FORCE on a partition that is already protected. One with its own policies loses no flag.
    SELECT oid, enable OR is_enabled AND {_KEEPS_FLAGS},
           CASE WHEN {_WAS_CHANGED} AND is_enabled
                     AND {_IS_PROTECTED}
                THEN is_forced ELSE force OR is_forced AND {_KEEPS_FLAGS} END
    FROM partitions
)"""

# The statements that correct the flags, drop obsolete and duplicate copies, and create the missing ones.
_STATEMENTS = """repairs (oid, statement) AS (
    SELECT oid, format('ALTER TABLE %s %s ROW LEVEL SECURITY, %s ROW LEVEL SECURITY', oid::regclass,
                       CASE WHEN f.enable THEN 'ENABLE' ELSE 'DISABLE' END,
                       CASE WHEN f.force THEN 'FORCE' ELSE 'NO FORCE' END)
    FROM flags f JOIN partitions USING (oid) WHERE (f.enable, f.force) <> (is_enabled, is_forced)
    UNION ALL
    SELECT oid, format('DROP POLICY %I ON %s', polname, oid::regclass)
    FROM copies LEFT JOIN desired USING (oid, prefix) WHERE definition IS NULL OR is_duplicate
    UNION ALL
    SELECT oid, format('CREATE POLICY %s_%s ON %s %s', prefix, oid, oid::regclass, definition)
    FROM desired LEFT JOIN copies USING (oid, prefix) WHERE polname IS NULL
)"""

_CTES = ", ".join(
    (_ROOTS, _WITH_OWN_POLICIES, _TREE, _PARTITIONS, _DEFINITIONS, _DESIRED, _COPIES, _FLAGS, _STATEMENTS)
)
REPAIRS = f"""
WITH RECURSIVE {_CTES}
SELECT root, oid, is_alterable, statement FROM repairs JOIN partitions USING (oid) ORDER BY oid, statement
"""
"""Selects the statements that repair the partitions at and below the changed tables."""

_PROTECT = """
DECLARE
    hypertables oid[] := ARRAY[]::oid[];
    repair record;
BEGIN
    IF {has_timescaledb} THEN
        hypertables := {hypertables};
    END IF;
    PERFORM set_config('matriarch.protecting', 'on', true);  -- These statements fire the event triggers too.
    FOR repair IN EXECUTE {repairs} USING changed, ARRAY[{tables}]::text[], hypertables, current_user LOOP
        IF repair.is_alterable THEN
            EXECUTE repair.statement;
        END IF;
    END LOOP;
    PERFORM set_config('matriarch.protecting', '', true);
END
"""
_ON_DDL = f"""
DECLARE
    changed oid[];
BEGIN
    IF current_setting('matriarch.protecting', true) = 'on' THEN
        RETURN;
    ELSIF TG_EVENT = 'sql_drop' THEN
        changed := ARRAY(
            SELECT c.oid FROM pg_event_trigger_dropped_objects(), pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE (nspname, relname) = (address_names[1], address_names[2]));
    ELSIF TG_TAG = 'ALTER POLICY' AND EXISTS (
        SELECT FROM pg_event_trigger_ddl_commands() JOIN pg_policy ON oid = objid
        JOIN pg_inherits ON inhrelid = polrelid WHERE {_IS_COPY}
    ) THEN
        RAISE EXCEPTION 'this policy is a copy' USING HINT = 'Change the policy of the parent table.';
    ELSE
        changed := ARRAY(
            SELECT coalesce(polrelid, objid) FROM pg_event_trigger_ddl_commands()
            LEFT JOIN pg_policy p ON (p.tableoid, p.oid) = (classid, objid)
            WHERE object_type = 'policy' OR classid = 'pg_class'::regclass AND TG_TAG <> 'COMMENT');
    END IF;
    IF EXISTS (SELECT FROM pg_inherits WHERE inhrelid = ANY (changed) OR inhparent = ANY (changed)) THEN
        PERFORM {SCHEMA}.protect_partitions(changed);
    END IF;
END
"""
# pg_partman queries partitions to decide which to create, and drops those that it has emptied. The call stack can be
# imitated, so this is limited to the owner, who may switch the policies off anyway.
_IN_PARTMAN = """
DECLARE
    stack text;
BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    RETURN (SELECT pg_has_role(datdba, 'USAGE') FROM pg_database WHERE datname = current_database()) AND EXISTS (
        SELECT FROM pg_extension e JOIN pg_depend ON (refclassid, refobjid) = (e.tableoid, e.oid)
        JOIN pg_proc p ON (p.tableoid, p.oid) = (classid, objid)
        WHERE extname = 'pg_partman'
          AND strpos(stack, format('%s(%s)', proname, replace(oidvectortypes(proargtypes), ', ', ','))) > 0);
END
"""
_REFUSE = f"""
BEGIN
    IF {SCHEMA}.in_pg_partman() THEN
        RETURN true;
    END IF;
    RAISE insufficient_privilege USING MESSAGE = 'a policy that uses the whole row cannot apply to a partition',
        HINT = 'Query the parent table.';
END
"""
_SIGNATURES = {  # by name: the arguments and the result
    "protect_partitions": ("changed oid[]", "void"),
    "on_ddl": ("", "event_trigger"),
    "in_pg_partman": ("", "boolean"),
    "refuse_partition": ("", "boolean"),
}


def listed_tables(desired: DesiredDatabase) -> list[str]:
    """Return the parameter $2 of `REPAIRS`."""
    return sorted(f"{entry.table.schema}.{entry.table.name}" for entry in desired.row_security)


def plan_partition_triggers(desired: DesiredDatabase, facts: DatabaseFacts) -> Plan:
    """Return the change that installs or updates the functions and event triggers, if one is needed.

    An empty database stays empty, so that a backup can still be restored into it.
    """
    exists = SCHEMA in facts.schemas
    if not exists and not any(entry.policies and entry.table in facts.tables for entry in desired.row_security):
        return []

    protect = _PROTECT.format(
        has_timescaledb=HAS_TIMESCALEDB,
        hypertables=HYPERTABLES,
        repairs=literal(REPAIRS),
        tables=", ".join(map(literal, listed_tables(desired))),
    )
    sources = {
        "protect_partitions": protect,
        "on_ddl": _ON_DDL,
        "in_pg_partman": _IN_PARTMAN,
        "refuse_partition": _REFUSE,
    }
    if sources.items() <= facts.partition_functions.items():
        return []

    statements = [
        f"CREATE SCHEMA IF NOT EXISTS {SCHEMA}",
        f"ALTER SCHEMA {SCHEMA} OWNER TO CURRENT_USER",
        f"GRANT USAGE ON SCHEMA {SCHEMA} TO PUBLIC",
    ]
    options = " ".join(f"SET {name} = {value}" for name, value in SETTINGS.items())
    for name, (arguments, result) in _SIGNATURES.items():
        function = f"FUNCTION {SCHEMA}.{name}({arguments})"
        statements += [
            f"CREATE OR REPLACE {function} RETURNS {result} LANGUAGE plpgsql {options} AS {literal(sources[name])}",
            f"ALTER {function} OWNER TO CURRENT_USER",
            f"GRANT EXECUTE ON {function} TO PUBLIC",
        ]
    for name, (event, commands) in EVENT_TRIGGERS.items():
        tags = ", ".join(map(literal, commands))
        statements += [
            f"DROP EVENT TRIGGER IF EXISTS {name}",
            f"CREATE EVENT TRIGGER {name} ON {event} WHEN TAG IN ({tags}) EXECUTE FUNCTION {SCHEMA}.on_ddl()",
            f"ALTER EVENT TRIGGER {name} ENABLE ALWAYS",
        ]
    was_damaged = exists and not facts.partition_functions
    return [Change(f"{SubjectKind.ROW_SECURITY} of partitions", tuple(statements), is_routine=not was_damaged)]


def protect_partitions(table: TableName) -> str:
    """Return the statement that gives the table's partitions its row security."""
    return f"SELECT {SCHEMA}.protect_partitions(ARRAY[{literal(table.sql)}::regclass::oid])"


def partition_warnings(desired: DesiredDatabase, facts: DatabaseFacts) -> list[Condition]:
    """Report the partitions that cannot get their table's policies."""
    messages = []
    for entry in desired.row_security:
        if not entry.policies or (table := facts.tables.get(entry.table)) is None:
            continue
        if table.is_hypertable:
            messages.append(
                f"TimescaleDB cannot force policies on the chunks of {entry.table}, so the owner can read all "
                "tenants' rows by naming a chunk. Connect as a DatabaseRole, or use native partitioning."
            )
        if table.unprotectable_partitions:
            messages.append(
                f"The policies of {entry.table} do not apply to a query that names "
                f"{listed(table.unprotectable_partitions)}. Use local tables that the database's owner owns."
            )
    return (
        [Condition(ConditionType.PARTITIONS_PROTECTED, "False", "UnsupportedPartition", " ".join(messages))]
        if messages
        else []
    )
