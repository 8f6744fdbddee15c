"""Restore the schemas of a role that is not a superuser.

Such a role often cannot create or rename databases, and shares its database with the provider's schemas. The restore
therefore works inside the database. One transaction drops the role's objects in the backup's schemas, loads the backup
and compares it with the manifest, so a failure at any point changes nothing.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, replace

import asyncpg
from asyncpg.transaction import Transaction

from matriarch.backup.postgresql.dump import directory_objects
from matriarch.backup.postgresql.dump.copy_reader import await_with_check
from matriarch.backup.postgresql.load import extension_versions, naming, target
from matriarch.backup.postgresql.load.errors import (
    LACKS_LOCALE,
    difference_error,
    full_target_error,
    load_error,
    without_row_values,
)
from matriarch.backup.postgresql.load.extension_rows import MovedRows, reorder
from matriarch.backup.postgresql.load.loader import Splitter, check_object, read_text
from matriarch.backup.postgresql.load.locales import TargetLocales
from matriarch.backup.postgresql.load.parallel import ParallelLoad
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.target import DatabaseOccupied
from matriarch.backup.postgresql.logical import fingerprint
from matriarch.backup.postgresql.logical.properties import create_sql, properties_sql, read_properties
from matriarch.backup.postgresql.logical.roles import created_role_names
from matriarch.backup.postgresql.logical.saved_settings import saved_extension_versions, settings_for_load
from matriarch.backup.postgresql.owner import privileges, replaced
from matriarch.backup.postgresql.owner.entries import read_statements
from matriarch.backup.postgresql.owner.loader import SchemaLoader
from matriarch.backup.postgresql.owner.plan import NEED_SUPERUSER, RestoreScope
from matriarch.backup.postgresql.owner.schemas import read_schemas
from matriarch.common.cancellation import in_thread
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.jobs.result import RestoreResult
from matriarch.postgres.providers import LeftOut
from matriarch.postgres.session_settings import RESTRICTED_KINDS, set_sql
from matriarch.postgres.sql import quote
from matriarch.repository import failed_checks
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Database
from matriarch.sql.application import application_settings
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.server import Server, ServerFacts, Session
from matriarch.sql.sessions import DRIVER_ERRORS

_NAME = "matriarch restore"
_SETTINGS = set_sql({RESTRICTED_KINDS: "", "default_transaction_read_only": "off"})
_RELATIONS = """
    SELECT c.oid, n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p', 'S') AND n.nspname = ANY ($1)
