"""Run a dump's statements in one session, so that the result can be compared with the manifest before the commit.

Statements are sent in batches. A batch that fails is rolled back, and its statements then run one at a time, each with
its own retries and warnings.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import asyncpg

from matriarch.backup.postgresql.load.batches import MAX_STATEMENTS, can_batch
from matriarch.backup.postgresql.load.errors import without_row_values
from matriarch.backup.postgresql.load.extension_versions import with_version
from matriarch.backup.postgresql.load.locales import MAY_NAME_LOCALE, TargetLocales
from matriarch.backup.postgresql.owner.entries import DumpStatement, identifiers, read_statements
from matriarch.backup.postgresql.owner.plan import LoadAction, RestoreScope, action_for
from matriarch.common.error_text import safe_error_text
from matriarch.postgres.session_settings import TEXT_OUTPUT, set_sql
from matriarch.postgres.sql import quote
from matriarch.sql.application import ApplicationSettings, adopt_sql, with_function_paths
from matriarch.sql.server import Session

_UNRESOLVED = (asyncpg.UndefinedFunctionError, asyncpg.UndefinedTableError, asyncpg.UndefinedObjectError)
_TRANSIENT = ("08", "40", "53", "55P03", "57")  # SQLSTATEs that are no reason to skip a statement
_RELATIONS = """
    SELECT n.nspname, c.relname, c.relkind = 'm',
           c.oid <> ALL ($1::oid[]) AND c.relkind <> 'm' AND pg_has_role(c.relowner, 'USAGE')
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind NOT IN ('i', 'I', 't')
"""
_MAX_LISTED = 20  # items per warning
_SKIPPED = "Not restored, because they belong to another role, an extension or the whole database"
_REASSIGNED = "The restoring role now owns the objects of these roles, because it cannot act as them"


@dataclass(frozen=True, slots=True)
class _Relation:
    is_materialized_view: bool = False
    is_writable: bool = False


@dataclass(frozen=True, slots=True)
class _Queued:
    sql: str
    run_alone: Callable[[], Awaitable[object]]


class SchemaLoader:
    def __init__(
        self,
        session: Session,
        scope: RestoreScope,
        *,
        settings: ApplicationSettings,
        locales: TargetLocales,
        missing_roles: Collection[str],
        untouched: Sequence[int],
        extension_versions: Mapping[str, str],
    ) -> None:
        """`untouched` has the OIDs of the relations that must not be written."""
        self._session = session
        self._scope = scope
        self._settings = settings
        self._locales = locales
        self._search_path = settings.for_rows()["search_path"]
        self._missing_roles = set(missing_roles)
        self._untouched = untouched
        self._extension_versions = extension_versions
        self._relations: dict[tuple[str | None, str], _Relation] | None = None
        self._batch: list[_Queued] = []
        self._has_path_for_rows = False
        self._last: list[DumpStatement] = []
        self._owners: list[str] = []
        self._notes: defaultdict[str, list[str]] = defaultdict(list)
        self.created_roles: list[str] = []

    async def load(self, text: Iterable[bytes | memoryview]) -> None:
        await self._flush()
        await self._session.execute(adopt_sql(self._settings.for_rows() | {"search_path": ""}))
        statements = read_statements(text)
        while (statement := await asyncio.to_thread(next, statements, None)) is not None:
            if statement.rows is None:
                await self._execute(statement)
            else:
                schema, table, *columns = identifiers(statement.sql)[1:-2]  # COPY … FROM stdin
                if schema == "pg_temp":  # See dump/protected_views.py.
                    schema = statement.entry.schema or ""
                    table = statement.entry.name
                await self.copy(schema, table, columns, statement.rows)
        await self._flush()

    async def copy(self, schema: str, table: str, columns: Sequence[str] | None, rows: Iterator[bytes]) -> None:
        async def pieces() -> AsyncIterator[bytes]:
            while (piece := await asyncio.to_thread(next, rows, None)) is not None:
                yield piece

        if schema not in self._scope.schemas:
            return
        if (await self._relation(schema, table)).is_writable:
            if self._batch or not self._has_path_for_rows:
                await self._flush()
                await self._set_path(self._search_path)  # See load/search_path.py.
                self._has_path_for_rows = True
            await self._session.copy_to_table(table, schema_name=schema, columns=columns, source=pieces())
        elif await asyncio.to_thread(sum, map(len, rows)) > len(b"\\.\n"):
            self._notes[_SKIPPED].append(f"rows of {schema}.{table}")

    async def finish(self, more: Sequence[str]) -> list[str]:
        """Run the postponed statements and `more`, and return the warnings of the whole load."""
        own_settings = set_sql({**TEXT_OUTPUT, "search_path": ""})
        for statement in self._last:
            if statement.sql.startswith("REFRESH "):
                await self._flush()
                await self._session.execute(adopt_sql(self._settings.of_roles(statement.entry.owner)))
                await self._try(statement.sql)
                await self._session.execute(own_settings)
            else:
                await self._submit(statement, partial(self._try, statement.sql))
        await self._flush()
        await self._session.execute(own_settings)
        for sql in (*self._owners, *more):
            await self._try(sql)
        warnings = []
        for title, noted in self._notes.items():
            items = list(dict.fromkeys(noted))
            rest = f"; and {len(items) - _MAX_LISTED} more" if len(items) > _MAX_LISTED else ""
            warnings.append(f"{title}: {'; '.join(items[:_MAX_LISTED])}{rest}.")
        return warnings

    async def _execute(self, statement: DumpStatement) -> None:
        match action_for(statement, self._scope):
            case LoadAction.RUN if statement.sql.startswith("SELECT pg_catalog.setval("):
                await self._set_sequence(statement)
            case LoadAction.RUN:
                await self._submit(statement, partial(self._run, statement))
            case LoadAction.TRY if statement.entry.kind == "EXTENSION":
                await self._submit(statement, partial(self._create_extension, statement.sql))
            case LoadAction.TRY:
                await self._submit(statement, partial(self._try, statement.sql))
            case LoadAction.TRY_LAST:
                self._last.append(statement)
            case LoadAction.SET_OWNER:
                await self._submit(statement, partial(self._set_owner, statement.sql))
            case LoadAction.REPORT_SKIPPED:
                self._notes[_SKIPPED].append(str(statement.entry))
            case LoadAction.REPORT_OWNER:
                self._notes[_REASSIGNED].append(statement.entry.owner)
            case LoadAction.REPORT_GRANTOR:
                grantor = identifiers(statement.sql)[-1]
                self._notes["The owner is now the grantor of privileges that these roles passed on"].append(grantor)
            case LoadAction.IGNORE:
                pass

    async def _submit(self, statement: DumpStatement, run_alone: Callable[[], Awaitable[object]]) -> None:
        """Add the statement to the batch, or run it now. Call `_flush` before any other use of the session."""
        sql = statement.sql
        if sql.startswith(("CREATE ", "ALTER ")):
            self._relations = None
        if not can_batch(statement.outline, len(sql)) or MAY_NAME_LOCALE.search(sql.encode()):
            await self._flush()
            await run_alone()
            return
        self._batch.append(_Queued(sql, run_alone))
        if len(self._batch) == MAX_STATEMENTS:
            await self._flush()

    async def _flush(self) -> None:
        """Return to the dump's search path, and run the batch."""
        if self._has_path_for_rows:
            await self._set_path("")
            self._has_path_for_rows = False
        batch = self._batch
        self._batch = []
        if len(batch) > 1 and await self._in_savepoint(";\n".join(queued.sql for queued in batch)) is None:
            return
        for queued in batch:
            await queued.run_alone()

    async def _relation(self, schema: str | None, name: str) -> _Relation:
        if self._relations is None:
            await self._flush()
            rows = await self._session.fetch(_RELATIONS, self._untouched)
            self._relations = {(row[0], row[1]): _Relation(row[2], row[3]) for row in rows}
        return self._relations.get((schema, name), _Relation())

    async def _set_sequence(self, statement: DumpStatement) -> None:
        """A rollback would not undo this on an existing sequence."""
        entry = statement.entry
        if (await self._relation(entry.schema, entry.name)).is_writable:
            await self._submit(statement, partial(self._run, statement))
        else:
            self._notes[_SKIPPED].append(str(entry))

    async def _create_extension(self, sql: str) -> None:
        """A provider may list a version that it does not let its customers install."""
        if await self._attempt(with_version(sql, self._extension_versions)) is not None:
            await self._try(sql)

    async def _set_owner(self, sql: str) -> None:
        if await self._attempt(sql):  # The new owner may not have CREATE on the schema yet.
            self._owners.append(sql)

    async def _run(self, statement: DumpStatement) -> None:
        sql = await self._locales.adapt_sql(statement.sql)
        if sql.startswith("CREATE FUNCTION "):  # See replaced.check_dependents.
            sql = sql.replace("CREATE", "CREATE OR REPLACE", 1)
        elif oid := statement.created_large_object:
            unlink = "SELECT lo_unlink(oid) FROM pg_largeobject_metadata WHERE oid = $1"
            if await self._session.fetchval(unlink, oid):
                self._notes["These large objects were overwritten"].append(str(oid))
        error = await self._attempt(sql)
        if isinstance(error, _UNRESOLVED):  # The definition may call a function whose body has unqualified names.
            error = await self._attempt(with_function_paths(sql, self._search_path))
        if isinstance(error, _UNRESOLVED):  # This role cannot alter the function of an extension.
            await self._set_path(self._search_path)
            error = await self._attempt(sql)
            await self._set_path("")
        if error is not None:
            raise error

    async def _try(self, sql: str) -> None:
        error = await self._attempt(await self._locales.adapt_sql(sql))
        if error is not None and not isinstance(error, asyncpg.DuplicateObjectError):
            shown = sql.partition(" SET ")[0].rstrip(";")  # A setting's value may be a secret.
            cause = safe_error_text(error)
            if sql.startswith("REFRESH "):
                cause = without_row_values(cause)
            self._notes[f"Skipped ({cause})"].append(shown)

    async def _attempt(self, sql: str) -> asyncpg.PostgresError | None:
        """Run a statement in a savepoint and return its error. Create the roles that it needs, if that is permitted."""
        error = await self._in_savepoint(sql)
        if isinstance(error, asyncpg.UndefinedObjectError) and await self._create_grantees(sql):
            return await self._attempt(sql)
        return error

    async def _in_savepoint(self, sql: str) -> asyncpg.PostgresError | None:
        try:
            await self._session.execute(f"SAVEPOINT attempt; {sql}; RELEASE attempt")
        except asyncpg.PostgresError as error:
            if str(getattr(error, "sqlstate", "")).startswith(_TRANSIENT):
                raise
            await self._session.execute("ROLLBACK TO attempt; RELEASE attempt")
            return error
        return None

    async def _create_grantees(self, sql: str) -> bool:
        grantees = re.split(r" USING \(| WITH CHECK \(", sql)[0].partition(" TO ")[2]
        count = len(self.created_roles)
        for role in sorted(self._missing_roles.intersection(identifiers(grantees))):
            self._missing_roles.remove(role)
            if await self._attempt(f"CREATE ROLE {quote(role)} NOLOGIN") is None:
                self.created_roles.append(role)
                self._notes["These roles were created by name only, without LOGIN or memberships"].append(role)
        return len(self.created_roles) > count

    async def _set_path(self, path: str) -> None:
        await self._session.execute("SELECT pg_catalog.set_config('search_path', $1, false)", path)
