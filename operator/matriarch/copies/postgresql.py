"""Copy one database of a logical backup, as a variant of the owner's restore.

One transaction drops the earlier copy, loads and compares the backup, scrubs it and refreshes the materialized views.
A superuser takes the same path, because the superuser's restore creates roles and commits as it goes.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from dataclasses import replace
from functools import partial
from typing import Any

import asyncpg

from matriarch.backup.postgresql.load import target
from matriarch.backup.postgresql.load.parallel import check_tool
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.owner.loader import SchemaLoader
from matriarch.backup.postgresql.owner.plan import RestoreScope
from matriarch.backup.postgresql.owner.replaced import SchemaObject
from matriarch.backup.postgresql.owner.restore import SchemaRestore, restore_schemas
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.copies.postgresql_destination import (
    OPERATOR_SCHEMAS,
    OWN_LARGE_OBJECTS,
    parse_provenance,
    read_destination,
)
from matriarch.copies.postgresql_loader import SCHEDULERS, CopyLoader, CopyRoles
from matriarch.copies.postgresql_scrub import Scrub
from matriarch.copies.provenance import DatabaseIdentity, Provenance
from matriarch.copies.request import CopyOutcome, CopyRequest, source_error
from matriarch.copies.script import ScrubScript
from matriarch.jobs.spec import RestoreTask
from matriarch.postgres.kept_schemas import is_kept_schema
from matriarch.postgres.session_settings import TEXT_OUTPUT, set_sql
from matriarch.postgres.sql import quote
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Database
from matriarch.sql.application import adopt_sql
from matriarch.sql.roles import StoredSetting, read_stored_settings
from matriarch.sql.server import NoDatabase, Server, ServerFacts, read_server_facts

SESSION_NAME = "matriarch copy"
_OWNER = """
    SELECT CASE current_setting('is_superuser') WHEN 'on' THEN pg_get_userbyid(datdba) ELSE current_user END
    FROM pg_database WHERE datname = current_database()
"""
_STOP_PARTMAN = """
    SELECT format('UPDATE %s.part_config SET automatic_maintenance = ''off''', extnamespace::regnamespace)
    FROM pg_extension WHERE extname = 'pg_partman'
