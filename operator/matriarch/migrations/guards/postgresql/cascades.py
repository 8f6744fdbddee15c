"""Find the triggers, policies and other objects that CASCADE or a table rebuild drops without naming them.

PostgreSQL mentions them only in a notice, which is translated, shortened, and can be switched off. The catalog is
therefore compared before and after each statement that can cascade. For the usual statements, that covers only what
depends on the objects that they name. No table is read.

A dropped table counts as rebuilt once another table has its name.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace

from matriarch.migrations.guards.losses import Loss, LossKind
from matriarch.migrations.guards.postgresql.names import find_relations, possible_names
from matriarch.migrations.guards.postgresql.replaced_tables import (
    TableProtection,
    lost_by_replacement,
    read_protections,
)
from matriarch.migrations.statements import IDENTIFIER, Statement
from matriarch.sql.server import Session

# In a foreign key or a TRUNCATE, the word concerns rows.
_CASCADE = re.compile(r"\bDROP\b.*?(?<!DELETE )(?<!UPDATE )\bCASCADE\b", re.IGNORECASE | re.DOTALL)
_CASCADING_DROP = re.compile(r"\bDROP\s[^;]*?\bCASCADE\b", re.IGNORECASE)
_DROP_TABLE = re.compile(r"\bDROP\s+TABLE\b", re.IGNORECASE)
# Such code can take a table's name away, or change its protection.
_CHANGES_PROTECTION = re.compile(
    r"\b(DROP\s+(TABLE|OWNED)|CASCADE|RENAME|SET\s+SCHEMA|POLICY|ROW\s+LEVEL)\b", re.IGNORECASE
)
_NOT_REBUILT = ("Trigger", "Policy", "Rule")  # CREATE TABLE cannot define these.
_NAMES_ITS_OBJECTS = (
    r"(ALTER TABLE|DROP (TABLE|(MATERIALIZED )?VIEW|INDEX|SEQUENCE|TRIGGER|POLICY|RULE"
    r"|TYPE|DOMAIN|FUNCTION|PROCEDURE|SCHEMA))\b(?!.*\bU&)"
)
# The list of names after DROP and a kind, up to ON, the next action of an ALTER TABLE, or the statement's end.
_NAMES = r"(?:\s+IF\s+EXISTS)?((?:[^;,]|,(?!\s*(?:DROP|ADD|ALTER)\b))*?)(?=\bON\b|[;,]\s*(?:DROP|ADD|ALTER)\b|;|$)"
_EXPLICIT_DROPS = {
    "Default": rf"({IDENTIFIER}|%\S+|')\s*DROP\s+DEFAULT\b",
    "GeneratedColumn": rf"\bDROP\s+(?:COLUMN\s+)?(?:IF\s+EXISTS\s+)?({IDENTIFIER}|[%'])",
}

# Each object has a place (its table, domain or schema), and may also belong to columns of that table. Copies on
# partitions, the indexes of constraints, and what extensions and the operator manage are left out.
# `p` looks up the place's schema and name. `links` has the object's columns, and whether it is part of another object.
# $1 limits the result to these OIDs, and $2 to these places, unless they are NULL. OIDs below 16384 are built in.
_OBJECTS = """
    WITH objects(kind, class, id, place, name) AS (
        SELECT 'Trigger', tableoid, oid, tgrelid, tgname FROM pg_trigger
            WHERE tgname !~ '^matriarch_' AND NOT tgisinternal
        UNION ALL SELECT 'Policy', tableoid, oid, polrelid, polname FROM pg_policy
        UNION ALL SELECT 'Rule', tableoid, oid, ev_class, rulename FROM pg_rewrite
        UNION ALL SELECT 'Constraint', tableoid, oid, greatest(conrelid, contypid), conname FROM pg_constraint
            WHERE contype NOT IN ('n', 't') AND conislocal
        UNION ALL SELECT 'Index', c.tableoid, c.oid, indrelid, relname
            FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE relkind IN ('i', 'I')
        UNION ALL SELECT 'View', tableoid, oid, relnamespace, relname FROM pg_class WHERE relkind IN ('v', 'm')
        UNION ALL SELECT CASE attgenerated WHEN '' THEN 'Default' ELSE 'GeneratedColumn' END,
                         CASE attgenerated WHEN '' THEN d.tableoid END, d.oid, adrelid, attname
            FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE attislocal
    )
    SELECT kind, id, place, o.name, concat_ws('.', nullif(nspname, 'public'), coalesce(p.name, o.name)), links.columns
    FROM objects o, LATERAL (
        SELECT relnamespace, relname FROM pg_class WHERE oid = place AND oid >= 16384
        UNION ALL SELECT typnamespace, typname FROM pg_type WHERE oid = place AND typtype = 'd'
        UNION ALL SELECT place, NULL WHERE kind = 'View'
        LIMIT 1
    ) p(schema, name) JOIN pg_namespace n ON n.oid = p.schema, LATERAL (
        SELECT array_agg(refobjsubid) FILTER (WHERE deptype = 'a' AND refobjid = place AND refobjsubid > 0) AS columns,
               bool_or(deptype IN ('i', 'P', 'e')) AS is_part
        FROM pg_depend WHERE classid = class AND objid = id) links
    WHERE id >= 16384 AND nspname !~ '^pg_' AND is_part IS NOT TRUE AND ($1::oid[] IS NULL OR id = ANY ($1))
      AND ($2::oid[] IS NULL OR place = ANY ($2))
