"""Read which objects of a database depend on which, from pg_depend."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

from matriarch.sql.sessions import Connection

# Objects with a lower OID are built in.
_DEPENDENCIES = """
SELECT DISTINCT classid::regclass::text, objid, refclassid::regclass::text, refobjid, deptype::text
FROM pg_depend WHERE refobjid >= 16384 AND (classid, objid) <> (refclassid, refobjid)
"""

# Values of pg_depend.deptype.
_AUTOMATIC = "a"
_INTERNAL = "i"
_EXTENSION = "e"


class ObjectId(NamedTuple):
    catalog: str  # such as pg_class
    oid: int


@dataclass(frozen=True, slots=True)
class Dependencies:
    """An internal object counts as its whole: a row type as its table, an extension's function as the extension."""

    uses: dict[ObjectId, set[ObjectId]] = field(default_factory=lambda: defaultdict(set))
    users: dict[ObjectId, set[ObjectId]] = field(default_factory=lambda: defaultdict(set))
    # The constraints, indexes, defaults and sequences of a table or a domain.
    parts: dict[ObjectId, set[ObjectId]] = field(default_factory=lambda: defaultdict(set))

    def requirements(self, whole: ObjectId) -> set[ObjectId]:
        """Return what a shard needs to create a table or a type, without foreign keys and column defaults."""
        of_parts = {used for part in self.parts[whole] if part.catalog != "pg_attrdef" for used in self.uses[part]}
        of_parts = {used for used in of_parts if used.catalog not in ("pg_class", "pg_constraint")}
        return (self.uses[whole] | of_parts) - {whole}


async def read_dependencies(session: Connection) -> Dependencies:
    edges = [
        (ObjectId(catalog, oid), ObjectId(used_catalog, used_oid), kind)
        for catalog, oid, used_catalog, used_oid, kind in await session.fetch(_DEPENDENCIES)
    ]
    wholes = {user: used for user, used, kind in edges if kind in (_INTERNAL, _EXTENSION)}

    def whole_of(part: ObjectId) -> ObjectId:
        return whole_of(wholes[part]) if part in wholes else part

    dependencies = Dependencies()
    for dependent, referenced, kind in edges:
        user = whole_of(dependent)
        used = whole_of(referenced)
        if user != used:
            dependencies.uses[user].add(used)
            dependencies.users[used].add(user)
            if kind == _AUTOMATIC and user.catalog in ("pg_constraint", "pg_class", "pg_attrdef"):
                dependencies.parts[used].add(user)
    return dependencies


def reachable(start: Iterable[ObjectId], neighbors: Callable[[ObjectId], Iterable[ObjectId]]) -> list[ObjectId]:
    """Return the objects and all that they lead to, each after its neighbors. Pure."""
    seen: set[ObjectId] = set()
    ordered = []

    def visit(objects: Iterable[ObjectId]) -> None:
        for object_id in sorted(objects):
            if object_id not in seen:
                seen.add(object_id)
                visit(neighbors(object_id))
                ordered.append(object_id)

    visit(start)
    return ordered


async def describe(session: Connection, object_id: ObjectId) -> str:
    return str(await session.fetchval("SELECT pg_describe_object($1::text::regclass, $2, 0)", *object_id))


@asynccontextmanager
async def search_path(session: Connection, schema: str = "pg_catalog") -> AsyncIterator[None]:
    """Make the catalog's functions qualify the names of all other schemas. After an error, the caller rolls back."""
    previous = await session.fetchval("SHOW search_path")
    await session.execute(f"SET search_path = {schema}, pg_temp")
    yield
    await session.execute("SELECT set_config('search_path', $1, false)", previous)