"""
_SOURCE_ONLY_SETTING = re.compile(r"role|default_transaction_read_only|(matriarch|pgaudit)\..*|\w+_preload_libraries")


def provenance_in(backup: OpenedManifest, database: Database) -> Provenance:
    identity = DatabaseIdentity(backup.body.origin.system_identifier, database.name)
    return parse_provenance(identity, (database.properties.comment or "").splitlines())


async def check_destination(
    server: Server, source: Provenance, source_major: int, *, scrubs: bool, confirmed: bool
) -> tuple[Server, ServerFacts]:
    """Return the server with a database that exists, and its facts. Raises MatriarchError, or NeedsConfirmation."""
    assert server.database is not None
    try:
        async with server.session(server.database, name=SESSION_NAME) as session:
            facts = await read_server_facts(session)
            (await read_destination(session)).check(source, server.address, scrubs=scrubs, confirmed=confirmed)
    except NoDatabase:
        name = server.database
        server = replace(server, settings={**server.settings, "dbname": "postgres"})
        async with server.session("postgres", name=SESSION_NAME) as session:
            facts = await read_server_facts(session)
            may_create = await session.fetchval("SELECT rolcreatedb FROM pg_roles WHERE rolname = current_user")
        if (facts.system_identifier, name) == source.identity:
            raise source_error(f"Database {name} at {server.address}") from None
        if not (may_create or facts.superuser):
            raise Refused(
                f"There is no database {name} at {server.address}, and this role cannot create one. Create it with "
                "this role as its owner.",
                reason=Reason.PERMISSION_DENIED,
            ) from None
    if facts.role != "primary":
        raise Refused("The destination is a replica. Copy into the primary.", reason=Reason.TARGET_IS_REPLICA)
    if facts.major < source_major:
        raise Refused(
            f"The destination runs PostgreSQL {facts.major}. Use the source's version, {source_major}, or a later one.",
            reason=Reason.VERSION_UNSUPPORTED,
        )
    return server, facts


async def copy(request: CopyRequest, database: Database, destination: Server) -> CopyOutcome:
    """Raises MatriarchError, leaving the earlier copy."""
    assert destination.database is not None
    origin = request.backup.body.origin
    source = provenance_in(request.backup, database)
    server, facts = await check_destination(
        destination, source, origin.major, scrubs=request.scrub is not None, confirmed=request.confirmed
    )
    if request.backup.body.directory is not None:
        await asyncio.to_thread(check_tool, request.backup)
    task = RestoreTask(backup=request.backup.body.name, mode="in-place", restore_id="copy", locale_fallback=True)
    restore = RestoreRequest(
        store=request.store, servers=[server], keys=(), task=task, tracker=request.tracker, stop=request.stop
    )
    outcome = CopyOutcome()
    steps = partial(_CopySteps, request, source, outcome)
    result = await restore_schemas(restore, server, facts, request.backup, database, destination.database, steps)
    return replace(outcome, tables=result.tables, rows=result.rows)


class _CopySteps(SchemaRestore):
    def __init__(
        self, request: CopyRequest, source: Provenance, outcome: CopyOutcome, *arguments: Any, **keywords: Any
    ) -> None:
        super().__init__(*arguments, **keywords)
        self._request = request
        self._source = source
        self._outcome = outcome
        self._owner = ""
        self._stale_schemas = set[str]()

    async def _read_scope(self) -> tuple[RestoreScope, list[SchemaObject]]:
        await self._session.execute(adopt_sql({"client_connection_check_interval": "1s"}))  # to roll back after a kill
        destination = await read_destination(self._session)  # again, now that the restore lock is held
        destination.check(
            self._source,
            self._server.address,
            scrubs=self._request.scrub is not None,
            confirmed=self._request.confirmed,
        )
        self._owner = await self._session.fetchval(_OWNER)
        roles = CopyRoles(self._owner, await target.roles(self._session))
        self._loader = partial(CopyLoader, roles=roles, for_scrub=self._request.scrub is not None)

        scope, _ = await super()._read_scope()
        self.warnings.clear()  # Unlike a restore, a copy also replaces the schemas that the backup lacks.
        omitted = OPERATOR_SCHEMAS | {SCHEDULERS[name] for name in self._database.extensions if name in SCHEDULERS}
        saved = {name for name in self._contents.schemas - omitted if not is_kept_schema(name)}
        self._warn("These schemas were not copied, because other roles own them here", list(saved - scope.schemas))
        self._warn("These schemas were not copied, because they were unreadable", list(self._database.omitted_schemas))
        self._stale_schemas = {existing.schema for existing in destination.objects} - saved
        return replace(scope, schemas=scope.schemas & saved), destination.objects

    async def _clear(self, objects: list[SchemaObject]) -> tuple[str, ...]:
        await super()._clear(objects)
        await self._session.execute(f"SELECT lo_unlink(oid) FROM {OWN_LARGE_OBJECTS}")  # noqa: S608
        for schema in self._stale_schemas:
            with contextlib.suppress(asyncpg.DependentObjectsStillExistError, asyncpg.InsufficientPrivilegeError):
                async with self._session.transaction():
                    await self._session.execute(f"DROP SCHEMA {quote(schema)}")
        return ()

    async def _finish(self, loader: SchemaLoader, scope: RestoreScope, untouched: set[tuple[str, str]]) -> Database:
        assert isinstance(loader, CopyLoader)
        await self._session.execute(set_sql({**TEXT_OUTPUT, "search_path": ""}))
        loaded = await self._compare(scope, untouched | loader.without_rows)
        scrub = await self._scrub(self._request.scrub, loader) if self._request.scrub else None
        mark = (await read_destination(self._session)).mark_sql(self._source, scrubbed=scrub is not None)
        final_statements = [*await self._database_statements(), *await self._names(_STOP_PARTMAN), mark]
        self.warnings += await loader.finish(final_statements)
        if scrub is not None:
            self._outcome.scrub_check, warnings = await scrub.finish()
            self.warnings += warnings
        if (await read_destination(self._session)).copied_schemas is None:
            self.warnings.append("Only the database's owner can mark it as a copy, so a refresh needs --yes.")
        return loaded

    async def _scrub(self, script: ScrubScript, loader: CopyLoader) -> Scrub:
        settings = loader.settings.for_rows()
        # The script creates its own objects in the first schema of the path.
        schema_prefix = f"{quote(self._server.schema)}, " if self._server.schema else ""
        settings["search_path"] = schema_prefix + settings["search_path"].removeprefix("pg_catalog, ")
        scrub = Scrub(self._session, script, self._request.scrub_policy, settings, self._tracker)
        self.warnings += await scrub.run(loader.unlogged_in_source, loader.stand_in_keys)
        if self._database.large_objects.count:
            self.warnings.append("Large objects reached the destination's WAL and data files before the scrub.")
        return scrub

    async def _database_statements(self) -> list[str]:
        """Give the copy the settings of the source database and its owner, unless it has values of its own."""
        properties = self._database.properties
        present = {setting.name for setting in await read_stored_settings(self._session, [self._name])}
        statements: list[str] = []
        for setting in properties.settings:
            if setting.name in present or _SOURCE_ONLY_SETTING.fullmatch(setting.name):
                continue
            if setting.role in (None, properties.owner):
                role = self._owner if setting.role else ""
                statements.append(StoredSetting(role, self._name, setting.name, setting.value).set_sql())
        return statements
