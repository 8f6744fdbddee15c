"""Recognize a copy's source and an earlier copy, by what the server reports and not by a URL.

A line in the database's comment marks a copy, and lists its schemas. The line names the server and the database, so it
is void after a restore elsewhere or a rename. A second line records the copy's sources.
"""

from __future__ import annotations

import contextlib
import json
from dataclasses import dataclass

from matriarch.backup.postgresql.owner.replaced import SchemaObject, read_objects
from matriarch.backup.postgresql.owner.schemas import read_schemas
from matriarch.copies.provenance import DatabaseIdentity, Provenance
from matriarch.copies.request import NOT_COPIED, WAS_SCRUBBED, NeedsConfirmation, source_error
from matriarch.postgres.sql import literal, quote
from matriarch.sql.server import Session

OWN_LARGE_OBJECTS = "pg_largeobject_metadata WHERE pg_has_role(lomowner, 'USAGE')"
OPERATOR_SCHEMAS = frozenset(("matriarch_monitor", "matriarch_pooler", "matriarch_import"))
"""These belong to a server, and are neither copied nor replaced."""

_MARK = "Made by matriarch copy: "
_SCRUBBED = f"{_MARK}scrubbed"
_SOURCES = f"{_MARK}from "
_DATABASE = """
    SELECT system_identifier::text, datname, oid, coalesce(shobj_description(oid, 'pg_database'), '')
    FROM pg_control_system(), pg_database WHERE datname = current_database()
"""


@dataclass(frozen=True, slots=True)
class Destination:
    identity: DatabaseIdentity
    oid: int
    comment: list[str]
    objects: list[SchemaObject]  # all that a copy replaces
    has_large_objects: bool

    @property
    def _prefix(self) -> str:
        return f"{_MARK}{json.dumps([*self.identity, self.oid])} "

    @property
    def copied_schemas(self) -> list[str] | None:
        """The schemas of the earlier copy, or None if this database is not a copy."""
        for line in self.comment:
            if line.startswith(self._prefix):
                with contextlib.suppress(ValueError, TypeError):
                    return list(json.loads(line.removeprefix(self._prefix)))
        return None

    @property
    def provenance(self) -> Provenance:
        return parse_provenance(self.identity, self.comment)

    def check(self, source: Provenance, address: str, *, scrubs: bool, confirmed: bool) -> None:
        """Raise Refused or NeedsConfirmation."""
        subject = f"Database {self.identity.name} at {address}"
        copied = self.copied_schemas
        if self.identity == source.identity:
            raise source_error(subject)
        if self.objects and not confirmed and (objection := self.provenance.objection_to(source)):
            raise NeedsConfirmation(f"{subject} {objection}")
        if _SCRUBBED in self.comment and not scrubs and not confirmed:
            raise NeedsConfirmation(f"{subject} {WAS_SCRUBBED}")
        others = sorted({schema_object.schema for schema_object in self.objects}.difference(copied or ()))
        if self.has_large_objects and copied is None:
            others.append("large objects")
        if others and not confirmed:
            raise NeedsConfirmation(f"{subject} has data in {', '.join(others)}, {NOT_COPIED}")

    def mark_sql(self, source: Provenance, *, scrubbed: bool) -> str:
        lines = [line for line in self.comment if not line.startswith(_MARK)]
        schemas = sorted({"public", *(schema_object.schema for schema_object in self.objects)})
        lines.append(self._prefix + json.dumps(schemas))
        lines.append(_SOURCES + self.provenance.refreshed_from(source).record())
        if scrubbed:
            lines.append(_SCRUBBED)
        comment = "\n".join(lines)
        return f"COMMENT ON DATABASE {quote(self.identity.name)} IS {literal(comment)}"


def parse_provenance(identity: DatabaseIdentity, comment: list[str]) -> Provenance:
    record = next((line.removeprefix(_SOURCES) for line in comment if line.startswith(_SOURCES)), "")
    return Provenance.parse(identity, record)


async def read_provenance(session: Session) -> Provenance:
    ((system, name, _, comment),) = await session.fetch(_DATABASE)
    return parse_provenance(DatabaseIdentity(system, name), comment.splitlines())


async def read_destination(session: Session) -> Destination:
    ((system, name, oid, comment),) = await session.fetch(_DATABASE)
    schemas = {schema.name for schema in await read_schemas(session) if schema.own} - OPERATOR_SCHEMAS
    objects = [schema_object for schema_object in await read_objects(session, schemas) if schema_object.own]
    has_large_objects = await session.fetchval(f"SELECT EXISTS (SELECT FROM {OWN_LARGE_OBJECTS})")  # noqa: S608
    return Destination(DatabaseIdentity(system, name), oid, comment.splitlines(), objects, has_large_objects)
