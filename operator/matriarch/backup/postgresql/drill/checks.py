"""Check a restored server in a drill: it has tables, pg_amcheck passes, and the user's queries succeed."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.backup.postgresql import amcheck as pg_amcheck
from matriarch.backup.postgresql.databases import format_names
from matriarch.backup.postgresql.drill.isolation import disable_other_wrappers, unconfined_warnings
from matriarch.backup.postgresql.drill.server import TemporaryServer
from matriarch.backup.postgresql.drill.sort_order import rebuild_misordered_indexes, sort_order_warning
from matriarch.backup.postgresql.logical.fingerprint import find_tables
from matriarch.common.cancellation import StopFlag
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import NO_EVIDENCE
from matriarch.decide.public_errors import NO_FOREIGN_SERVERS
from matriarch.jobs.drill_spec import Amcheck, DrillQuery, allows_empty
from matriarch.postgres.sql import quote
from matriarch.sql.reindex.databases import read_databases
from matriarch.sql.server import Session
from matriarch.sql.sessions import DRIVER_ERRORS, connect

_MAX_VALUE_LENGTH = 100  # Characters of a value that a message shows.
_PREFETCH_ROWS = 100  # Rows of a query result that are held in memory at once.
_TIMEOUT_MARGIN = 10.0  # Seconds to wait beyond a query's own timeout.


@dataclass(frozen=True, slots=True)
class ContentSummary:
    databases: int
    tables: int


async def count_contents(temporary: TemporaryServer) -> ContentSummary:
    """Count the user's databases and tables.

    Raises Corrupt (EmptyBackup) if there is no table, because an empty server would pass every integrity check.
    """
    names = [name for name in await read_databases(temporary.server) if name != "template1"]
    tables = 0
    is_shard = False
    for name in names:
        async with temporary.server.session(name, name="matriarch drill") as session:
            tables += len(await find_tables(session))
            is_shard |= await _is_citus_shard(session)
    if tables == 0 and not is_shard and not allows_empty():
        raise Corrupt(
            "The restored server has no user tables: the server was empty or had already lost its data when "
            "it was backed up. Check the cluster and its earlier backups.",
            reason=Reason.EMPTY_BACKUP,
        )
    return ContentSummary(len(names), tables)


async def _is_citus_shard(session: Session) -> bool:
    """A registered shard has no table while all of them are on the coordinator."""
    if not await session.fetchval("SELECT to_regclass('pg_catalog.pg_dist_local_group') IS NOT NULL"):
        return False
    return bool(await session.fetchval("SELECT groupid <> 0 FROM pg_dist_local_group"))


async def amcheck(temporary: TemporaryServer, how: Amcheck, stop: StopFlag, *, is_loaded: bool = False) -> None:
    """Run pg_amcheck on every table and B-tree index of every database. Raises Corrupt (VerificationFailed)."""
    options = ["--all", "--install-missing=pg_catalog", *(["--heapallindexed"] if how == "heapallindexed" else [])]
    environment = temporary.server.environment(name="matriarch drill")
    await pg_amcheck.amcheck(options, environment, "the restored data", stop, is_loaded=is_loaded)


async def amcheck_recovered(temporary: TemporaryServer, how: Amcheck, stop: StopFlag) -> list[str]:
    """Like `amcheck`, for files that another machine may have written. Return warnings."""
    try:
        await amcheck(temporary, how, stop)
    except Corrupt:
        rebuilt = await rebuild_misordered_indexes(temporary.server, compare_tables=how == "heapallindexed")
        if not rebuilt:
            raise
    else:
        return []
    await amcheck(temporary, how, stop)
    if faulty := [index.name for index in rebuilt if index.has_same_libraries]:
        raise Corrupt(
            f"pg_amcheck failed on the restored data: these indexes are out of order: {format_names(faulty)}. The "
            "source seems to sort text as this machine does, so check them there, and run REINDEX. The tables are "
            f"intact. {NO_EVIDENCE}",
            reason=Reason.VERIFICATION_FAILED,
            blame="machine",
        )
    return [sort_order_warning(rebuilt)]


async def find_unconfined_code(temporary: TemporaryServer) -> list[str]:
    """Return a warning for each database whose code can reach beyond the server."""
    warnings = []
    for name in await read_databases(temporary.server):
        async with temporary.server.session(name, name="matriarch drill") as session:
            warnings += await unconfined_warnings(session)
    return warnings


async def run_queries(temporary: TemporaryServer, queries: Sequence[DrillQuery]) -> None:
    """Run the user's queries, each in a read-only transaction, as a role that can read everything but not write.

    Raises Refused (QueryFailed), naming the query.
    """
    if not queries:
        return
    role = f"matriarch_drill_{secrets.token_hex(4)}"
    databases = set(await read_databases(temporary.server))
    async with temporary.server.session("postgres", name="matriarch drill") as session:
        await session.execute(f"CREATE ROLE {role} LOGIN BYPASSRLS IN ROLE pg_read_all_data, pg_monitor")
        for name in {q.database for q in queries} & databases:
            await session.execute(f"GRANT CONNECT ON DATABASE {quote(name)} TO {role}")
            await session.execute(f"ALTER DATABASE {quote(name)} CONNECTION LIMIT -1")
            async with temporary.server.session(name, name="matriarch drill") as queried:
                await disable_other_wrappers(queried)
    for query in queries:
        if query.database not in databases:
            raise _failed(query, f"the backup has no database {query.database}")
        await _run_query(temporary, role, query)


async def _run_query(temporary: TemporaryServer, role: str, query: DrillQuery) -> None:
    limit = str(round(query.timeout * 1000))
    given = {"default_transaction_read_only": "on", "statement_timeout": limit, "application_name": "matriarch drill"}
    session: Session | None = None
    try:
        async with asyncio.timeout(query.timeout + _TIMEOUT_MARGIN):
            session = made = await connect(
                given, direct=True, host=str(temporary.sockets), user=role, database=query.database
            )
            async with made.transaction(readonly=True):
                # Override any value that ALTER DATABASE or ALTER ROLE has set.
                await made.execute(f"SET LOCAL statement_timeout = {limit}")
                reason = await (_compare(made, query) if query.expect is not None else _check_true(made, query))
    except TimeoutError:
        raise _failed(query, f"it did not finish within {query.timeout:g} s") from None
    except DRIVER_ERRORS as error:
        raise _failed(query, _describe(error)) from error
    finally:
        if session is not None:
            with contextlib.suppress(Exception):
                await session.close(timeout=5)
    if reason is not None:
        raise _failed(query, reason)


def _describe(error: Exception) -> str:
    text = safe_error_text(error)
    if state := getattr(error, "sqlstate", None):
        text += f" (SQLSTATE {state})"
    if NO_FOREIGN_SERVERS in (getattr(error, "detail", None) or ""):
        text += ". A drill connects to no other server, so its queries must read only the database's own tables"
    return text


async def _compare(session: Session, query: DrillQuery) -> str | None:
    text = query.sql.strip().rstrip(";")
    actual = await session.fetchval(f"SELECT (\n{text}\n)::text")
    if actual == query.expect:
        return None
    shown = "nothing" if actual is None else f"{actual[:_MAX_VALUE_LENGTH]!r}"
    return f"it returned {shown} instead of {(query.expect or '')[:_MAX_VALUE_LENGTH]!r}"


async def _check_true(session: Session, query: DrillQuery) -> str | None:
    statement = await session.prepare(query.sql.strip().rstrip(";"))
    columns = statement.get_attributes()
    boolean = len(columns) == 1 and columns[0].type.name == "bool"
    rows = 0
    if not columns:  # The statement returns nothing that a cursor could read.
        await statement.fetch()
        return None
    async for row in statement.cursor(prefetch=_PREFETCH_ROWS):
        rows += 1
        if boolean and row[0] is not True:
            return f"it returned {'nothing' if row[0] is None else 'false'} instead of true"
    return "it returned no row instead of true" if boolean and rows == 0 else None


def _failed(query: DrillQuery, cause: str) -> Refused:
    return Refused(f"Query {query.name} failed on the restored data: {cause}.", reason=Reason.QUERY_FAILED)
