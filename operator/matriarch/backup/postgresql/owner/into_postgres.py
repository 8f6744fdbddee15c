"""Restore an application that lives in the database `postgres`, as a superuser.

A superuser's restore renames databases, and works from `postgres` while it does. That database is therefore restored
from the inside, as an owner would do it. The same transaction also creates the missing roles with their passwords.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any

from matriarch.backup.postgresql.load import created_roles, role_labels, target
from matriarch.backup.postgresql.load.loader import Splitter, read_text
from matriarch.backup.postgresql.load.removed_settings import without_removed_settings
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.logical import roles
from matriarch.backup.postgresql.logical.postgres_database import POSTGRES, has_user_tables
from matriarch.backup.postgresql.owner.plan import NEED_SUPERUSER
from matriarch.backup.postgresql.owner.restore import SchemaRestore, restore_schemas
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import NextStep, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs.result import RestoreResult
from matriarch.postgres.config.settings import STREAM_FILE
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Database
from matriarch.sql.server import Server, ServerFacts, restore_parameters

_BESIDE = "To restore it as another database, add --database postgres --to URL, and end the URL with a new name."
# Unlike the operator's roles and schemas, its configuration file does not travel with a logical backup.
_HAS_CONFIG_FILE = "SELECT EXISTS (SELECT FROM pg_catalog.pg_file_settings WHERE sourcefile LIKE '%/' || $1)"


async def is_operator_server(server: Server) -> bool:
    async with server.session(POSTGRES, name="matriarch restore") as session:
        return bool(await session.fetchval(_HAS_CONFIG_FILE, STREAM_FILE))


async def restore_into_postgres(
    request: RestoreRequest, server: Server, facts: ServerFacts, opened: OpenedManifest, database: Database
) -> RestoreResult:
    """Raises MatriarchError, leaving the server as it was."""
    obstacles = [f"the extension {name}" for name in sorted(NEED_SUPERUSER.intersection(database.extensions))]
    if database.properties.encoding != "UTF8":
        obstacles.append(f"the encoding {database.properties.encoding}")
    if obstacles:
        message = f"The database postgres has {obstacles[0]}, so it cannot be restored in place. {_BESIDE}"
        raise Refused(message, reason=Reason.RESTORE_FAILED)
    steps = partial(_PostgresRestore, await in_thread(lambda: _read_roles(request, opened)))
    server = replace(server, parameters=restore_parameters(facts.version_number))
    try:
        return await restore_schemas(request, server, facts, opened, database, POSTGRES, steps)
    except Refused as error:
        error.next_step += NextStep(command=_BESIDE, resource=_BESIDE)
        raise


def _read_roles(request: RestoreRequest, opened: OpenedManifest) -> str:
    """The roles are the first section of a backup."""
    splitter = Splitter(read_text(request.store, opened), ProgressTracker())
    return splitter.whole(opened.details.sections[0]).decode()


class _PostgresRestore(SchemaRestore):
    def __init__(self, roles_sql: str, *arguments: Any, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self._roles_sql = roles_sql

    async def run(self) -> RestoreResult:
        # On a new server, `postgres` gets the backup's settings, like a database that the restore has created.
        self._created = not await has_user_tables(self._session)
        created = await self._create_roles()
        origin = self._backup.opened.body.origin.system_identifier
        labels = await role_labels.missing_labels(self._session, self._roles_sql, created, origin)
        rejected = await role_labels.apply_labels(self._session, labels)
        self.warnings.extend(role_labels.judge_rejected(rejected, self._database.extensions))
        return await created_roles.add_to_result(self._session, created, await super().run())

    async def _create_roles(self) -> set[str]:
        """Create the missing roles and return their names. Existing roles are not changed."""
        existing = await target.roles(self._session)
        supported = without_removed_settings(self._roles_sql, self._facts.major, self.warnings.append)
        sql, _ = roles.split_settings(supported.encode())
        sql = roles.without_grants(sql, existing)
        sql += roles.clear_passwords_sql(roles.stale_logins(sql, existing))
        await self._session.execute(sql.decode())
        return roles.created_role_names(sql) - existing.keys()
