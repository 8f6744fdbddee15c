"""Leave a provider's objects out of a logical restore, by the rules of an import, and name each omission.

Without an option, that covers only what cannot work on another server: the provider's own extensions and event
triggers, and grants on objects that the target's version of an extension lacks. The application's objects that depend
on something are left out only if the user has excluded it.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from dataclasses import replace

from matriarch.backup.postgresql.load.errors import RejectedStatement
from matriarch.backup.postgresql.logical.roles import SKIP_MARKER
from matriarch.backup.postgresql.logical.sql_statements import Statement
from matriarch.backup.postgresql.owner.entries import DumpEntry, identifiers, read_entry
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.providers import PROVIDER_EXTENSION, PROVIDER_ROLE, LeftOut
from matriarch.repository.manifest_body import Database
from matriarch.sql.server import Session

# A sharded cluster detaches these from the extension, so they are dumped although CREATE EXTENSION creates them.
_CITUS_VIEWS = {("VIEW", "public", "citus_tables"), ("VIEW", "public", "citus_schemas")}
_IF_PRESENT = b"""DO $%(tag)s_$ BEGIN
    EXECUTE $%(tag)s$%(sql)s$%(tag)s$;
EXCEPTION WHEN undefined_function OR undefined_table OR undefined_column OR undefined_object OR invalid_schema_name THEN
    RAISE WARNING '%(marker)s%% (%%)', $%(tag)s$%(name)s$%(tag)s$, SQLERRM;
END $%(tag)s_$;
"""


def exclude(databases: Sequence[Database], left_out: LeftOut, warn: Callable[[str], None]) -> list[Database]:
    """Return the manifest's entries as if the backup had omitted what the user excludes."""
    unknown_extensions = set(left_out.extensions)
    tables = []
    for database in databases:
        unknown_extensions.difference_update(database.extensions)
        tables += [table for table in database.tables if table.schema in left_out.schemas]

    if unknown_extensions:
        raise Refused(f"The backup has no extension {min(unknown_extensions)} to leave out.", reason=Reason.BAD_SPEC)
    if tables:
        names = ", ".join(f"{table.schema}.{table.name} ({table.rows} rows)" for table in tables)
        warn(f"These tables are left out: {names}.")
    return [_without(database, left_out) for database in databases]


def _without(database: Database, left_out: LeftOut) -> Database:
    schemas = left_out.schemas
    return replace(
        database,
        tables=tuple(table for table in database.tables if table.schema not in schemas),
        sequences=tuple(sequence for sequence in database.sequences if sequence.schema not in schemas),
        extensions=tuple(name for name in database.extensions if name not in left_out.extensions),
        omitted_schemas=tuple(dict.fromkeys((*database.omitted_schemas, *schemas))),
    )


