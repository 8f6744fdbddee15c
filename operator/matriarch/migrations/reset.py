"""Erase a development database, so that a deploy can apply all migrations again."""

from __future__ import annotations

from matriarch.common.errors import Refused
from matriarch.migrations.deploy import DEFAULT_TIMEOUTS, DeployProgress, ProgressCallback, ignore_progress
from matriarch.migrations.drivers.base import Database
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import MigrationSource
from matriarch.migrations.statements import IDENTIFIER, Engine, parse_name
from matriarch.migrations.steps import plan_steps

_CREATE_SCHEMA = rf"CREATE SCHEMA (?:IF NOT EXISTS )?(?:AUTHORIZATION )?({IDENTIFIER})"


async def require_development(database: Database) -> None:
    """Raise Refused (NotDevelopment) unless the database has the development mark."""
    if not await database.is_development():
        raise Refused(
            "This database is not marked as a development database, so it cannot be reset. If all its data is "
            "disposable, run `matriarch migrate mark-development --url URL` first.",
            reason=MigrationReason.NOT_DEVELOPMENT,
        )


async def erase(database: Database, source: MigrationSource, progress: ProgressCallback = ignore_progress) -> None:
    """Drop the database's own schema and those that the migrations create. Raises Refused (NotDevelopment)."""
    await require_development(database)
    source.check_engine(database.engine)
    schemas = _created_schemas(source, database.engine)
    async with database.deploy_lock(DEFAULT_TIMEOUTS, lambda: progress(DeployProgress("Waiting"))):
        await database.erase(schemas)


def _created_schemas(source: MigrationSource, engine: Engine) -> list[str]:
    schemas: list[str] = []
    for file in source.files:
        for step in plan_steps(file, engine):
            matches = (statement.match(_CREATE_SCHEMA) for statement in step.statements)
            schemas += [parse_name(match[1], engine)[0] for match in matches if match]
    return schemas
