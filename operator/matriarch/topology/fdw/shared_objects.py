"""Derive the shards' schemas, extensions, collations and types from the coordinator's catalog.

A plain statement about such an object is repeated on the shards. This module covers the objects that have no such
statement: those from before the first sharded table, and those that a DO block or a function creates or changes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from matriarch.postgres.sql import literal, quote
from matriarch.sql.sessions import Connection
from matriarch.topology.fdw.dependencies import Dependencies, ObjectId, reachable, read_dependencies, search_path
from matriarch.topology.fdw.migration_rules import UnsupportedError

_OBJECTS = """
WITH objects(catalog, oid, owner, kind, namespace, name, definition) AS (
    SELECT tableoid, oid, nspowner, 'SCHEMA', 0::oid, nspname, '' FROM pg_namespace
    WHERE nspname !~ '^(pg_.*|matriarch_(fdw|templates|scratch|b[0-9]+))$'
    UNION ALL
    SELECT tableoid, oid, extowner, 'EXTENSION', 0, extname, 'SCHEMA ' || extnamespace::regnamespace FROM pg_extension
    UNION ALL
    SELECT tableoid, oid, collowner, 'COLLATION', collnamespace, collname, '(' || concat_ws(', ',
        'provider = ' || CASE collprovider WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END,
        'deterministic = ' || collisdeterministic, 'lc_collate = ' || quote_literal(collcollate),
        'lc_ctype = ' || quote_literal(collctype), 'locale = ' || quote_literal(to_jsonb(c) ->> 'colllocale'),
        'rules = ' || quote_literal(to_jsonb(c) ->> 'collicurules')) || ')'
    FROM pg_collation c
    UNION ALL
    SELECT tableoid, oid, typowner, CASE typtype WHEN 'd' THEN 'DOMAIN' ELSE 'TYPE' END, typnamespace, typname,
        CASE typtype WHEN 'e' THEN 'AS ENUM'
        WHEN 'd' THEN concat('AS ', format_type(typbasetype, typtypmod),
            ' COLLATE ' || nullif(typcollation, 0)::regcollation, ' DEFAULT (' || pg_get_expr(typdefaultbin, 0) || ')',
            CASE WHEN typnotnull THEN ' NOT NULL' END,
            (SELECT string_agg(format(' CONSTRAINT %I CHECK (%s)', conname,
                CASE WHEN convalidated THEN pg_get_expr(conbin, 0) ELSE 'true' END), '' ORDER BY conname)
                FROM pg_constraint WHERE contypid = t.oid AND contype = 'c'))
        WHEN 'r' THEN (
            SELECT concat('AS RANGE (subtype = ', rngsubtype::regtype, ', multirange_type_name = ',
                rngmultitypid::regtype, ', subtype_opclass = ', opcnamespace::regnamespace, '.', quote_ident(opcname),
                ', collation = ' || nullif(rngcollation, 0)::regcollation, ')')
            FROM pg_range JOIN pg_opclass o ON o.oid = rngsubopc WHERE rngtypid = t.oid)
        ELSE (
            SELECT concat('AS (', string_agg(concat(quote_ident(attname), ' ', format_type(atttypid, atttypmod),
                ' COLLATE ' || nullif(attcollation, 0)::regcollation), ', ' ORDER BY attnum), ')')
            FROM pg_attribute WHERE attrelid = typrelid AND NOT attisdropped) END
    FROM pg_type t WHERE typtype IN ('e', 'd', 'r') OR typrelid IN (SELECT oid FROM pg_class WHERE relkind = 'c')
)
SELECT catalog::regclass::text, o.oid, kind, nspname, name, definition, pg_has_role(owner, 'USAGE'),
    ARRAY(SELECT (e.oid, enumlabel::text) FROM pg_enum e WHERE enumtypid = o.oid ORDER BY enumsortorder)