"""
# The relations $1, and the types, functions and, if $3, schemas that have one of the names $2.
_NAMED_OBJECTS = """
    WITH schemas AS (SELECT tableoid, oid FROM pg_namespace WHERE nspname = ANY ($2::text[]::name[]))
    SELECT 'pg_class'::regclass::oid, unnest($1::oid[])
    UNION SELECT tableoid, oid FROM pg_type WHERE typname = ANY ($2::name[])
        AND (typnamespace IN (SELECT oid FROM schemas) OR pg_type_is_visible(oid))
    UNION SELECT tableoid, oid FROM pg_proc WHERE proname = ANY ($2::name[])
        AND (pronamespace IN (SELECT oid FROM schemas) OR pg_function_is_visible(oid))
    UNION SELECT tableoid, oid FROM schemas WHERE $3
"""
# Dropping a part, such as the rule of a view, also drops the whole.
_DIRECT_DEPENDENTS = """
    SELECT DISTINCT linked.* FROM unnest($1::oid[], $2::oid[]) object(class, id), LATERAL (
        SELECT classid, objid FROM pg_depend WHERE (refclassid, refobjid) = (class, id)
        UNION ALL
        SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (class, id) AND deptype IN ('i', 'e')
        OFFSET 0
    ) linked
"""
# Column 0 stands for the place itself.
_REMAINING_PLACES = """
    SELECT attrelid, greatest(attnum, 0) FROM pg_attribute WHERE attrelid = ANY($1) AND NOT attisdropped
    UNION SELECT oid, 0 FROM pg_type WHERE oid = ANY($1) UNION SELECT oid, 0 FROM pg_namespace WHERE oid = ANY($1)
"""
_IDENTITY_COLUMNS = """
    SELECT attrelid, attname FROM pg_attribute WHERE attrelid = ANY($1) AND attidentity <> '' AND NOT attisdropped
"""
_TABLES_BY_LABEL = """
    SELECT label, c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace,
         concat_ws('.', nullif(nspname, 'public'), relname) label
    WHERE relkind IN ('r', 'p') AND label = ANY($1)
