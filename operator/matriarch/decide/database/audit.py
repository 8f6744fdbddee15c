"""Plan the audit trail: the log, its trigger function, and two triggers on each audited table.

The function has no per-table code, so a migration that changes columns needs no new trigger. A trigger's arguments are
the table's name, the setting with the user, the redacted columns, an empty string, and the primary key's columns.
A table with redacted columns has another empty string, and then the names that `redaction.py` expects it to have.
"""

from __future__ import annotations

import json

from matriarch.decide.database.desired import Audit, TableName
from matriarch.decide.database.facts import AuditTrigger, DatabaseFacts, Table
from matriarch.decide.database.plan import Change, Plan, SubjectKind, missing_table, stalled
from matriarch.decide.database.redaction import (
    LOGGED,
    REDACTED,
    WATCHED,
    Redaction,
    grant_mark,
    has_mark,
    mark_statements,
    plan_redaction,
)
from matriarch.postgres.managed_objects import AUDIT_OWNER, AUDIT_WRITER
from matriarch.postgres.sql import literal, quote

LOG = "audit_log"
FUNCTION = "record_change"
REDACT_FUNCTION = "redact_column"
FUNCTION_SETTINGS = ("search_path=pg_catalog, pg_temp", "TimeZone=utc")  # as pg_proc.proconfig stores them
TRIGGERS = {  # by name: the value of pg_trigger.tgtype, the events and the level
    "matriarch_audit": (1 | 4 | 8 | 16, "INSERT OR UPDATE OR DELETE", "ROW"),
    "matriarch_audit_truncate": (32, "TRUNCATE", "STATEMENT"),
}
EXPIRY_BATCH = 5000
EXPECTED_PREFIX = "Redacted columns: "  # starts the log's comment

