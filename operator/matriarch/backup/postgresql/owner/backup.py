"""Dump what an owner can read: omit others' unreadable schemas, and read own tables despite forced row security.

pg_dump cannot read a table whose policies are forced on its owner. The session that holds the snapshot lifts FORCE in a
savepoint, copies the rows and rolls back. Other sessions never see the table unprotected, but they wait for it. So
would pg_dump, which therefore runs once before these rows and once after them.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

import asyncpg

from matriarch.backup.postgresql.logical.fingerprint import DUMPED_RELATION, DumpedTable
from matriarch.backup.postgresql.owner.limits import read_restore_limits
from matriarch.backup.postgresql.owner.schemas import read_schemas, schemas_to_omit
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.sql import quote
from matriarch.repository.manifest_body import OMITS_SCHEMAS
from matriarch.sql.server import Session
from matriarch.sql.sessions import NO_FORWARDING_SQL

LOCK_TIMEOUT = 5  # Seconds. The application's queries queue behind the waiting lock.

_FORCED = f"""
    SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'r' AND row_security_active(c.oid) AND pg_has_role(c.relowner, 'USAGE') AND {DUMPED_RELATION}
      AND NOT current_setting('transaction_read_only')::boolean
    ORDER BY 1, 2
"""  # noqa: S608 - made of constants

_UNREADABLE = f"""
    SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'S') AND {DUMPED_RELATION} AND n.nspname <> ALL ($1)
      AND (NOT has_schema_privilege(n.oid, 'USAGE') OR NOT has_table_privilege(c.oid, 'SELECT')
           OR row_security_active(c.oid) AND (n.nspname, c.relname) NOT IN ({_FORCED}))
    ORDER BY 1, 2 LIMIT 5
"""  # noqa: S608 - made of constants

_NEEDED = """
    SELECT DISTINCT needed.identity FROM pg_depend d,
        pg_identify_object(d.refclassid, d.refobjid, 0) needed,
        pg_identify_object_as_address(d.classid, d.objid, 0) address,
        pg_identify_object(d.classid, d.objid, 0) dependent
    WHERE d.deptype = 'n' AND d.refobjid >= 16384 AND d.classid <> 'pg_event_trigger'::regclass
      AND (parse_ident(needed.schema))[1] = ANY ($1)
      AND coalesce((parse_ident(dependent.schema))[1], address.object_names[1]) <> ALL ($1)
      AND NOT EXISTS (SELECT FROM pg_depend e WHERE (e.classid, e.objid, e.deptype) = (d.refclassid, d.refobjid, 'e'))
    ORDER BY 1 LIMIT 5
"""


@dataclass(frozen=True, slots=True)
class DumpScope:
    omitted_schemas: tuple[str, ...] = ()
    forced_tables: tuple[tuple[str, str], ...] = ()
    preamble: bytes = b""  # Creates the omitted schemas that the dump installs extensions into.

    @property
    def pg_dump_options(self) -> tuple[str, ...]:
        return (
            *(f"--exclude-schema={quote(name)}" for name in self.omitted_schemas),
            *(f"--exclude-table-data={quote(*table)}" for table in self.forced_tables),
        )

    def omits(self, schema: str, _relation: str) -> bool:
        return schema in self.omitted_schemas

    def is_forced(self, table: DumpedTable) -> bool:
        return (table.schema, table.name) in self.forced_tables


async def read_scope(session: Session, database: str, warn: Callable[[str], None]) -> DumpScope:
    limits = await read_restore_limits(session)
    if limits.obstacle:
        warn(f"This role cannot restore {database} in place, because {limits.obstacle}.")
    if limits.lock_warning:
        warn(f"Database {database}: {limits.lock_warning}")
    if limits.outside_triggers:
        warn(
            f"If these outside triggers in {database} are dropped, this role's restore does not recreate them: "
            f"{'; '.join(limits.outside_triggers)}."
        )
    omitted = schemas_to_omit(await read_schemas(session))
    names = tuple(schema.name for schema in omitted)
    if names:
        warn(f"The backup of {database} is partial. {OMITS_SCHEMAS}, which this role cannot read: {', '.join(names)}.")
        if needed := [row[0] for row in await session.fetch(_NEEDED, names)]:
            warn(
                f"The backup of {database} refers to omitted objects, such as {', '.join(needed)}. It can be restored "
                "only by the owner, into a database that has them."
            )
    forced = tuple((schema, table) for schema, table in await session.fetch(_FORCED))
    if forced:
        warn(
            f"Tables with forced row security in {database} ({len(forced)}) were each locked while their rows were "
            "read. A role with BYPASSRLS needs no such lock."
        )
    preamble = "".join(f"CREATE SCHEMA IF NOT EXISTS {quote(s.name)};\n" for s in omitted if s.has_extension)
    return DumpScope(names, forced, preamble.encode())


async def require_readable(session: Session, database: str) -> None:
    """Raise Refused (PermissionDenied) if the dump would stop at a table that this role cannot read in full."""
    omitted = [schema.name for schema in schemas_to_omit(await read_schemas(session))]
    if tables := [f"{schema}.{table}" for schema, table in await session.fetch(_UNREADABLE, omitted)]:
        raise Refused(
            f"The role cannot read all of {', '.join(tables)} in {database}. It needs pg_read_all_data and BYPASSRLS.",
            reason=Reason.PERMISSION_DENIED,
        )


@asynccontextmanager
async def unforced(session: Session, table: DumpedTable) -> AsyncIterator[None]:
    """Show all rows of the table inside the block. After an error, the caller must roll back its transaction."""
    try:
        await session.execute(
            f"SAVEPOINT unforced; {NO_FORWARDING_SQL}; SET LOCAL lock_timeout = '{LOCK_TIMEOUT}s'; "
            f"ALTER TABLE ONLY {table.identifier} NO FORCE ROW LEVEL SECURITY"
        )
    except asyncpg.LockNotAvailableError as error:
        raise Unavailable(
            f"{table.identifier} has forced row security, so the backup must lock it, but it was in use for "
            f"{LOCK_TIMEOUT} s. Try again, or back up as a role with BYPASSRLS.",
            reason=Reason.SOURCE_CHANGED,
        ) from error
    yield
    await session.execute("ROLLBACK TO unforced; RELEASE unforced")


async def copy_forced_tables(
    session: Session, tables: Sequence[DumpedTable], write: Callable[[bytes], None], stop: StopFlag, *, restricted: bool
) -> int:
    """Write the tables' rows as SQL for psql, and return the number of bytes."""
    size = 0

    async def output(text: bytes) -> None:
        nonlocal size
        stop.check()
        size += len(text)
        await asyncio.to_thread(write, text)

    key = secrets.token_hex(32)
    if restricted:
        await output(f"\\restrict {key}\n".encode())
    await output(b"SET client_encoding = 'UTF8';\n\n")
    for table in tables:
        columns = f"({', '.join(map(quote, table.sorted_columns))})" if table.sorted_columns else ""
        await output(f"COPY {table.moves_within or table.identifier} {columns} FROM stdin;\n".encode())
        async with unforced(session, table):
            await session.copy_from_table(
                table.name, schema_name=table.schema, columns=table.sorted_columns, output=output
            )
        await output(b"\\.\n\n")
    if restricted:
        await output(f"\\unrestrict {key}\n\n".encode())
    return size
