"""Find the triggers, policies and other objects that a statement's CASCADE drops without naming them.

PostgreSQL mentions them only in a notice, which is translated, shortened, and can be switched off. The catalog is
therefore compared before and after each statement that can cascade. No table is read.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from matriarch.migrations.guards.losses import Loss, LossKind
from matriarch.migrations.statements import IDENTIFIER
from matriarch.sql.server import Session

# In a foreign key or a TRUNCATE, the word concerns rows.
_CASCADE = re.compile(r"\bDROP\b.*?(?<!DELETE )(?<!UPDATE )\bCASCADE\b", re.IGNORECASE | re.DOTALL)
_NAMES = r"(?:\s+IF\s+EXISTS)?((?:[^;,]|,(?!\s*(?:DROP|ADD|ALTER)\b))*?)(?=\bON\b|[;,]\s*(?:DROP|ADD|ALTER)\b|;|$)"
_EXPLICIT_DROPS = {
    "Default": rf"({IDENTIFIER}|%\S+|')\s*DROP\s+DEFAULT\b",
    "GeneratedColumn": rf"\bDROP\s+(?:COLUMN\s+)?(?:IF\s+EXISTS\s+)?({IDENTIFIER}|[%'])",
}

# Each object has a place (its table, domain or schema), and may also belong to columns of that table. Copies on
# partitions, the indexes of constraints, and what extensions and the operator manage are left out.
_OBJECTS = """
    WITH objects(kind, class, id, place, name) AS (
        SELECT 'Trigger', tableoid, oid, tgrelid, tgname FROM pg_trigger WHERE tgname !~ '^matriarch_'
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
    ), places(oid, schema, name) AS (
        SELECT oid, relnamespace, relname FROM pg_class WHERE oid >= 16384
        UNION ALL SELECT oid, typnamespace, typname FROM pg_type WHERE typtype = 'd'
        UNION ALL SELECT oid, oid, NULL FROM pg_namespace
    )
    SELECT kind, id, place, o.name, concat_ws('.', nullif(nspname, 'public'), coalesce(p.name, o.name)), links.columns
    FROM objects o JOIN places p ON p.oid = place JOIN pg_namespace n ON n.oid = p.schema, LATERAL (
        SELECT array_agg(refobjsubid) FILTER (WHERE deptype = 'a' AND refobjid = place AND refobjsubid > 0) AS columns,
               bool_or(deptype IN ('i', 'P', 'e')) AS is_part
        FROM pg_depend WHERE classid = class AND objid = id) links
    WHERE id >= 16384 AND nspname !~ '^pg_' AND is_part IS NOT TRUE
"""
# Column 0 stands for the place itself.
_REMAINING_PLACES = """
    SELECT attrelid, greatest(attnum, 0) FROM pg_attribute WHERE attrelid = ANY($1) AND NOT attisdropped
    UNION SELECT oid, 0 FROM pg_type WHERE oid = ANY($1) UNION SELECT oid, 0 FROM pg_namespace WHERE oid = ANY($1)
"""
_IDENTITY_COLUMNS = "SELECT attrelid, attname FROM pg_attribute WHERE attidentity <> '' AND NOT attisdropped"


@dataclass(frozen=True, slots=True)
class _SchemaObject:
    kind: LossKind
    oid: int
    place: int
    name: str
    label: str  # of its table or domain, or of a view itself
    columns: list[int] | None

    @property
    def key(self) -> tuple[str, int, str]:
        """An object that is created again has the same key."""
        return self.kind, self.place, self.name

    def is_dropped_by_name(self, code: str) -> bool:
        pattern = _EXPLICIT_DROPS.get(self.kind, rf"\bDROP\s+(?:MATERIALIZED\s+)?{self.kind}\b{_NAMES}")
        named = rf"(?<!\w){re.escape(self.name)}(?!\w)|^\s*[%']"  # Dynamic SQL may lack the name.
        return any(re.search(named, names, re.IGNORECASE) for names in re.findall(pattern, code, re.IGNORECASE))


class CascadeWatch:
    """Follows one deploy. Methods raise asyncpg's errors."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._existing: list[_SchemaObject] = []
        self._dropped: list[_SchemaObject] = []

    async def start(self) -> None:
        """Only objects that exist now can be lost."""
        self._existing = await self._read_objects()
        self._dropped = []

    @asynccontextmanager
    async def around(self, code: str) -> AsyncIterator[None]:
        """Observe a statement, which the block executes. `code` includes the functions that it can call."""
        if not self._existing or not _CASCADE.search(code):
            yield
            return
        before = await self._read_objects()
        yield
        remaining = {each.oid for each in await self._read_objects()}
        oids = {each.oid for each in self._existing}
        keys = {each.key for each in self._existing}
        dropped = [each for each in before if each.oid not in remaining and (each.oid in oids or each.key in keys)]
        self._dropped += [each for each in await self._with_place(dropped) if not each.is_dropped_by_name(code)]

    async def read_losses(self) -> list[Loss]:
        """Return what cascades have dropped so far, unless it was rolled back or created again."""
        if not self._dropped:
            return []
        present = await self._read_objects()
        oids = {each.oid for each in present}
        keys = {each.key for each in present}
        # An identity replaces the default of a serial column.
        keys |= {("Default", table, column) for table, column in await self._session.fetch(_IDENTITY_COLUMNS)}
        return [
            Loss(each.kind, each.label, None if each.kind == "View" else each.name)
            for each in await self._with_place(self._dropped)
            if each.oid not in oids and each.key not in keys
        ]

    async def _with_place(self, objects: list[_SchemaObject]) -> list[_SchemaObject]:
        """Leave out the objects that were dropped as part of their table or column."""
        rows = await self._session.fetch(_REMAINING_PLACES, [each.place for each in objects]) if objects else []
        places = set(map(tuple, rows))
        return [each for each in objects if all((each.place, column) in places for column in each.columns or [0])]

    async def _read_objects(self) -> list[_SchemaObject]:
        return [_SchemaObject(*row) for row in await self._session.fetch(_OBJECTS)]