class DumpFilter:
    """Follows the statements of one database's dump, in order."""

    def __init__(
        self, database: Database, given: LeftOut, unavailable: set[str], warn: Callable[[str], None], *, is_moved: bool
    ) -> None:
        """`is_moved` means that the target is not one of the provider's servers."""
        self._database = database
        self._given = given
        self._warn = warn
        self._is_moved = is_moved
        self._extensions = {*given.extensions, *filter(PROVIDER_EXTENSION.match, unavailable)}
        self._entry = DumpEntry()
        self._created: set[tuple[str | None, str]] = {(table.schema, table.name) for table in database.tables}
        self._extensions_in: dict[str | None, set[str]] = {}  # by schema
        self._omitted: set[str] = set()

    def skips(self, statement: Statement) -> bool:
        entry = self._entry = read_entry(statement.comments.decode(errors="replace"), strict=False) or self._entry
        if statement.outline.startswith((b"\\", b"SET ", b"RESET ", b"SELECT pg_catalog . set_config ")):
            return False
        if "citus" in self._database.extensions and (entry.kind, entry.schema, entry.name) in _CITUS_VIEWS:
            return True
        if statement.outline.startswith(b"COPY ") and b" pg_temp . " not in statement.outline:
            _, schema, name, *_ = identifiers(statement.sql.decode(errors="replace"))  # It may have no comment.
            entry = self._entry = DumpEntry(name, "TABLE DATA", schema)
        elif statement.outline.startswith(b"CREATE EXTENSION "):
            schema = "cron" if entry.name == "pg_cron" else identifiers(statement.sql.decode(errors="replace"))[-1]
            self._extensions_in.setdefault(schema, set()).add(entry.name)
        elif statement.outline.startswith(b"CREATE "):
            self._created.add((entry.schema, entry.name.partition("(")[0]))
        if entry.schema in self._given.schemas:
            name = f"schema {entry.schema}"
        elif (
            self._is_of_omitted_extension(entry)
            or (entry.kind == "EXTENSION" and entry.name in self._extensions)
            or (entry.kind == "EVENT TRIGGER" and self._is_moved and PROVIDER_ROLE.match(entry.owner))
        ):
            name = str(entry)
        else:
            return entry.kind == "COMMENT" and entry.name.lower() in self._omitted
        if name not in self._omitted:
            self._omitted.add(name)
            self._warn(f"The {name} of {self._database.name} is left out.")
        return True

    def if_present(self, statement: Statement, sql: bytes) -> bytes:
        """Make a missing object a warning, if this statement may lack one. `sql` is its rewritten text."""
        entry = self._entry
        is_partial = bool(self._omitted or self._given)
        if entry.kind == "ACL" and entry.schema and not entry.of_schema:
            may_lack = is_partial or self._created.isdisjoint((entry.schema, n) for n in identifiers(entry.name)[1:2])
        else:
            may_lack = is_partial and entry.kind in ("ACL", "COMMENT", "SEQUENCE SET")
        if not (may_lack or (self._given and entry.is_dispensable)) or not statement.outline.startswith(
            (b"GRANT ", b"REVOKE ", b"CREATE ", b"ALTER ", b"COMMENT ", b"SELECT pg_catalog . setval ")
        ):
            return sql
        name = str(entry).encode("ascii", "replace")  # The dump can have any encoding.
        return _IF_PRESENT % {b"tag": _tag(), b"sql": sql, b"marker": SKIP_MARKER.encode(), b"name": name}

    def refuse_dependent(self, error: Corrupt) -> None:
        """Raise Refused if the load may have failed for lack of an omitted object, which is no damage."""
        absent = LeftOut(self._database.omitted_schemas, (), tuple(self._extensions))
        if absent and isinstance(error, RejectedStatement) and error.lacks_object:
            advice = f"To leave out the foreign keys, views, indexes and triggers that do, add {absent}"
            if absent.arguments == self._given.arguments:
                advice = "Leave out less, or restore as the owner into a database that has it."
            message = f"{error}. The backup is intact, but its objects need something that is left out. {advice}"
            raise Refused(message, reason=Reason.RESTORE_FAILED) from error

    def _is_of_omitted_extension(self, entry: DumpEntry) -> bool:
        """A dump does not say whose configuration table it fills. If its schema leaves a doubt, the load decides."""
        owners = self._extensions_in.get(entry.schema)
        is_configuration = entry.kind == "TABLE DATA" and (entry.schema, entry.name) not in self._created
        return bool(is_configuration and owners and owners <= self._extensions)


async def read_filter(
    session: Session, database: Database, given: LeftOut, origin: str, warn: Callable[[str], None]
) -> DumpFilter:
    """`origin` is the system identifier of the backup's server."""
    ((available, identifier, superuser),) = await session.fetch(
        """SELECT ARRAY(SELECT name FROM pg_available_extensions), system_identifier::text, pg_get_userbyid(10)
           FROM pg_control_system()"""
    )
    is_moved = identifier != origin and not PROVIDER_ROLE.match(superuser)
    return DumpFilter(database, given, set(database.extensions) - set(available), warn, is_moved=is_moved)


def _tag() -> bytes:
    """A random tag, so that a definition cannot contain the closing dollar quote."""
    return f"m{secrets.token_hex(16)}".encode()
