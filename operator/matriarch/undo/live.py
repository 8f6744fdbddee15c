"""Connect to the live server, and read what undo needs to know about it. No error or log line may show row values."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace

import asyncpg

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_start
from matriarch.postgres.session_settings import set_sql
from matriarch.postgres.timeline import Switch, history_file, parse_history
from matriarch.sql.server import Server, Session, read_server_facts, restore_parameters

ARCHIVE_WAIT = 60.0  # seconds
SEARCH_PATH = "pg_catalog, pg_temp"
CONNECTION_ERRORS = (
    OSError,
    asyncpg.InterfaceError,
    asyncpg.InternalClientError,
    asyncpg.PostgresConnectionError,
    asyncpg.OperatorInterventionError,
)
_SETTINGS = {
    "search_path": SEARCH_PATH,
    "quote_all_identifiers": "off",
    "restrict_nonsystem_relation_kind": "foreign-table",  # A check may read a view. It does not run as the superuser.
    "work_mem": "16MB",
    "max_parallel_workers_per_gather": "0",
}
_CLASSES_WITHOUT_VALUES = (
    "08",  # connection exception
    "25",  # invalid transaction state
    "40",  # transaction rollback
    "53",  # insufficient resources
    "55",  # object not in prerequisite state
    "57",  # operator intervention
    "58",  # system error
    "42501",  # insufficient privilege
)


@dataclass(frozen=True, slots=True)
class LiveFacts:
    system: int
    major: int
    timeline: int
    history: tuple[Switch, ...]
    next_xid: int
    databases: dict[int, str]  # those that accept connections, by OID
    logs_truncate: bool


@asynccontextmanager
async def superuser_session(server: Server, database: str | None = None) -> AsyncIterator[Session]:
    """Open a session in which values have one text form and stay out of the log. Raises Refused for other roles."""
    server = replace(server, parameters={**server.parameters, "role": "none"})
    async with server.session(database or server.database or "postgres", name="matriarch undo") as session:
        if await session.fetchval("SHOW is_superuser") != "on":
            raise Refused(
                "Undo needs a superuser's URL, because it reads all databases' WAL and suspends triggers. Give one "
                "with --url. `matriarch restore --table` copies old rows beside the live ones instead.",
                reason=Reason.PERMISSION_DENIED,
            )
        if (major := session.get_server_version().major) < 17:
            raise Refused(f"Undo needs PostgreSQL 17 or later, not {major}.", reason=Reason.VERSION_UNSUPPORTED)
        settings = restore_parameters(major * 10000) | _SETTINGS
        if await session.fetchval("SHOW synchronous_commit") in ("off", "local"):
            settings["synchronous_commit"] = "on"
        await session.execute(set_sql(settings))
        yield session


async def read_live_facts(session: Session) -> LiveFacts:
    facts = await read_server_facts(session)
    if facts.role != "primary":
        raise Refused("The server is a standby. Undo needs the primary.", reason=Reason.TARGET_IS_REPLICA)
    # The control file has the old timeline until the first checkpoint after a promotion.
    segment = await session.fetchval("SELECT pg_walfile_name(pg_current_wal_lsn())")
    timeline = int(segment[:8], 16)
    history = await session.fetchval("SELECT pg_read_binary_file($1, true)", f"pg_wal/{history_file(timeline)}")
    # A limit of -2 marks a database whose DROP was interrupted.
    databases = await session.fetch("SELECT oid, datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2")
    return LiveFacts(
        system=int(facts.system_identifier),
        major=facts.major,
        timeline=timeline,
        history=parse_history(timeline, (history or b"").decode(errors="replace")),
        next_xid=int(await session.fetchval("SELECT pg_snapshot_xmax(pg_current_snapshot())::text")),
        databases={row["oid"]: row["datname"] for row in databases},
        logs_truncate=await session.fetchval("SHOW wal_level") == "logical",
    )


async def archive_current_wal(session: Session, source: RecoverySource) -> int:
    """Close the current segment, wait a limited time for the archiver, and return the segment's number."""
    name = await session.fetchval("SELECT pg_walfile_name(pg_switch_wal() - 1)")
    if source.archive_now is not None:
        await source.archive_now()
        return segment_start(name) // SEGMENT_SIZE
    waiting = """SELECT count(*) FROM pg_ls_archive_statusdir()
                 WHERE name LIKE '%.ready' AND left(name, 24) COLLATE "C" <= $1"""
    deadline = time.monotonic() + ARCHIVE_WAIT
    while await session.fetchval(waiting, name) and time.monotonic() < deadline:  # noqa: ASYNC110 - no event exists
        await asyncio.sleep(0.1)
    return segment_start(name) // SEGMENT_SIZE


async def require_committed(session: Session, xid: int) -> None:
    try:
        status = await session.fetchval("SELECT pg_xact_status($1::text::xid8)", str(xid))
    except asyncpg.DataError:
        raise Refused(f"This server has had no transaction {xid}. List them with --since.", reason="NotFound") from None
    if status not in ("committed", None):  # None: too old for the server, but perhaps still in the archive
        state = "was rolled back" if status == "aborted" else "is still open, and can be rolled back"
        raise Refused(f"Transaction {xid} {state}, so there is nothing to undo.", reason="NotFound")


def undo_marker(name: str) -> str:
    """Return the name of the replication origin that records an undo. It commits with it, and is in no schema."""
    return f"matriarch_undo_{name}"


async def is_undone(session: Session, name: str) -> bool:
    query = "SELECT EXISTS (SELECT FROM pg_replication_origin WHERE roname = $1)"
    if not await session.fetchval(query, undo_marker(name)):
        return False
    # A commit whose connection was lost may not have reached the synchronous standbys. This later one waits for them.
    await session.execute("SELECT pg_logical_emit_message(true, 'matriarch_undo', '')", timeout=ARCHIVE_WAIT)
    return True


async def undos_and_undone(session: Session) -> list[int]:
    """Return the IDs of all undos, and of the transactions that they reverted."""
    query = """SELECT xmin, undone::bigint FROM pg_replication_origin,
               substring(roname, '^matriarch_undo_([0-9]+)$') undone WHERE starts_with(roname, 'matriarch_undo_')"""
    return [xid for row in await session.fetch(query) for xid in row if xid]


def error_without_values(error: Exception) -> str:
    """Describe an error. PostgreSQL's message is used only if its class never quotes a value."""
    if not isinstance(error, asyncpg.PostgresError):
        return safe_error_text(error)
    fields = error.as_dict()
    state = fields.get("sqlstate", "")
    if state.startswith(_CLASSES_WITHOUT_VALUES) and fields.get("server_source_function") != "exec_stmt_raise":
        return safe_error_text(error)
    details = [f"SQLSTATE {state}"]
    for kind in ("table", "column", "constraint"):
        name = fields.get(f"{kind}_name")
        if name:
            details.append(f"{kind} {name}")
    return f"{type(error).__name__} ({', '.join(details)})"