_SUBJECT = SubjectKind.AUDIT_LOG.value
_WRITTEN = "user_id, action, table_name, record_id, old_values, new_values"
_TABLE = """CREATE TABLE {log} (
    id serial PRIMARY KEY,
    user_id varchar(255),
    action varchar(50),
    table_name varchar(50),
    record_id varchar(255),
    old_values jsonb,
    new_values jsonb,
    "timestamp" timestamp DEFAULT now()
)"""
_HAS_MARKS = f"{has_mark(LOGGED, 'marked')} OR {has_mark(REDACTED, 'marked')}"
# The newer columns that have a redacted value in this row, and whether to redact them in every row from now on. A
# boolean or a short value is often equal by chance, and hiding it would give the secret away. A longer match may also
# be chance, unless the update fills the column, or leaves the row without the pair from which to recognize the copy.
_COPIES = """
    SELECT name, bool_or(is_moved OR is_new OR was = '' OR secret_now = '' OR strpos(lower(now), lower(secret_now)) = 0)
    FROM (SELECT name, name = ANY (unmarked), coalesce(old_row ->> name, ''), coalesce(new_row ->> name, '')
          FROM unnest(watched || unmarked) name) newer (name, is_new, was, now),
         (SELECT coalesce(old_row ->> secret, ''), coalesce(new_row ->> secret, '')
          FROM unnest(secrets) secret) redacted (secret_was, secret_now),
         LATERAL (SELECT secret_was <> '' AND secret_now = '' AND now NOT IN ('', was)
                         AND (is_new OR now = secret_was)) move (is_moved),
         unnest(ARRAY[secret_was, secret_now]) value
    WHERE is_moved OR value IN (was, now) AND length(value) > 3 AND value NOT IN ('true', 'false')
       OR length(value) > 7 AND strpos(lower(was || ' ' || now), lower(value)) > 0
    GROUP BY name
"""
_SOURCE = f"""
DECLARE
    old_row jsonb := to_jsonb(OLD);
    new_row jsonb := to_jsonb(NEW);
    separators int[] := array_positions(TG_ARGV, '');
    hidden text[] := TG_ARGV[2:separators[1] - 1];
    marked oid;
    unmarked text[];
    watched text[];
    is_permanent boolean;
    secrets text[];
    key_values text;
    col text;
BEGIN
    IF separators[2] IS NOT NULL AND TG_LEVEL = 'ROW' THEN
        -- The marks of a partition or a chunk are on the audited table above it.
        marked := pg_partition_root(TG_RELID);
        IF ({_HAS_MARKS}) IS NOT TRUE THEN
            marked := TG_RELID;
            WHILE NOT ({_HAS_MARKS}) LOOP
                marked := (SELECT inhparent FROM pg_inherits WHERE inhrelid = marked AND inhseqno = 1);
            END LOOP;
        END IF;
        FOR col IN SELECT name FROM jsonb_object_keys(coalesce(new_row, old_row)) name
                   WHERE ({has_mark(LOGGED, "marked", "name")}
                          AND NOT {has_mark(REDACTED, "marked", "name")}) IS NOT TRUE LOOP
            IF {has_mark(REDACTED, "marked", "col")} THEN
                secrets := secrets || col;
            ELSIF {has_mark(WATCHED, "marked", "col")} THEN
                watched := watched || col;
            ELSE
                unmarked := unmarked || col;
            END IF;
        END LOOP;
        hidden := hidden || secrets || unmarked;
        IF secrets IS NULL OR NOT secrets @> TG_ARGV[separators[2] + 1:] THEN
            hidden := hidden || watched;
        END IF;
        IF watched || unmarked IS NOT NULL THEN
            FOR col, is_permanent IN {_COPIES} LOOP
                hidden := hidden || col;
                IF is_permanent AND TG_OP = 'UPDATE' THEN
                    PERFORM {{redact}}(marked, col);
                END IF;
            END LOOP;
        END IF;
    END IF;
    FOREACH col IN ARRAY hidden LOOP
        old_row := jsonb_set(old_row, ARRAY[col], '"[redacted]"', false);
        new_row := jsonb_set(new_row, ARRAY[col], '"[redacted]"', false);
    END LOOP;
    FOREACH col IN ARRAY TG_ARGV[separators[1] + 1:coalesce(separators[2], TG_NARGS) - 1] LOOP
        key_values := concat_ws(',', key_values, coalesce(new_row, old_row) ->> col);
    END LOOP;
    INSERT INTO {{log}} ({_WRITTEN}) VALUES (
        left(coalesce(nullif(current_setting(TG_ARGV[1], true), ''), nullif(current_setting('role'), 'none'),
                      session_user::text), 255),
        TG_OP, left(TG_ARGV[0], 50), left(nullif(key_values, ''), 255), old_row, new_row
    );
    RETURN NULL;
END
"""  # noqa: S608 - made of constants
# It runs as a superuser, because the trigger's role may grant nothing. The mark commits or rolls back with the copy.
REDACT_SOURCE = f"""
BEGIN
    FOR attempt IN 1..3 LOOP
        BEGIN
            IF ({_HAS_MARKS}) AND NOT {has_mark(REDACTED, "marked", "col")} THEN
                EXECUTE format('GRANT {REDACTED} (%I) ON %s TO {AUDIT_OWNER} WITH GRANT OPTION', col, marked::regclass);
                RAISE WARNING 'column % of % received a redacted value, and is now redacted in the audit log',
                    col, marked::regclass;
            END IF;
            RETURN;
        EXCEPTION WHEN internal_error THEN  -- Another transaction has changed the column's privileges meanwhile.
            IF attempt = 3 THEN
                RAISE;
            END IF;
        END;
    END LOOP;
END
"""


