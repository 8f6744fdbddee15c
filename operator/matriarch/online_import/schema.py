"""Create the target's schema. Indexes, constraints and triggers wait in a table until the rows have arrived."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import TypeVar

import asyncpg

from matriarch.backup.postgresql.databases import format_names
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused
from matriarch.online_import import guard, scope
from matriarch.online_import.catalog import (
    IMPORTED_SCHEMAS,
    READABLE,
    materialized_views,
    names,
    relations,
    user_object,
)
from matriarch.online_import.dump import Definition, Kind
from matriarch.online_import.model import FAILED
from matriarch.online_import.side import UNRESOLVED, Side
from matriarch.online_import.state import ImportRun
from matriarch.postgres.providers import LeftOut
from matriarch.postgres.session_settings import RESTRICTED_KINDS, set_sql
from matriarch.sql.application import adopt_sql, application_settings, with_function_paths
from matriarch.sql.catalog import resolve_table
from matriarch.sql.grants import MANAGED_DEFAULT_PRIVILEGES, ON_SCHEMAS, read_default_grants, read_grants, revoke_grants
from matriarch.sql.server import Session

T = TypeVar("T")

ALLOW_VIEWS = set_sql({RESTRICTED_KINDS: ""}, local=True)

_BATCH = 100  # statements in one transaction, which holds their locks
_ABSENT = (*UNRESOLVED, asyncpg.UndefinedColumnError, asyncpg.InvalidSchemaNameError)
_EARLIER_GRANTS = f"""
    nspname = ANY ($1) AND (nspname = 'public' OR {user_object("n")}) AND pg_get_userbyid(grantee) !~ '^matriarch_'
"""
_DROP_OBJECTS = f"""
    SELECT format('DROP %s IF EXISTS %s CASCADE', CASE type WHEN 'statistics object' THEN 'statistics' ELSE type END,
                  identity)
    FROM (SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND deptype = 'n'
          AND refobjid IN {IMPORTED_SCHEMAS} AND classid <> 'pg_extension'::regclass
          UNION SELECT tableoid, oid FROM pg_cast WHERE oid >= 16384
          EXCEPT SELECT classid, objid FROM pg_depend WHERE deptype IN ('e', 'i') AND objsubid = 0) objects,
         pg_identify_object(classid, objid, 0) ORDER BY objid DESC
"""


def in_batches(statements: Sequence[T]) -> list[Sequence[T]]:
    return [statements[start : start + _BATCH] for start in range(0, len(statements), _BATCH)]


async def create_tables(run: ImportRun, before_rows: Sequence[Definition], after_rows: Sequence[Definition]) -> None:
    """Create the tables. Each becomes visible together with its guard."""
    session = run.target.session
    await session.executemany(
        "INSERT INTO matriarch_import.pending VALUES ($1, $2, $3)",
        [(position, definition.kind, definition.sql) for position, definition in enumerate(after_rows)],
    )
    await prepare_schemas(run)
    for batch in in_batches(before_rows):
        async with session.transaction():
            await create(run, batch)
            await session.execute("SELECT;" + "".join(map(guard.trigger_sql, await guard.unguarded_tables(run.target))))


async def create(run: ImportRun, definitions: Sequence[Definition]) -> None:
    """Run the definitions in the caller's transaction."""
    session = run.target.session
    await session.execute(f"SET LOCAL check_function_bodies = off; {ALLOW_VIEWS}")
    for is_optional, group in groupby(definitions, lambda definition: definition.is_optional):
        if not is_optional:
            await session.execute("".join(definition.sql for definition in group))
            continue
        for definition in group:
            try:
                async with session.transaction():
                    await session.execute(definition.sql)
            except _ABSENT as error:
                if (warning := f"Skipped {definition.name}: {safe_error_text(error)}.") not in run.state.omissions:
                    run.state.omissions.append(warning)


async def prepare_schemas(run: ImportRun) -> None:
    """A schema that the target already has, such as one of an earlier copy, must not grant more than the source's."""
    schemas = await names(run.source.session, f"SELECT nspname FROM pg_namespace WHERE oid IN {IMPORTED_SCHEMAS}")
    await revoke_grants(run.target.session, ON_SCHEMAS, _EARLIER_GRANTS, schemas)
    # DatabaseRoles wait during an Import, and grant their privileges again afterwards.
    for default in await read_default_grants(run.target.session, MANAGED_DEFAULT_PRIVILEGES):
        await run.target.session.execute(default.reset_sql())
    await _copy_public_schema(run)


