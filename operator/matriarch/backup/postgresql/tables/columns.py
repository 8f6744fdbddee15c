"""Choose the column types of a copy, so that every old value fits and no user's code runs while it is loaded.

A domain becomes its base type. Any other type is kept if the live database is known to read its values as the backup
did, and otherwise becomes text.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.postgres.sql import quote
from matriarch.sql.server import Session

_COLUMNS = """
    SELECT attname, atttypid, atttypmod, nspname, collname
    FROM pg_attribute LEFT JOIN pg_collation c ON c.oid = attcollation AND collname <> 'default'
    LEFT JOIN pg_namespace n ON n.oid = collnamespace
    WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum
"""
_HAS_COLLATION = """
    SELECT true FROM pg_collation JOIN pg_namespace n ON n.oid = collnamespace
    WHERE nspname = $1 AND collname = $2 AND collencoding IN (-1, pg_char_to_encoding(getdatabaseencoding()))
"""
# A table's row type would block ALTER TABLE on that table. The values of regclass and its kin name other objects.
_TYPE = """
    SELECT nspname, typname, typtype::text, typbasetype, typtypmod,
           (SELECT e.oid FROM pg_type e WHERE e.oid = t.typelem AND e.typarray = t.oid),
           ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = t.oid),
           coalesce(parts.oids, '{}'), parts.definition,
           EXISTS (SELECT FROM pg_class WHERE oid = typrelid AND relkind <> 'c')
               OR nspname = 'pg_catalog' AND typname ~ '^(reg|aclitem)'
    FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace, LATERAL (
        SELECT array_agg(atttypid), string_agg(format('%I %s', attname, format_type(atttypid, atttypmod)), ','
                                               ORDER BY attnum)
        FROM (SELECT attnum, attname, atttypid, atttypmod FROM pg_attribute
              WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped
              UNION ALL SELECT 0, 'bound', rngsubtype, -1 FROM pg_range WHERE rngtypid = t.oid) fields
    ) parts (oids, definition)
"""


@dataclass(frozen=True, slots=True)
class CopyColumn:
    name: str
    type: str
    replaced_type: str = ""  # the original type, if the column became text


@dataclass(frozen=True, slots=True)
class _TypeFacts:
    schema: str
    name: str
    kind: str
    base: int
    base_modifier: int
    element: int | None
    labels: list[str]
    parts: list[int]  # the types of a composite's fields, or of a range's bounds
    definition: str | None
    refers_to_objects: bool


async def plan_columns(source: Session, live: Session, table: int) -> list[CopyColumn]:
    columns = []
    for name, oid, modifier, *collation in await source.fetch(_COLUMNS, table):
        live_type = await _live_type(source, live, oid, modifier)
        if live_type is None:
            columns.append(CopyColumn(name, "text", await source.fetchval("SELECT format_type($1, NULL)", oid)))
        elif collation[1] and await live.fetchval(_HAS_COLLATION, *collation):
            columns.append(CopyColumn(name, f"{live_type} COLLATE {quote(*collation)}"))
        else:
            columns.append(CopyColumn(name, live_type))
    return columns


async def _live_type(source: Session, live: Session, oid: int, modifier: int) -> str | None:
    old = await _read_type(source, oid)
    if old.kind == "d":
        return await _live_type(source, live, old.base, old.base_modifier)
    if old.element is not None:
        element = await _live_type(source, live, old.element, modifier)
        return None if element is None or element.endswith("[]") else f"{element}[]"
    if not await _is_unchanged(source, live, oid):
        return None
    return str(await source.fetchval("SELECT format_type($1, $2)", oid, modifier))


async def _is_unchanged(source: Session, live: Session, oid: int) -> bool:
    old = await _read_type(source, oid)
    if old.element is not None:
        return await _is_unchanged(source, live, old.element)
    row = await live.fetchrow(f"{_TYPE} WHERE nspname = $1 AND typname = $2", old.schema, old.name)
    if row is None:
        return False
    new = _TypeFacts(*row)
    return (
        not (old.refers_to_objects or new.refers_to_objects)
        and (old.kind in ("b", "e", "c", "r") or old.schema == "pg_catalog")
        and (old.kind, old.definition, None) == (new.kind, new.definition, new.element)
        and set(old.labels) <= set(new.labels)
        and all([await _is_unchanged(source, live, part) for part in old.parts])
    )


async def _read_type(session: Session, oid: int) -> _TypeFacts:
    (row,) = await session.fetch(f"{_TYPE} WHERE t.oid = $1", oid)
    return _TypeFacts(*row)