"""
_PUBLISHED = "SELECT format('%I.%I in %I', schemaname, tablename, pubname) FROM pg_publication_tables"

# SQLSTATE classes
_CONNECTION_EXCEPTION = "08"
_DATA_EXCEPTION = "22"
_TRANSIENT_CLASSES = (
    _CONNECTION_EXCEPTION,
    "53",  # insufficient resources
    "57",  # operator intervention
    "58",  # system error
)


async def restore_as_owner(
    request: RestoreRequest, server: Server, facts: ServerFacts, opened: OpenedManifest, selected: list[Database]
) -> RestoreResult:
    """Restore one database of the backup. Raises MatriarchError."""
    if len(selected) != 1:
        raise Refused(
            "A role that is not a superuser restores one database at a time. Choose it with --database; the backup "
            f"has: {', '.join(d.name for d in selected) or 'only roles'}. See docs/local/postgresql.md.",
            reason=Reason.PERMISSION_DENIED,
        )
    (database,) = selected
    name = database.name
    renamed = request.task.renamed or {}
    if name in renamed:
        name = naming.target_names([name], [name], renamed)[name]
    return await restore_schemas(request, server, facts, opened, database, name, SchemaRestore)


async def restore_schemas(
    request: RestoreRequest,
    server: Server,
    facts: ServerFacts,
    opened: OpenedManifest,
    database: Database,
    name: str,
    steps: Callable[..., SchemaRestore],
) -> RestoreResult:
    """Run `steps` in one transaction of the database `name`, which is created if it is missing."""
    if database.properties.encoding != "UTF8":
        raise Refused(
            f"{database.name} has the encoding {database.properties.encoding}. Only a superuser can restore a database "
            "that is not in UTF8. See docs/local/postgresql.md.",
            reason=Reason.PERMISSION_DENIED,
        )
    if extensions := NEED_SUPERUSER.intersection(database.extensions):
        raise Refused(
            f"{database.name} has the extension {min(extensions)}, whose tables only a superuser can restore. Use the "
            "provider's restore, or a server of your own.",
            reason=Reason.PERMISSION_DENIED,
        )
    backup = _Backup(request, opened, database)
    contents = await in_thread(backup.check)
    try:
        async with _ensure_database(server, backup, name) as created, server.session(name, name=_NAME) as session:
            await session.execute(_SETTINGS)
            await target.lock(session)
            transaction = session.transaction()
            await transaction.start()  # After an error, closing the session rolls it back.
            work = steps(backup, contents, server, facts, session, name, created=created)
            try:
                result = await await_with_check(work.run(), request.stop.check)
            except BaseException:
                # Cancel the running statement, so that its locks are released.
                with contextlib.suppress(*DRIVER_ERRORS):
                    await session.close(timeout=10)
                raise
            request.stop.check()
            await _commit(transaction)
            request.tracker.warnings += work.warnings
            request.tracker.step("Finishing")
            with contextlib.suppress(*DRIVER_ERRORS):  # Autovacuum catches up on what fails here.
                await session.execute("ANALYZE (SKIP_LOCKED)")
            return result
    except DRIVER_ERRORS as error:
        raise _explain(error) from error


async def _commit(transaction: Transaction) -> None:
    try:
        await transaction.commit()
    except DRIVER_ERRORS as error:
        raise Unavailable(
            f"The commit of the restore was not confirmed: {safe_error_text(error)}. The database has either all of "
            "the backup or none of it. Check with `matriarch verify --url URL`.",
            reason=Reason.TARGET_UNAVAILABLE,
        ) from error


def _explain(error: Exception) -> MatriarchError:
    if isinstance(error, asyncpg.DiskFullError):
        return full_target_error("The restore failed and changed nothing")
    error_class = getattr(error, "sqlstate", _CONNECTION_EXCEPTION)[:2]
    cause = safe_error_text(error)
    is_transient = error_class in _TRANSIENT_CLASSES
    is_in_function = bool(getattr(error, "context", None))
    if not is_transient and (error_class == _DATA_EXCEPTION or is_in_function):
        cause = without_row_values(cause)
    if re.match(LACKS_LOCALE, cause):
        return load_error("The restore failed and changed nothing", cause)
    text = f"The restore failed and changed nothing: {cause}."
    if isinstance(error, asyncpg.InsufficientPrivilegeError):
        advice = "Connect as the owner of the schemas, to a database that exists. See docs/local/postgresql.md."
        return Refused(f"{text} {advice}", reason=Reason.PERMISSION_DENIED)
    if isinstance(error, asyncpg.LockNotAvailableError | asyncpg.DeadlockDetectedError):
        return Unavailable(f"{text} Stop the application and restore again.", reason=Reason.TARGET_UNAVAILABLE)
    if isinstance(error, asyncpg.OutOfMemoryError):
        return Refused(f"{text} With many tables, raise max_locks_per_transaction.", reason=Reason.RESTORE_FAILED)
    if is_transient:
        return Unavailable(text, reason=Reason.TARGET_UNAVAILABLE)
    advice = "The target must have the extensions, roles and other schemas' objects and rows that the backup refers to."
    return Refused(f"{text} {advice}", reason=Reason.RESTORE_FAILED)


@contextlib.asynccontextmanager
async def _ensure_database(server: Server, backup: _Backup, name: str) -> AsyncIterator[bool]:
    """Create the database if it is missing, and yield whether it was. A new one is dropped if the block fails."""
    async with server.session(server.database or "postgres", name=_NAME) as session:
        missing = not await session.fetchval("SELECT true FROM pg_database WHERE datname = $1", name)
        if missing:
            properties = await backup.locales(session).adapt_properties(backup.database.properties)
            properties = replace(properties, owner=await session.fetchval("SELECT current_user"))
            await session.execute(create_sql(properties, name, session.get_server_version().major))
    try:
        yield missing
    except BaseException:
        if missing:
            with contextlib.suppress(*DRIVER_ERRORS, MatriarchError):
                if await target.find_object_in(server, name) is None:
                    async with server.session(server.database or "postgres", name=_NAME) as session:
                        await session.execute(f"DROP DATABASE {quote(name)}", timeout=60)
        raise


@dataclass(frozen=True, slots=True)
class _Contents:
    schemas: set[str]
    roles: set[str]
    large_objects: set[int]
    moved_rows: list[MovedRows]
    create_section: bytes


@dataclass(frozen=True, slots=True)
class _Backup:
    request: RestoreRequest
    opened: OpenedManifest
    database: Database

    def locales(self, session: Session) -> TargetLocales:
        encoding = self.database.properties.encoding
        fallback = self.request.task.locale_fallback
        return TargetLocales(session, encoding, self.request.tracker, fallback=fallback)

    def check(self) -> _Contents:
        """Read and verify the whole backup, and return the names in it."""
        request = self.request
        sections = {"roles": b"", "create": b""}
        request.tracker.step("Checking", bytes_total=self.opened.body.size)
        schemas = set[str]()
        large_objects = set[int]()
        user_tables = {(table.schema, table.name) for table in self.database.tables}
        has_other_rows = False
        with failed_checks.recording(request.store, self.opened.manifest, Depth.READ):
            for statement in read_statements(self.sql(sections)):
                if statement.entry.schema:
                    schemas.add(statement.entry.schema)
                elif oid := statement.created_large_object:
                    large_objects.add(oid)
                if statement.rows and statement.entry.kind == "TABLE DATA":
                    is_other = (statement.entry.schema, statement.entry.name) not in user_tables
                    has_other_rows |= is_other and sum(map(len, statement.rows)) > len(b"\\.\n")
            if not has_other_rows:
                directory_objects.check(request.store, self.opened, request.tracker, request.stop)
        moved: list[MovedRows] = []
        if has_other_rows:  # Finding an extension's rows costs another pass.
            checked = check_object(request.store, self.opened, request.tracker, request.stop, [self.database])
            moved = checked.get(self.database.name, [])
        # pg_dump does not mention an empty `public`. It does write privileges on system catalogs.
        schemas |= {"public", *(table.schema for table in self.database.tables)}
        schemas -= {"pg_catalog", "information_schema", *self.database.omitted_schemas}
        return _Contents(schemas, created_role_names(sections["roles"]), large_objects, moved, sections["create"])

    def sql(self, sections: dict[str, bytes] | None = None) -> Iterator[memoryview]:
        """Yield the database's SQL, and add its other sections to `sections`, for the kinds that this has as keys."""
        splitter = Splitter(read_text(self.request.store, self.opened), self.request.tracker)
        for section in self.opened.details.sections:
            if sections and section.kind in sections and section.database in (None, self.database.name):
                sections[section.kind] += splitter.whole(section)
                continue
            for piece in splitter.pieces(section):
                self.request.stop.check()
                if (section.kind, section.database) == ("database", self.database.name):
                    yield piece
        splitter.finish()

    async def load(self, loader: SchemaLoader, server: Server, moved: list[MovedRows]) -> None:
        store = self.request.store
        tracker = self.request.tracker
        tracker.step("Loading", bytes_total=self.opened.body.size)
        await loader.load(reorder(self.sql(), moved))
        parts = [part for part in self.opened.details.parts if part.database == self.database.name]
        for part in parts:
            if part.schema is not None and part.table is not None:
                rows = directory_objects.read(store, self.opened, part.object)
                await loader.copy(part.schema, part.table, part.columns, rows)
                tracker.add(part.object.text_size)
        archives = ParallelLoad(self.request, self.opened, server)
        await loader.load(archives.post_data_sql(part) for part in parts if part.kind == "after")