"""


@dataclass(frozen=True, slots=True)
class _SchemaObject:
    kind: LossKind
    oid: int
    place: int  # the OID of its table, domain or schema
    name: str
    label: str  # of its table or domain, or of a view itself
    columns: list[int] | None

    @property
    def key(self) -> tuple[str, int, str]:
        """An object that is created again has the same key."""
        return self.kind, self.place, self.name

    def as_loss(self) -> Loss:
        return Loss(self.kind, self.label, None if self.kind == "View" else self.name)

    def is_dropped_by_name(self, code: str) -> bool:
        """Return whether the code drops this object explicitly, and not only through a cascade."""
        pattern = _EXPLICIT_DROPS.get(self.kind, rf"\bDROP\s+(?:MATERIALIZED\s+)?{self.kind}\b{_NAMES}")
        named = rf"(?<!\w){re.escape(self.name)}(?!\w)|^\s*[%']"  # Dynamic SQL may lack the name.
        return any(re.search(named, names, re.IGNORECASE) for names in re.findall(pattern, code, re.IGNORECASE))


class CascadeWatch:
    """Follows one deploy. Methods raise asyncpg's errors."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._existing_oids: set[int] = set()
        self._existing_keys: set[tuple[str, int, str]] = set()
        self._rebuildable: dict[int, str] = {}  # the tables whose rebuild would lose something, with their first labels
        self._secured: dict[str, TableProtection] = {}  # what a table with each label is expected to have
        self._may_replace = False  # Until a statement can, the protected tables are not read again.
        self._replaced: list[Loss] = []
        self._dropped: list[_SchemaObject] = []
        self._reported: list[Loss] = []

    async def start(self) -> None:
        """Only objects that exist now can be lost."""
        existing = await self._read_objects()
        self._existing_oids = {obj.oid for obj in existing}
        self._existing_keys = {obj.key for obj in existing}
        self._rebuildable = {obj.place: obj.label for obj in existing if obj.kind in _NOT_REBUILT}
        tables = await read_protections(self._session)
        self._secured = {label: table for label, table in tables.items() if table.restricts_rows}

    @asynccontextmanager
    async def around(self, statement: Statement, bodies: str) -> AsyncIterator[None]:
        """Observe a statement, which the block executes. `bodies` has the functions that it can call."""
        if _CHANGES_PROTECTION.search(statement.text + bodies):
            self._may_replace = True
        code = _dropping_code(statement, bodies)
        may_rebuild = self._rebuildable and _DROP_TABLE.search(code)
        if not may_rebuild and not (self._existing_oids and _CASCADE.search(code)):
            yield
            return
        at_risk = None if _CASCADE.search(bodies) else await self._read_dependents(statement)
        before = [obj for obj in await self._read_objects(at_risk) if self._has_existed(obj)]
        yield
        remaining = {obj.oid for obj in await self._read_objects(at_risk)}
        self._dropped += [obj for obj in before if obj.oid not in remaining and not obj.is_dropped_by_name(code)]

    async def predict(self, statement: Statement, bodies: str) -> list[Loss]:
        """Return what depends on the objects that a block drops with CASCADE, as far as its code names them."""
        code = _dropping_code(statement, bodies)
        at_risk: list[int] = []
        for drop in _CASCADING_DROP.findall(code):
            at_risk += await self._read_dependents(Statement(statement.line, drop, " ".join(drop.split()))) or ()
        objects = await self._read_objects(at_risk) if at_risk else []
        return [
            obj.as_loss()
            for obj in objects
            if self._has_existed(obj) and obj.place not in at_risk and not obj.is_dropped_by_name(code)
        ]

    async def read_new_losses(self) -> list[Loss]:
        """Return the losses since the last call. Call this at the end of each step."""
        earlier = self._reported
        await self._follow_rebuilds()
        await self._follow_replacements()
        self._reported = await self.read_losses()
        return [loss for loss in self._reported if loss not in earlier]

    async def read_losses(self) -> list[Loss]:
        """Return what was dropped so far, unless it was rolled back or created again."""
        dropped = await self._whose_place_remains(self._dropped)
        if not dropped:
            return self._replaced
        places = [obj.place for obj in dropped]
        present = await self._read_objects(places=places)
        oids = {obj.oid for obj in present}
        keys = {obj.key for obj in present}
        # An identity replaces the default of a serial column.
        keys |= {("Default", table, column) for table, column in await self._session.fetch(_IDENTITY_COLUMNS, places)}
        missing = [obj.as_loss() for obj in dropped if obj.oid not in oids and obj.key not in keys]
        return list(dict.fromkeys(missing + self._replaced))

    async def _follow_replacements(self) -> None:
        """Compare the tables that have a protected table's name with that table, as an earlier step has left it."""
        if not self._secured or not self._may_replace:
            return
        tables = await read_protections(self._session, self._secured.values())
        self._replaced = list(lost_by_replacement(self._secured, tables))
        lacking = {loss.table for loss in self._replaced}
        oids = {table.oid for table in self._secured.values()}
        for label, table in tables.items():
            if label not in lacking and (label in self._secured or table.oid in oids):
                self._secured[label] = table

    async def _follow_rebuilds(self) -> None:
        """Expect the objects of a dropped table on the table that has taken its last name, or its first."""
        candidates = [obj for obj in self._dropped if obj.kind in _NOT_REBUILT and obj.place in self._rebuildable]
        placed = {obj.place for obj in await self._whose_place_remains(candidates)}
        homeless = [obj for obj in candidates if obj.place not in placed]
        if not homeless:
            return
        labels = [label for obj in homeless for label in (obj.label, self._rebuildable[obj.place])]
        tables = {row[0]: row[1] for row in await self._session.fetch(_TABLES_BY_LABEL, labels)}
        for obj in homeless:
            label = obj.label if obj.label in tables else self._rebuildable[obj.place]
            if tables.get(label, obj.place) != obj.place:
                successor = replace(obj, place=tables[label], label=label, columns=None)
                self._dropped[self._dropped.index(obj)] = successor
                self._existing_keys.add(successor.key)
                if secured := self._secured.get(self._rebuildable[obj.place]):  # It may have been renamed first.
                    self._secured.setdefault(label, replace(secured, name=label.rpartition(".")[2]))
                self._rebuildable[successor.place] = label

    async def _whose_place_remains(self, objects: list[_SchemaObject]) -> list[_SchemaObject]:
        """Leave out the objects that were dropped as part of their table or column."""
        rows = await self._session.fetch(_REMAINING_PLACES, [obj.place for obj in objects]) if objects else []
        places = set(map(tuple, rows))
        return [obj for obj in objects if all((obj.place, column) in places for column in obj.columns or [0])]

    def _has_existed(self, obj: _SchemaObject) -> bool:
        return obj.oid in self._existing_oids or obj.key in self._existing_keys

    async def _read_dependents(self, statement: Statement) -> list[int] | None:
        """Return the objects that the statement can drop, or None if that could be any."""
        if not statement.match(_NAMES_ITS_OBJECTS):
            return None
        relations = await find_relations(self._session, statement.code, any_search_path=False)
        drops_schema = bool(statement.match(r"DROP SCHEMA\b"))
        drops_others = drops_schema or statement.match(r"DROP (TYPE|DOMAIN|FUNCTION|PROCEDURE)\b")
        names = possible_names(statement.code) if drops_others else set()
        rows = await self._session.fetch(_NAMED_OBJECTS, relations, names, drops_schema)

        # Follow pg_depend from the named objects until nothing new appears.
        dependents: set[tuple[int, int]] = set()
        while added := {(catalog, oid) for catalog, oid in rows} - dependents:
            dependents |= added
            catalogs, oids = zip(*added, strict=True)
            rows = await self._session.fetch(_DIRECT_DEPENDENTS, catalogs, oids)
        return [oid for _, oid in dependents]

    async def _read_objects(
        self, among: list[int] | None = None, places: list[int] | None = None
    ) -> list[_SchemaObject]:
        return [_SchemaObject(*row) for row in await self._session.fetch(_OBJECTS, among, places)]


def _dropping_code(statement: Statement, bodies: str) -> str:
    """Return the code in which a DROP would be executed, rather than only defined."""
    if statement.match(r"(DROP|ALTER)\b"):
        return statement.code + bodies
    return statement.text + bodies if statement.match(r"(DO|CALL|SELECT)\b") else ""
