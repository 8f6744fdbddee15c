"""Find the code and the tables that statements can reach through names, views, functions and triggers."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from matriarch.migrations.guards.postgresql.names import DYNAMIC_SQL, find_relations, possible_names
from matriarch.migrations.statements import Statement
from matriarch.postgres.managed_objects import AUDIT_WRITER
from matriarch.sql.catalog import read_trees
from matriarch.sql.server import Session

_HAS_BODY = r"(DO|CREATE (OR REPLACE )?(FUNCTION|PROCEDURE))\b"
_NOT_EXECUTED = re.compile(r"^\s*--.*|\b((CREATE|ALTER)\s+POLICY|REVOKE|RAISE)\b[^;]*", re.IGNORECASE | re.MULTILINE)
_OPERATOR = re.compile(r"[-+*/<>=~!@#%^&|`?]+")

_CHILDREN = """
    SELECT inhrelid FROM pg_inherits WHERE inhparent = ANY ($1)
    UNION SELECT conrelid FROM pg_constraint WHERE confrelid = ANY ($1) AND oid = ANY (ARRAY(
        SELECT objid FROM pg_depend
        WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY ($1) AND classid = 'pg_constraint'::regclass))
"""
# The code that can run when the functions $1 and the relations $2 are used. Other objects appear as quoted names.
# A function in another procedural language counts as dynamic SQL that catches errors. A view runs as its owner.
#   functions  the user-defined functions with these names, except those of the role $3
#   parts      what can call code: the relations' triggers, rules, defaults and other parts, those functions, the
#              checks and defaults of domains, and the user-defined operators that occur in the text $4
#   needed     the objects on which those parts depend
_REACHED_CODE = """
    WITH functions AS (
        SELECT p.oid, prosrc, prosecdef, proconfig, lanname FROM pg_proc p JOIN pg_language l ON l.oid = prolang
        WHERE p.oid >= 16384 AND (lanname NOT IN ('c', 'internal') OR prokind = 'a')
          AND pg_get_userbyid(proowner) <> $3 AND proname = ANY ($1::text[]::name[])
    ), parts(classid, objid) AS (
        SELECT classid, objid FROM pg_depend
            WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY (ARRAY(SELECT unnest($2::oid[])))
              AND deptype IN ('a', 'i') AND classid <> 'pg_policy'::regclass
        UNION SELECT 'pg_proc'::regclass::oid, oid FROM functions
        UNION SELECT tableoid, oid FROM pg_constraint WHERE contypid > 0
        UNION SELECT tableoid, oid FROM pg_type WHERE typdefaultbin IS NOT NULL AND oid = ANY (ARRAY(
            SELECT objid FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND classid = 'pg_type'::regclass))
        UNION SELECT tableoid, oid FROM pg_operator WHERE oid >= 16384 AND strpos($4, oprname) > 0
    ), needed AS (
        SELECT classid, refclassid, refobjid FROM parts, LATERAL (
            SELECT refclassid, refobjid FROM pg_depend d WHERE (d.classid, d.objid) = (parts.classid, parts.objid)
            OFFSET 0
        ) dependency
    )
    SELECT CASE WHEN lanname IN ('sql', 'plpgsql', 'internal') THEN prosrc ELSE 'EXECUTE FROM WHEN others' END
        FROM functions
    UNION SELECT unnest(proconfig) FROM functions
    UNION SELECT 'SECURITY DEFINER' FROM functions WHERE prosecdef
    UNION SELECT 'SECURITY DEFINER' FROM parts WHERE classid = 'pg_rewrite'::regclass
    UNION SELECT quote_ident(proname) FROM pg_proc WHERE oid = ANY (ARRAY(
        SELECT refobjid FROM needed WHERE refclassid = 'pg_proc'::regclass))
    UNION SELECT quote_ident(relname) FROM pg_class WHERE oid = ANY (ARRAY(
        SELECT refobjid FROM needed
        WHERE refclassid = 'pg_class'::regclass AND classid IN ('pg_rewrite'::regclass, 'pg_proc'::regclass)))