def plan_audit(audit: Audit, owner: str, facts: DatabaseFacts) -> Plan:
    plan = _plan_removals(audit, facts)
    present = [table for table in audit.tables if table in facts.tables]
    plan += [missing_table(_subject(table), f"table {table}") for table in audit.tables if table not in present]
    if not present:  # An empty database stays empty, so that a backup can still be restored into it.
        if audit.tables:
            plan.append(missing_table(_SUBJECT, f"table {audit.tables[0]}"))
        return plan
    if (schema_owner := facts.schemas.get(audit.schema, AUDIT_OWNER)) != AUDIT_OWNER:
        message = (
            f"The schema {audit.schema} belongs to {schema_owner}, who could alter the audit log. Set audit.schema to "
            "an unused name."
        )
        return [*plan, stalled(_SUBJECT, "SchemaTaken", message)]

    columns = {column for table in present for column in facts.tables[table].columns}
    unknown = [name for name in audit.redact if name not in columns]
    # An unknown name may be what a migration is about to call a column that left the list.
    redactions = {table: _redaction(audit, table, facts, may_release=not unknown) for table in present}
    expected = {str(table): _recorded(table, facts) for table in audit.tables}
    expected |= {str(table): sorted(redaction.expected) for table, redaction in redactions.items()}
    comment = literal(EXPECTED_PREFIX + json.dumps(expected))
    record = f"COMMENT ON TABLE {quote(audit.schema, LOG)} IS {comment}"

    log_changes = _plan_log(audit, owner, facts, record)
    plan += log_changes
    for table, redaction in redactions.items():
        outdated = not log_changes and expected[str(table)] != _recorded(table, facts)
        plan += _plan_table(audit, table, facts, redaction, record if outdated else None)
    if len(present) == len(audit.tables):  # A misspelt column would put its secrets into the log unnoticed.
        plan += [
            missing_table(f"{SubjectKind.REDACTION} of {name}", f"column {name} in an audited table")
            for name in unknown
        ]
    return plan


def _subject(table: TableName | str) -> str:
    return f"{SubjectKind.AUDIT_TRIGGERS} of {table}"


def _plan_removals(audit: Audit, facts: DatabaseFacts) -> Plan:
    """Drop the triggers of tables that left the spec. A renamed table keeps them while its former name is listed."""
    listed = set(map(str, audit.tables))
    return [
        Change(_subject(trigger.table), (f"DROP TRIGGER IF EXISTS {trigger.name} ON {trigger.table.sql}",))
        for trigger in facts.audit_triggers
        if not trigger.inherited and trigger.table not in audit.tables and listed.isdisjoint(trigger.arguments[:1])
    ]


def _plan_log(audit: Audit, owner: str, facts: DatabaseFacts, record: str) -> Plan:
    schema = quote(audit.schema)
    log = quote(audit.schema, LOG)
    function = f"{quote(audit.schema, FUNCTION)}()"
    sequence = quote(audit.schema, f"{LOG}_id_seq")
    existing = facts.audit_log
    redact = f"{quote(audit.schema, REDACT_FUNCTION)}(marked oid, col text)"
    source = _SOURCE.format(log=log, redact=quote(audit.schema, REDACT_FUNCTION))
    if existing and existing.function_source == source and existing.has_grants and not existing.other_writers:
        return []
    statements = [] if audit.schema in facts.schemas else [f"CREATE SCHEMA {schema} AUTHORIZATION {AUDIT_OWNER}"]
    if existing is None:
        statements += [
            _TABLE.format(log=log),
            f'CREATE INDEX ON {log} ("timestamp")',
            f"ALTER SEQUENCE {sequence} CYCLE",  # otherwise every audited write would fail after 2^31 entries
        ]
    options = "SECURITY DEFINER " + " ".join(f"SET {setting}" for setting in FUNCTION_SETTINGS)
    other_writers = existing.other_writers if existing else ()
    statements += [
        f"ALTER TABLE {log} OWNER TO {AUDIT_OWNER}",
        f"CREATE OR REPLACE FUNCTION {function} RETURNS trigger LANGUAGE plpgsql {options} AS {literal(source)}",
        f"ALTER FUNCTION {function} OWNER TO {AUDIT_WRITER}",
        f"CREATE OR REPLACE FUNCTION {redact} RETURNS void LANGUAGE plpgsql {options} AS {literal(REDACT_SOURCE)}",
        f"ALTER FUNCTION {redact} OWNER TO CURRENT_USER",
        f"REVOKE ALL ON FUNCTION {function}, {redact} FROM PUBLIC",
        f"GRANT EXECUTE ON FUNCTION {redact} TO {AUDIT_WRITER}",
        *(f"REVOKE INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER ON {log} FROM {role} CASCADE" for role in other_writers),
        f"GRANT USAGE ON SCHEMA {schema} TO {AUDIT_WRITER}, {quote(owner)}",
        f"GRANT INSERT ({_WRITTEN}) ON {log} TO {AUDIT_WRITER}",
        f"GRANT USAGE ON {sequence} TO {AUDIT_WRITER}",
        f"GRANT SELECT ON {log}, {sequence} TO {quote(owner)}",
        f"GRANT EXECUTE ON FUNCTION {function} TO {quote(owner)}",  # a new partition gets a copy of the trigger
    ]
    return [Change(_SUBJECT, (*statements, record))]


