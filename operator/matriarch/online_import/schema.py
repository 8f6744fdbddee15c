"""Copy the schema with pg_dump. Indexes, constraints and triggers wait in a table until the rows have arrived."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Literal

import asyncpg

from matriarch.backup.postgresql.databases import format_names
from matriarch.backup.postgresql.logical.sql_statements import Statements
from matriarch.backup.postgresql.subprocesses import Subprocess
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.online_import import guard
from matriarch.online_import.catalog import GUARD, IMPORTED_SCHEMAS, materialized_views, names, user_object
from matriarch.online_import.model import FAILED
from matriarch.online_import.side import WORKER, Side
from matriarch.online_import.state import ImportRun
from matriarch.postgres.session_settings import RESTRICTED_KINDS, set_sql
from matriarch.postgres.sql import quote
from matriarch.sql.application import adopt_sql, application_settings
from matriarch.sql.grants import ON_SCHEMAS, read_default_grants, read_grants, revoke_grants
from matriarch.sql.server import DUMP_SETTINGS, Session

Kind = Literal["index", "identity", "other"]

ALLOW_VIEWS = set_sql({RESTRICTED_KINDS: ""}, local=True)

_NAME = r'"(?:[^"]|"")+"'
_SKIPPED = re.compile(
    rf"""\\|SET\ (?!SESSION\ AUTHORIZATION|default_table_access_method)|SELECT\ pg_catalog\.set_config
    | COMMENT\ ON\ EXTENSION\  | ALTER\ EVENT\ TRIGGER\ {_NAME}\ OWNER
    | CREATE\ TRIGGER\ "{GUARD}" | ALTER\ TABLE\ {_NAME}\.{_NAME}[A-Z ]+TRIGGER\ "{GUARD}"
    | (?:ALTER|COMMENT\ ON|(?:GRANT|REVOKE)[A-Z, ]+ON)\ SCHEMA\ "public"[ ;]
    | (?:GRANT|REVOKE)(?:[A-Z,() ]|{_NAME})+?\ ON\ [A-Z]+\ "pg_catalog"[. ]""",
    re.VERBOSE,
)
_INDEX = re.compile(
    rb'CREATE (UNIQUE )?INDEX |ALTER TABLE ONLY "" \. "" ADD CONSTRAINT "" (PRIMARY KEY|UNIQUE|EXCLUDE) '
)
_NAMES_ROLES = re.compile(rb'GRANT |REVOKE |ALTER DEFAULT |CREATE POLICY |SET SESSION |ALTER .* OWNER TO "" ;')
_ROLE_LIST = re.compile(
    rf"{_NAME}| (?:USING|WITH CHECK) \(.*|( (?:TO|FROM|FOR ROLE|AUTHORIZATION) {_NAME}(?:, {_NAME})*)", re.DOTALL
)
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


@dataclass(frozen=True, slots=True)
class Definition:
    kind: Kind
    sql: str


def definitions(dump: bytes, renamed_roles: Mapping[str, str]) -> list[Definition]:
    """Return the statements of a dump that the target should run, with its names for the roles."""
    quoted = {quote(old): quote(new) for old, new in renamed_roles.items()}

    def rename(match: re.Match[str]) -> str:
        return re.sub(_NAME, lambda name: quoted.get(name[0], name[0]), match[0]) if match[1] else match[0]

    found = []
    for statement in Statements([dump]):
        sql = statement.portable().sql.decode()
        if not sql or _SKIPPED.match(sql):
            continue
        if _NAMES_ROLES.match(statement.outline):
            sql = _ROLE_LIST.sub(rename, sql)
        sql = re.sub("^CREATE SCHEMA ", "CREATE SCHEMA IF NOT EXISTS ", sql)
        kind: Kind = "identity" if b" REPLICA IDENTITY " in statement.outline else "other"
        found.append(Definition("index" if _INDEX.match(statement.outline) else kind, sql))
    return found


async def dump_section(run: ImportRun, section: str, snapshot: str) -> list[Definition]:
    source, stop = run.source, StopFlag()
    server = replace(source.server, parameters={"role": "none", **DUMP_SETTINGS})
    conninfo, environment = server.libpq(source.database, name=WORKER)
    arguments = [
        "pg_dump", "--schema-only", f"--section={section}", f"--snapshot={snapshot}", "--encoding=UTF8",
        "--quote-all-identifiers", "--exclude-schema=matriarch_import", "--no-publications", "--no-subscriptions",
        "--no-tablespaces", "--no-password", f"--lock-wait-timeout={int(1000 * run.options.timeout)}",
        f"--dbname={conninfo}",
    ]  # fmt: skip
    process = Subprocess(arguments, environment, stdout=True, major=run.target.major)
    try:
        code, output = await asyncio.to_thread(process.output, stop, may_be_silent=False)
    finally:
        stop.set()
    if code:
        raise Refused(f"Cannot read the source's schema: {process.complaint}", reason=FAILED)
    return definitions(output, run.state.renamed_roles)


async def create_tables(run: ImportRun, before_rows: Iterable[Definition], after_rows: Iterable[Definition]) -> None:
    """Create the tables with their guards. The caller's transaction makes both visible at once."""
    session = run.target.session
    await session.execute(f"SET LOCAL check_function_bodies = off; {ALLOW_VIEWS}")
    # A schema that the target already has, such as one of an earlier copy, must not grant more than the source's.
    schemas = await names(run.source.session, f"SELECT nspname FROM pg_namespace WHERE oid IN {IMPORTED_SCHEMAS}")
    await revoke_grants(session, ON_SCHEMAS, _EARLIER_GRANTS, schemas)
    await _copy_public_schema(run)
    await session.execute("SELECT;" + "".join(definition.sql for definition in before_rows))
    await session.execute("SELECT;" + "".join(map(guard.trigger_sql, await guard.unguarded_tables(run.target))))
    await session.executemany(
        "INSERT INTO matriarch_import.pending VALUES ($1, $2, $3)",
        [(position, definition.kind, definition.sql) for position, definition in enumerate(after_rows)],
    )


async def _copy_public_schema(run: ImportRun) -> None:
    """Grant what the source grants. pg_dump writes only the changes from a default that PostgreSQL 15 changed."""
    session, grants = run.target.session, await read_grants(run.source.session, ON_SCHEMAS, "nspname = 'public'")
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
    settings = await application_settings(run.follower.session)
    async with run.follower.worker(row_security="on") as session:
        for view in views:
            run.tracker.note = view
            owner = await session.fetchval(
                "SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = $1::text::regclass", view
            )
            await session.execute(
                f"{ALLOW_VIEWS} {adopt_sql(settings.of_roles(owner))} REFRESH MATERIALIZED VIEW {view}"
            )
            has_rows = f"SELECT EXISTS (SELECT FROM {view})"
            if not await session.fetchval(has_rows) and await run.live.session.fetchval(has_rows):
                run.state.warnings.append(
                    f"The materialized view {view} is empty on the {run.follower.name}. If it depends on row security "
                    "or a session's settings, refresh it from the application after the switch."
                )


async def empty_target(target: Side) -> None:
    """Drop an earlier copy. Schemas and extensions stay."""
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
    await target.session.execute("; ".join(statements))