"""
# Both tables of the foreign keys from or to the tables $1, if $3 or if the key or its column has one of the names $2.
_KEY_TABLES = """
    SELECT unnest(ARRAY[conrelid, confrelid]) FROM pg_constraint
    WHERE contype = 'f' AND oid = ANY (ARRAY(
        SELECT objid FROM pg_depend
        WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY ($1) AND classid = 'pg_constraint'::regclass
          AND ($3 OR (SELECT conname FROM pg_constraint WHERE oid = objid) = ANY ($2::text[])
                  OR (SELECT attname FROM pg_attribute WHERE attrelid = refobjid AND attnum = refobjsubid) = ANY ($2))))
"""


@dataclass(slots=True)
class Reach:
    code: str  # that the statements can run
    relations: set[int] = field(default_factory=set)  # that they can query, apart from dynamic SQL
    bodies: str = ""  # the part of the code that comes from the catalog

    def has(self, pattern: str) -> bool:
        """Return whether the pattern occurs in the code, apart from comment lines, policies, REVOKE and RAISE."""
        return re.search(pattern, _NOT_EXECUTED.sub("", self.code), re.IGNORECASE) is not None

    @property
    def is_dynamic(self) -> bool:
        return self.has(DYNAMIC_SQL)


async def read_reach(session: Session, statements: Sequence[Statement]) -> Reach:
    """Follow one statement, or a run of INSERTs and UPDATEs."""
    first = statements[0]
    code = ";".join(statement.text if statement.match(_HAS_BODY) else statement.code for statement in statements)
    if first.match(r"ALTER TABLE\b"):  # It fires no triggers, and queries tables only to check foreign keys.
        reach = await follow_code(session, code, set())
        reach.relations |= await _tables_of_checked_keys(session, first)
        return reach
    may_set_path = len(statements) > 1 or bool(first.match(_HAS_BODY))
    return await follow_code(session, code, await find_relations(session, code, any_search_path=may_set_path))


async def follow_code(session: Session, code: str, relations: set[int]) -> Reach:
    """Add the functions, views and triggers behind the code and its relations, until nothing new appears."""
    reach = Reach(code, set(relations))
    seen: set[str] = set()
    while True:
        used = await with_children(session, reach.relations)
        operators = " ".join(set(_OPERATOR.findall(reach.code)))
        rows = await session.fetch(_REACHED_CODE, possible_names(reach.code), used, AUDIT_WRITER, operators)
        bodies = [body for (body,) in rows if body not in seen]
        if not bodies:
            return reach
        seen.update(bodies)
        reach.bodies += "".join(f"\n;{body}" for body in bodies)
        reach.code = code + reach.bodies
        reach.relations |= await find_relations(session, reach.bodies, any_search_path=True)


async def with_children(session: Session, oids: Collection[int]) -> set[int]:
    """Add the tables that a write can spread to: partitions, inheriting tables, and those with a foreign key."""
    all_oids = set(oids)
    parents = set(oids)
    while parents:
        parents = {oid for (oid,) in await session.fetch(_CHILDREN, parents)} - all_oids
        all_oids |= parents
    return all_oids


async def _tables_of_checked_keys(session: Session, alter: Statement) -> set[int]:
    """Return the tables that an ALTER TABLE reads to validate foreign keys."""
    adds_key = alter.match(r".*\bREFERENCES\b(?![^,]*\bNOT VALID$)")
    checks_keys = alter.match(r".*\b(VALIDATE|TYPE|ATTACH|DETACH)\b")
    if not (adds_key or checks_keys):
        return set()
    named = await find_relations(session, alter.code, any_search_path=False)
    tables = set(named) if adds_key else set()
    if checks_keys:
        altered = [table.oid for table in await read_trees(session, named)] if alter.match(r".*\bVALIDATE\b") else named
        all_keys = bool(alter.match(r".*\bPARTITION\b"))
        tables.update(oid for (oid,) in await session.fetch(_KEY_TABLES, altered, possible_names(alter.code), all_keys))
    return tables
