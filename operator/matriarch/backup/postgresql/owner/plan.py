"""Decide what an owner's restore does with each statement of a dump. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from enum import Enum, auto

from matriarch.backup.postgresql.owner.entries import DumpStatement
from matriarch.postgres.providers import LeftOut

# These describe the user's tables in catalogs of their own, which an owner cannot restore.
NEED_SUPERUSER = {"timescaledb", "age", "citus"}
# The dump's own transaction around large objects would commit the restore halfway. The session sets its own timeouts.
_IGNORED = re.compile(r"\\|(BEGIN|COMMIT) ;|SET \w+_timeout |RESET SESSION AUTHORIZATION ")
_SETTING = re.compile(r"SET |SELECT pg_catalog \. set_config ")
_OWNER = re.compile(r"ALTER .* OWNER TO \S+ ;")
_OPTIONAL = ("PUBLICATION TABLE", "PUBLICATION TABLES IN SCHEMA")
_LAST = ("ACL", "MATERIALIZED VIEW DATA")  # An owner may have revoked privileges of its own that the load needs.
_ATTRIBUTES = ("ACL", "COMMENT", "SECURITY LABEL")


class LoadAction(Enum):
    RUN = auto()
    TRY = auto()  # A failure is a warning.
    TRY_LAST = auto()  # The same, after all objects exist.
    SET_OWNER = auto()
    IGNORE = auto()
    REPORT_SKIPPED = auto()
    REPORT_OWNER = auto()
    REPORT_GRANTOR = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreScope:
    schemas: frozenset[str]  # to restore
    existing_schemas: frozenset[str]
    roles: frozenset[str]  # whose privileges the restoring role has
    other_owners: frozenset[tuple[str, str]]  # (schema, role) for the objects that stay in the restored schemas
    same_database: bool  # The backup is of this very database.
    left_out: LeftOut = field(default_factory=LeftOut)


def action_for(statement: DumpStatement, scope: RestoreScope) -> LoadAction:
    entry = statement.entry
    outline = statement.outline
    if _IGNORED.match(outline):
        return LoadAction.IGNORE
    if outline.startswith("SET SESSION AUTHORIZATION "):
        return LoadAction.REPORT_GRANTOR if entry.schema in scope.schemas else LoadAction.IGNORE
    if _SETTING.match(outline):
        return LoadAction.RUN
    if entry.schema is not None and entry.schema not in scope.schemas:
        return LoadAction.IGNORE  # The schema as a whole is reported.
    if entry.kind == "MATERIALIZED VIEW DATA" and not outline.startswith("REFRESH "):
        return LoadAction.IGNORE  # It surrounds saved rows, which only a superuser can load.
    if entry.kind == "DEFAULT ACL":
        unchanged = scope.same_database and (entry.schema is None or entry.owner not in scope.roles)
        return LoadAction.IGNORE if unchanged else LoadAction.TRY_LAST
    if entry.schema is None and not entry.kind.startswith("BLOB") and not entry.name.startswith("LARGE OBJECT"):
        return _database_wide(statement, scope)
    if entry.of_schema:
        if scope.same_database and entry.owner in scope.roles and _OWNER.fullmatch(outline):
            return LoadAction.SET_OWNER
        if entry.schema in scope.existing_schemas and (
            entry.kind == "SCHEMA" or (scope.same_database and entry.owner not in scope.roles)
        ):
            return LoadAction.IGNORE
        if entry.kind != "SCHEMA":
            return LoadAction.TRY_LAST
    elif (entry.schema, entry.owner) in scope.other_owners:
        return LoadAction.IGNORE if entry.kind in _ATTRIBUTES else LoadAction.REPORT_SKIPPED
    if _OWNER.fullmatch(outline):
        return LoadAction.SET_OWNER if entry.owner in scope.roles else LoadAction.REPORT_OWNER
    if entry.kind in _LAST:
        return LoadAction.TRY_LAST
    may_depend = scope.left_out and (entry.is_dispensable or entry.kind == "COMMENT")
    return LoadAction.TRY if entry.kind in _OPTIONAL or may_depend else LoadAction.RUN


def _database_wide(statement: DumpStatement, scope: RestoreScope) -> LoadAction:
    entry = statement.entry
    if not entry.kind:  # Written by the backup, before pg_dump's output.
        return LoadAction.IGNORE if scope.same_database else LoadAction.TRY
    if entry.kind == "EXTENSION" and entry.name in scope.left_out.extensions:
        return LoadAction.REPORT_SKIPPED
    if entry.kind in ("EXTENSION", "CAST") or (entry.kind == "PUBLICATION" and entry.owner in scope.roles):
        return LoadAction.TRY
    return LoadAction.IGNORE if entry.kind in _ATTRIBUTES else LoadAction.REPORT_SKIPPED