async def _copy_public_schema(run: ImportRun) -> None:
    """Grant what the source grants. pg_dump writes only the changes from a default that PostgreSQL 15 changed."""
    session = run.target.session
    grants = await read_grants(run.source.session, ON_SCHEMAS, "nspname = 'public'")
    if not grants:
        return
    roles = await names(session, "SELECT rolname FROM pg_roles")
    await session.execute("CREATE SCHEMA IF NOT EXISTS public")
    for grant in grants:
        role = grant.grantee and run.state.renamed_roles.get(grant.grantee, grant.grantee)
        if role is None or role in roles:
            await session.execute(grant._replace(grantee=role).grant_sql())


async def run_pending(run: ImportRun, kind: Kind) -> None:
    """Run the waiting statements of one kind. Each commits together with its removal from the list."""
    query = "SELECT position, statement FROM matriarch_import.pending WHERE kind = $1 ORDER BY 1"
    pending = await run.target.session.fetch(query, kind)

    async def execute(session: Session, numbered: tuple[int, asyncpg.Record]) -> None:
        number, (position, statement) = numbered
        run.tracker.note = f"{number} of {len(pending)}"
        views = ALLOW_VIEWS if statement.startswith(("CREATE RULE", "CREATE OR", "CREATE POLICY")) else ""
        await session.execute(f"{views}; DELETE FROM matriarch_import.pending WHERE position = {position}; {statement}")

    if pending:
        jobs = 2 if kind == "index" else 1
        await run.target.in_parallel(enumerate(pending, 1), execute, jobs, synchronous_commit="off", lock_timeout="0")


async def refresh_views(run: ImportRun) -> None:
    """Refresh the follower's materialized views, which replication does not cover."""
    if not (views := await materialized_views(run.live.session)):
        return
    readable = await relations(run.live.session, f"relkind = 'm' AND {READABLE}")
    settings = await application_settings(run.follower.session)
    async with run.follower.worker(row_security="on") as session:
        for view in views:
            run.tracker.note = view
            relation = await resolve_table(session, view)
            if not relation.owned:
                run.state.warnings.append(f"Only {relation.owner} can refresh {view} on the {run.follower.name}.")
                continue
            of_owner = settings.of_roles(relation.owner)
            refresh = f"REFRESH MATERIALIZED VIEW {view}"
            setup = f"{ALLOW_VIEWS} {adopt_sql(of_owner)}"
            try:
                await session.execute(f"{setup} {refresh}")
            except UNRESOLVED:  # Since PostgreSQL 17, a refresh ignores the session's search path.
                await session.execute(f"{setup} {with_function_paths(refresh, of_owner['search_path'])}")
                run.state.warnings.append(
                    f"To refresh {view} on the {run.follower.name}, its functions need a search_path of their own."
                )
            has_rows = f"SELECT EXISTS (SELECT FROM {view})"
            if view in readable and not await session.fetchval(has_rows) and await run.live.session.fetchval(has_rows):
                run.state.warnings.append(
                    f"The materialized view {view} is empty on the {run.follower.name}. If it depends on row security "
                    "or a session's settings, refresh it from the application after the switch."
                )


async def empty_target(target: Side) -> None:
    """Drop an earlier copy. Schemas and extensions stay."""
    await scope.leave_out(target, LeftOut())
    foreign = await guard.unguarded_tables(target)
    if foreign or not await guard.is_closed(target):
        raise Refused(
            f"The target may have data that the import did not copy ({format_names(foreign) or 'it was reopened'}). "
            "Drop those tables, or cancel the import and use a new database.",
            reason=FAILED,
        )
    statements = await names(target.session, _DROP_OBJECTS)
    statements += [default.reset_sql() for default in await read_default_grants(target.session)]
    statements += ["DELETE FROM matriarch_import.tables", "DELETE FROM matriarch_import.pending"]
    for batch in in_batches(statements):
        await target.session.execute("; ".join(batch))