FROM objects o LEFT JOIN pg_namespace n ON n.oid = namespace
WHERE o.oid >= 16384 AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (catalog, o.oid, 'e'))
"""


@dataclass(frozen=True, slots=True)
class SharedObject:
    kind: str  # as in CREATE
    schema: str | None
    name: str
    definition: str
    is_owned: bool  # by the session's role
    labels: list[tuple[int, str]]  # of an enum, in order, with their OIDs

    @property
    def qualified(self) -> str:
        return quote(*filter(None, (self.schema, self.name)))

    def create(self) -> str:
        label_list = ", ".join(literal(label) for _, label in self.labels)
        labels = f" ({label_list})" if self.definition == "AS ENUM" else ""
        statement = f"CREATE {self.kind} {self.qualified} {self.definition}{labels}"
        return _ignoring("duplicate_object OR duplicate_schema", statement)


@dataclass(frozen=True, slots=True)
class SharedObjects:
    portable: Mapping[ObjectId, SharedObject]  # in the order of creation
    local: Mapping[ObjectId, SharedObject]  # These need something that shards lack, such as a function.
    dependencies: Dependencies

    def required_by(self, users: list[ObjectId]) -> list[SharedObject]:
        required = reachable(users, self.dependencies.requirements)
        return [self.portable[each] for each in required if each in self.portable]

    def owned(self) -> list[ObjectId]:
        """Return the objects that the owner can create on a shard, without a superuser's extension."""
        return [
            each
            for each, found in self.portable.items()
            if found.is_owned and all(used.is_owned or used.kind != "EXTENSION" for used in self.required_by([each]))
        ]


async def read_shared_objects(session: Connection) -> SharedObjects:
    async with search_path(session):
        local = {ObjectId(*row[:2]): SharedObject(*row[2:]) for row in await session.fetch(_OBJECTS)}
        dependencies = await read_dependencies(session)
    portable: dict[ObjectId, SharedObject] = {}
    for each in reachable(local, dependencies.requirements):
        if each in local and dependencies.requirements(each) <= portable.keys():
            portable[each] = local.pop(each)
    return SharedObjects(portable, local, dependencies)


def changes(before: SharedObjects, after: SharedObjects, tables: list[ObjectId]) -> Iterator[str]:
    """Yield the statements that repeat a change on a shard, which may lack the object.

    An object with a new definition is created again. Raises UnsupportedError if one of the sharded tables uses it.
    """
    remaining = {**after.portable, **after.local}
    in_use = reachable(tables, after.dependencies.requirements)
    kept = dict(before.portable)
    for each, old in reversed(list(before.portable.items())):
        new = remaining.get(each)
        if new is not None and (old.schema, old.definition) == (new.schema, new.definition):
            continue
        if each in in_use:
            raise UnsupportedError(f"The shards cannot follow this change of {old.qualified} by a DO block or function")
        yield f"DROP {old.kind} IF EXISTS {old.qualified}"
        del kept[each]
    for each, old in kept.items():
        yield from (_ignoring("undefined_object OR invalid_schema_name", s) for s in _alter(old, remaining[each]))
    yield from (after.portable[each].create() for each in after.owned() if each not in kept)


def _alter(old: SharedObject, new: SharedObject) -> Iterator[str]:
    if old.name != new.name:
        yield f"ALTER {old.kind} {old.qualified} RENAME TO {quote(new.name)}"
    known = dict(old.labels)
    alter = f"ALTER TYPE {new.qualified}"
    position = ""
    for oid, label in new.labels:
        if known.get(oid, label) != label:
            yield f"{alter} RENAME VALUE {literal(known[oid])} TO {literal(label)}"
    for oid, label in reversed(new.labels):
        if oid not in known:
            yield f"{alter} ADD VALUE IF NOT EXISTS {literal(label)}{position}"
        position = f" BEFORE {literal(label)}"


def _ignoring(conditions: str, statement: str) -> str:
    return "DO " + literal(f"BEGIN {statement}; EXCEPTION WHEN {conditions} THEN END")
