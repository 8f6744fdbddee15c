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
        return [self.portable[object_id] for object_id in required if object_id in self.portable]

    def owned(self) -> list[ObjectId]:
        """Return the objects that the owner can create on a shard, without a superuser's extension."""
        return [object_id for object_id in self.portable if self._can_owner_create(object_id)]

    def _can_owner_create(self, object_id: ObjectId) -> bool:
        if not self.portable[object_id].is_owned:
            return False
        return all(required.is_owned for required in self.required_by([object_id]) if required.kind == "EXTENSION")


async def read_shared_objects(session: Connection) -> SharedObjects:
    async with search_path(session):
        local = {ObjectId(*row[:2]): SharedObject(*row[2:]) for row in await session.fetch(_OBJECTS)}
        dependencies = await read_dependencies(session)
    portable: dict[ObjectId, SharedObject] = {}
    for object_id in reachable(local, dependencies.requirements):
        if object_id in local and dependencies.requirements(object_id) <= portable.keys():
            portable[object_id] = local.pop(object_id)
    return SharedObjects(portable, local, dependencies)


def changes(before: SharedObjects, after: SharedObjects, tables: list[ObjectId]) -> Iterator[str]:
    """Yield the statements that repeat a change on a shard, which may lack the object.

    An object with a new definition is created again. Raises UnsupportedError if one of the sharded tables uses it.
    """
    remaining = {**after.portable, **after.local}
    in_use = reachable(tables, after.dependencies.requirements)
    not_dropped = dict(before.portable)
    for object_id, old in reversed(list(before.portable.items())):
        new = remaining.get(object_id)
        if new is not None and (old.schema, old.definition) == (new.schema, new.definition):
            continue
        if object_id in in_use:
            raise UnsupportedError(f"The shards cannot follow this change of {old.qualified} by a DO block or function")
        yield f"DROP {old.kind} IF EXISTS {old.qualified}"
        del not_dropped[object_id]
    for object_id, old in not_dropped.items():
        for statement in _alter(old, remaining[object_id]):
            yield _ignoring("undefined_object OR invalid_schema_name", statement)
    yield from (after.portable[object_id].create() for object_id in after.owned() if object_id not in not_dropped)


def _alter(old: SharedObject, new: SharedObject) -> Iterator[str]:
    if old.name != new.name:
        yield f"ALTER {old.kind} {old.qualified} RENAME TO {quote(new.name)}"
    old_labels = dict(old.labels)
    alter = f"ALTER TYPE {new.qualified}"
    position = ""
    for oid, label in new.labels:
        if old_labels.get(oid, label) != label:
            yield f"{alter} RENAME VALUE {literal(old_labels[oid])} TO {literal(label)}"
    for oid, label in reversed(new.labels):
        if oid not in old_labels:
            yield f"{alter} ADD VALUE IF NOT EXISTS {literal(label)}{position}"
        position = f" BEFORE {literal(label)}"


def _ignoring(conditions: str, statement: str) -> str:
    return "DO " + literal(f"BEGIN {statement}; EXCEPTION WHEN {conditions} THEN END")
