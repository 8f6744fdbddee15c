"""Plan row-level security.

PostgreSQL rewrites a policy's expressions, so they cannot be compared with the spec. Instead, each policy gets a
comment with a hash of both the CREATE POLICY statement and the stored definition. A change of either breaks the hash.
"""

from __future__ import annotations

import hashlib

from matriarch.decide.database.desired import DesiredDatabase, Policy, RowSecurity, TableName
from matriarch.decide.database.facts import DatabaseFacts, ExistingPolicy, ServerFacts, Table
from matriarch.decide.database.partitions import protect_partitions
from matriarch.decide.database.plan import Change, Plan, SubjectKind, missing_role, missing_table
from matriarch.postgres.managed_objects import POLICY_MARK
from matriarch.postgres.sql import literal, quote

DEFINITION = """ROW(polcmd, polpermissive, ARRAY(SELECT pg_get_userbyid(r) FROM unnest(polroles) r ORDER BY 1),
    pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))::text"""
"""SQL for the definition of a row of pg_policy. Its value depends on the search path."""


def plan_row_security(desired: DesiredDatabase, server: ServerFacts, facts: DatabaseFacts) -> Plan:
    """Plan one transaction per table, so that no query sees a table with only some of its policies."""
    plan: Plan = []
    for entry in desired.row_security:
        subject = f"{SubjectKind.ROW_SECURITY} of {entry.table}"
        table = facts.tables.get(entry.table)
        roles = [role for policy in entry.policies for role in policy.roles if role not in server.roles]
        if table is None:
            plan += [missing_table(subject, f"table {entry.table}")] if entry.policies else []
        elif roles:
            plan.append(missing_role(subject, roles[0]))
        elif not _is_in_place(entry, table):
            plan.append(Change(subject, _statements(entry, table), as_owner=True))
            if table.has_partitions and entry.policies:  # The server may have event triggers switched off.
                plan.append(Change(subject, (protect_partitions(entry.table),), as_owner=True))
        elif table.has_outdated_partitions and entry.policies:
            plan.append(Change(subject, (protect_partitions(entry.table),), as_owner=True))
    return plan


def awaited_tables(desired: DesiredDatabase, facts: DatabaseFacts) -> list[TableName]:
    """Return the existing tables whose declared policies are not in place, also on their partitions."""
    awaited = []
    for entry in desired.row_security:
        table = facts.tables.get(entry.table)
        if entry.policies and table is not None and (table.has_outdated_partitions or not _is_in_place(entry, table)):
            awaited.append(entry.table)
    return awaited


def _is_in_place(entry: RowSecurity, table: Table) -> bool:
    enabled = bool(entry.policies)
    return (
        (table.row_security, table.forced) == (enabled, enabled)
        and table.policies.keys() == {policy.name for policy in entry.policies}
        and all(_matches(_create(entry.table, policy), table.policies[policy.name]) for policy in entry.policies)
    )


def _matches(statement: str, existing: ExistingPolicy) -> bool:
    return existing.comment == POLICY_MARK + _digest(_digest(statement) + existing.definition)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _statements(entry: RowSecurity, table: Table) -> tuple[str, ...]:
    enable, force = ("ENABLE", "FORCE") if entry.policies else ("DISABLE", "NO FORCE")
    return (
        f"ALTER TABLE {entry.table.sql} {enable} ROW LEVEL SECURITY, {force} ROW LEVEL SECURITY",
        *(f"DROP POLICY IF EXISTS {quote(name)} ON {entry.table.sql}" for name in table.policies),
        *(_create(entry.table, policy) for policy in entry.policies),
        "SET LOCAL search_path = pg_catalog, pg_temp",  # as in the session that reads the definitions
        *(_comment(entry.table, policy) for policy in entry.policies),
    )


def _create(table: TableName, policy: Policy) -> str:
    kind = "RESTRICTIVE" if policy.restrictive else "PERMISSIVE"
    roles = ", ".join(map(quote, policy.roles)) or "PUBLIC"
    conditions = (("USING", policy.using), ("WITH CHECK", policy.with_check))
    clauses = "".join(f" {clause} ({sql}\n)" for clause, sql in conditions if sql)  # `sql` may end with a comment
    return f"CREATE POLICY {quote(policy.name)} ON {table.sql} AS {kind} FOR {policy.command} TO {roles}{clauses}"


def _comment(table: TableName, policy: Policy) -> str:
    hashed = f"{literal(_digest(_create(table, policy)))} || {DEFINITION}"
    query = f"""
        SELECT format('COMMENT ON POLICY %I ON %s IS %L', polname, polrelid::regclass,
                      {literal(POLICY_MARK)} || encode(sha256(convert_to({hashed}, 'UTF8')), 'hex'))
        FROM pg_policy WHERE polrelid = {literal(table.sql)}::regclass AND polname = {literal(policy.name)}
    """  # noqa: S608 - every value is quoted
    return "DO " + literal(f"BEGIN EXECUTE ({query}); END")