class SchemaRestore:
    """The steps between BEGIN and COMMIT. `copies/postgresql.py` overrides some of them."""

    _loader: Callable[..., SchemaLoader] = SchemaLoader

    def __init__(
        self,
        backup: _Backup,
        contents: _Contents,
        server: Server,
        facts: ServerFacts,
        session: Session,
        name: str,
        *,
        created: bool,
    ) -> None:
        self._backup = backup
        self._contents = contents
        self._database = backup.database
        self._server = server
        self._facts = facts
        self._session = session
        self._name = name
        self._created = created
        self._task = backup.request.task
        self._tracker = backup.request.tracker
        self.warnings: list[str] = []

    async def run(self) -> RestoreResult:
        session = self._session
        properties = self._database.properties
        self._tracker.step("Replacing")
        scope, objects = await self._read_scope()
        defaults = await privileges.suspend_defaults(session, scope.schemas, discard_in_schemas=scope.same_database)
        published = set(await self._names(_PUBLISHED))
        kept_schemas = await self._clear(objects)
        untouched = {oid: (schema, name) for oid, schema, name in await session.fetch(_RELATIONS, scope.schemas)}
        target_settings = await application_settings(
            session, [await session.fetchval("SELECT session_user"), properties.owner]
        )
        saved_versions = saved_extension_versions(self._contents.create_section)
        loader = self._loader(
            session,
            scope,
            settings=settings_for_load(target_settings, properties, self._contents.create_section),
            locales=self._backup.locales(session),
            missing_roles=self._contents.roles - (await target.roles(session)).keys(),
            untouched=list(untouched),
            extension_versions=await extension_versions.choose_versions(session, saved_versions),
        )
        await self._backup.load(loader, self._server, self._contents.moved_rows)
        # An extension that was installed already keeps its version.
        installed = await extension_versions.installed_versions(session)
        database = self._database
        self.warnings += extension_versions.change_warnings(
            database.name, database.extensions, saved_versions, installed
        )
        for statement in defaults:
            await session.execute(statement)
        await privileges.reset_object_grants(session, scope.schemas, [o.oid for o in objects if o.kind == "function"])
        if scope.same_database:
            await privileges.reset_schema_grants(session, scope.schemas)
        restored = await self._finish(loader, scope, set(untouched.values()))
        self._warn("These tables are no longer published", list(published.difference(await self._names(_PUBLISHED))))
        return RestoreResult(
            backup_id=self._backup.opened.body.id,
            backup_name=self._backup.opened.body.name,
            databases=(self._name,),
            tables=len(restored.tables),
            rows=sum(table.rows for table in restored.tables),
            sequences=len(restored.sequences),
            amcheck=False,
            schemas=tuple(sorted(scope.schemas)),
            kept_schemas=kept_schemas,
            roles_without_password=tuple(sorted(loader.created_roles)),
        )

    async def _finish(self, loader: SchemaLoader, scope: RestoreScope, untouched: set[tuple[str, str]]) -> Database:
        self.warnings += await loader.finish(await self._database_statements())
        restored = await self._compare(scope, untouched)
        await self._report_surroundings(scope)
        return restored

    def _warn(self, title: str, names: list[str]) -> None:
        if names:
            self.warnings.append(f"{title}: {', '.join(sorted(names))}.")

    async def _names(self, query: str, *arguments: object) -> list[str]:
        return [row[0] for row in await self._session.fetch(query, *arguments)]

    async def _read_scope(self) -> tuple[RestoreScope, list[replaced.SchemaObject]]:
        """Return what to restore, and the objects to replace."""
        existing = await read_schemas(self._session)
        saved = self._contents.schemas
        schemas = saved - {schema.name for schema in existing if schema.kept or not schema.own}
        self._warn(
            "These schemas of the backup were not restored, because they belong to other roles",
            [schema.name for schema in existing if schema.name in saved and not schema.own],
        )
        self._warn(
            "These schemas are not in the backup and were left as they are",
            [schema.name for schema in existing if schema.name not in saved and not schema.kept],
        )
        objects = await replaced.read_objects(self._session, schemas)
        self._warn("These objects of other roles were left as they are", [o.identity for o in objects if not o.own])
        origin = self._backup.opened.body.origin.system_identifier, self._database.name
        own_objects = [o for o in objects if o.own]
        scope = RestoreScope(
            schemas=frozenset(schemas),
            existing_schemas=frozenset(schema.name for schema in existing),
            roles=frozenset(await self._names("SELECT rolname FROM pg_roles WHERE pg_has_role(oid, 'USAGE')")),
            other_owners=frozenset((o.schema, o.owner) for o in objects if not o.own),
            left_out=self._task.left_out or LeftOut(),
            same_database=bool(own_objects) and origin == (self._facts.system_identifier, self._name),
        )
        return scope, own_objects

    async def _clear(self, objects: list[replaced.SchemaObject]) -> tuple[str, ...]:
        """Drop the objects, and return the schemas in which their rows are kept."""
        if objects and self._task.mode == "new":
            advice = "Add --in-place to replace the contents of the backup's schemas."
            raise DatabaseOccupied(self._name, f"is not empty (it contains {objects[0].identity})", advice)
        conflict_query = "SELECT oid::text FROM pg_largeobject_metadata WHERE oid = ANY ($1) LIMIT 1"
        if self._task.mode == "new" and (oids := await self._names(conflict_query, self._contents.large_objects)):
            advice = "Restore into another database, or add --in-place to overwrite it."
            raise DatabaseOccupied(self._name, f"already has a large object {oids[0]}", advice)
        await replaced.lock_tables(self._session, objects)
        functions = await replaced.check_dependents(self._session, objects)
        self._warn(
            "Triggers outside the restored schemas call these functions, so they were not dropped. They keep their "
            "privileges, and have the backup's definition if it has one",
            [function.identity for function in functions],
        )
        kept_schemas: tuple[str, ...] = ()
        if self._task.keep_old:
            kept_schemas = await replaced.keep_rows(
                self._session, objects, self._contents.large_objects, self._task.restore_id
            )
        await replaced.drop(self._session, [o for o in objects if o not in functions])
        return kept_schemas

    async def _database_statements(self) -> list[str]:
        """Return the statements that give a new database the backup's settings and privileges."""
        if not self._created:
            return []
        properties = self._database.properties
        owner = await self._session.fetchval("SELECT current_user")
        grants = properties.grants and tuple(
            replace(grant, grantee=owner) if grant.grantee == properties.owner else grant for grant in properties.grants
        )
        return properties_sql(replace(properties, owner=owner, grants=grants), self._name)

    async def _compare(self, scope: RestoreScope, untouched: set[tuple[str, str]]) -> Database:
        """Compare the restored part of the database with the manifest, and return that part."""
        session = self._session
        database = self._database

        def ignored(schema: str, name: str) -> bool:
            return schema not in scope.schemas or (schema, name) in untouched

        def progress(done: int) -> None:
            self._tracker.tables_done = done

        tables = tuple(t for t in database.tables if not ignored(t.schema, t.name))
        sequences = tuple(s for s in database.sequences if not ignored(s.schema, s.name))
        # Before an application's first migration, all tables of the backup may be in the provider's schemas.
        only_provider = scope.same_database and not any(t.schema in scope.schemas for t in database.tables)
        if not scope.schemas or (database.tables and not tables and not only_provider):
            raise Refused(
                f"Nothing was restored, because the backup's tables or schemas belong to other roles in {self._name}. "
                "Connect as their owner. See docs/local/postgresql.md.",
                reason=Reason.PERMISSION_DENIED,
            )
        self._tracker.step("Comparing", tables_total=len(tables))
        large_objects = database.large_objects
        if (count := await session.fetchval("SELECT count(*) FROM pg_largeobject_metadata")) > large_objects.count:
            self.warnings.append("Large objects were not compared, because those that are not in the backup were kept.")
            large_objects = replace(large_objects, count=count, hash=None)
        restored = {row[0] for row in await session.fetch(_RELATIONS, scope.schemas)}
        async with all_rows_visible(session, restored):
            found = await fingerprint.compare(
                session,
                tables=tables,
                sequences=sequences,
                large_objects=large_objects,
                ignored=ignored,
                progress=progress,
            )
        if differences := [d for d in found if d.extra_table not in database.unlogged_skipped]:
            raise difference_error(database.name, differences)
        return replace(database, tables=tables, sequences=sequences)

    async def _report_surroundings(self, scope: RestoreScope) -> None:
        self._warn(
            "These extensions are not in the backup and stay installed",
            await self._names("SELECT extname FROM pg_extension WHERE extname <> ALL ($1)", self._database.extensions),
        )
        published = "SELECT DISTINCT pubname FROM pg_publication_tables WHERE schemaname = ANY ($1)"
        self._warn(
            "Subscribers of these publications must copy the restored tables again",
            await self._names(published, scope.schemas),
        )
        saved = self._database.properties
        current = await read_properties(self._session, self._name, version=self._facts.version_number)
        changed = {setting.name for setting in set(saved.settings) ^ set(current.settings)}
        same_locale = (saved.collate, saved.ctype, saved.locale) == (current.collate, current.ctype, current.locale)
        if not self._created and not same_locale:
            changed.add("locale")
        self._warn("These settings of the database differ from the backup and were not changed", list(changed))