def _recorded(name: TableName, facts: DatabaseFacts) -> list[str]:
    return facts.audit_log.expected_columns.get(str(name), []) if facts.audit_log else []


def _redaction(audit: Audit, name: TableName, facts: DatabaseFacts, *, may_release: bool) -> Redaction:
    table = facts.tables[name]
    before: set[str] = set()
    for trigger in facts.audit_triggers:
        if trigger.table == name:
            before.update(_expected(trigger, table))
    before = before or set(_recorded(name, facts))
    return plan_redaction(table, set(audit.redact), before, may_release=may_release)


def _plan_table(audit: Audit, name: TableName, facts: DatabaseFacts, redaction: Redaction, record: str | None) -> Plan:
    table = facts.tables[name]
    arguments = (str(name), audit.user_setting, *audit.redact, "", *table.primary_key)
    if redaction.expected or redaction.redacted:
        arguments += ("", *sorted(redaction.expected))
    statements = (*_trigger_statements(audit, name, arguments, facts), *mark_statements(name, table, redaction))
    if record:
        statements += (record,)
    plan: Plan = [Change(_subject(name), statements)] if statements else []
    if added := redaction.watched - table.watched_columns:
        plan.append(Change(_subject(name), (grant_mark(WATCHED, name, added),), is_routine=True))
    if redaction.withheld:
        missing = ", ".join(sorted(redaction.missing))
        awaited = (
            f"redacted column {missing} of {name}, which was dropped or renamed. Newer columns are redacted "
            "meanwhile. Add its replacement to audit.redact or, if they hold no secrets, run "
            f"`{grant_mark(LOGGED, name, redaction.withheld)};`"
        )
        plan.append(missing_table(f"{SubjectKind.REDACTION} in {name}", awaited))
    return plan


def _expected(trigger: AuditTrigger, table: Table) -> tuple[str, ...]:
    """Return the redacted columns that a trigger expects. One from an earlier release has only the spec's list."""
    separators = [index for index, argument in enumerate(trigger.arguments) if not argument]
    if len(separators) == 1:
        return tuple(name for name in trigger.arguments[2 : separators[0]] if name in table.columns)
    return trigger.arguments[separators[-1] + 1 :] if separators else ()


def _trigger_statements(audit: Audit, table: TableName, arguments: tuple[str, ...], facts: DatabaseFacts) -> list[str]:
    def is_correct(trigger: AuditTrigger) -> bool:
        actual = (trigger.function_schema, trigger.events, trigger.arguments)
        return trigger.unconditional and actual == (audit.schema, TRIGGERS[trigger.name][0], arguments)

    table_triggers = [trigger for trigger in facts.audit_triggers if trigger.table == table]
    copies = [trigger for trigger in facts.audit_triggers if trigger.inherited and trigger.arguments == arguments]
    if len(table_triggers) == len(TRIGGERS) and all(map(is_correct, table_triggers + copies)):
        return []
    call = f"{quote(audit.schema, FUNCTION)}({', '.join(map(literal, arguments))})"
    return [
        f"CREATE OR REPLACE TRIGGER {name} AFTER {events} ON {table.sql} FOR EACH {level} EXECUTE FUNCTION {call}"
        for name, (_, events, level) in TRIGGERS.items()
    ]


def expired_entries(audit: Audit, limit: int) -> str:
    """Return a query for the oldest expired entries of the log."""
    cutoff = f"(now() AT TIME ZONE 'UTC') - interval '{audit.retention_days:d} days'"
    log = quote(audit.schema, LOG)
    return f'SELECT id FROM {log} WHERE "timestamp" < {cutoff} ORDER BY "timestamp" LIMIT {limit:d}'  # noqa: S608


def delete_expired(audit: Audit) -> str:
    """Return the statement that deletes one batch of expired entries."""
    batch = expired_entries(audit, EXPIRY_BATCH)
    return f"DELETE FROM {quote(audit.schema, LOG)} WHERE id = ANY (ARRAY({batch}))"  # noqa: S608
