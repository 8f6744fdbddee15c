"""Keep the SQL that runs in a temporary server away from other servers, and name what cannot be kept away.

postgres_fdw, dblink, subscriptions, Citus and pglogical all connect with libpq, which reads the server's environment.
That closes them without a change to the data, also for a connection that a migration defines. `settings.py` turns off
what the server would do by itself, such as archiving and scheduled jobs.
"""

from __future__ import annotations

import os
from pathlib import Path

from matriarch.backup.postgresql.databases import format_names
from matriarch.decide.public_errors import NO_FOREIGN_SERVERS
from matriarch.sql.replication import detach_subscription
from matriarch.sql.server import Session

UNCONFINED = "UnconfinedCode"
"""The reason of the warnings of `unconfined_warnings`."""

_READ_ONLY = "-c default_transaction_read_only=on"

# Other wrappers have clients of their own, which cannot be made read-only. file_fdw only reads, but may run a program.
_DISABLE_WRAPPERS = """
    SELECT format('ALTER FOREIGN DATA WRAPPER %I NO HANDLER', fdwname)
    FROM pg_foreign_data_wrapper w JOIN pg_proc p ON p.oid = fdwhandler
    WHERE proname <> 'postgres_fdw_handler' AND (proname <> 'file_fdw_handler' OR EXISTS (
        SELECT FROM pg_foreign_table JOIN pg_foreign_server s ON s.oid = ftserver, pg_options_to_table(ftoptions)
        WHERE srvfdw = w.oid AND option_name = 'program' AND NOT $1))
"""
# A foreign server's own options take precedence over the environment.
_OVERRIDE_SERVER_OPTIONS = """
    SELECT format('ALTER SERVER %I OPTIONS (SET %I %L)', srvname, option_name,
                  CASE option_name WHEN 'options' THEN option_value || ' ' || $1 ELSE 'read-only' END)
    FROM pg_foreign_server JOIN pg_foreign_data_wrapper w ON w.oid = srvfdw JOIN pg_proc p ON p.oid = fdwvalidator,
         pg_options_to_table(srvoptions)
    WHERE proname IN ('postgres_fdw_validator', 'dblink_fdw_validator')
      AND option_name IN ('options', 'target_session_attrs')
"""
_SUBSCRIPTIONS = """
    SELECT subname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()
"""
_UNCONFINED = r"""
    SELECT 'function ' || p.oid::regproc FROM pg_proc p JOIN pg_language l ON l.oid = prolang
    WHERE p.oid >= 16384 AND (lanispl AND NOT lanpltrusted OR lanname NOT IN ('c', 'internal') AND prosrc ~* $1)
      AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = p.tableoid AND objid = p.oid AND deptype = 'e')
    UNION SELECT 'foreign table ' || ftrelid::regclass FROM pg_foreign_table, pg_options_to_table(ftoptions)
    WHERE option_name = 'program'
    UNION SELECT 'extension ' || extname FROM pg_extension WHERE extname = ANY ($2)
    ORDER BY 1
"""
_RUNS_PROGRAM_OR_WRITES_FILE = (
    r"\mcopy\M[^;]*\m((to|from)\s+program\M|to\s+('|%L|\$))|\m(lo_export|pg_file_(write|rename|unlink))\s*\("
)
_NETWORK_EXTENSIONS = ("http", "pg_curl", "aws_lambda", "aws_s3", "pg_duckdb", "pg_parquet", "amqp", "pg_smtp_client")


def libpq_variables(empty_folder: Path, *, may_read: bool) -> dict[str, str]:
    """Return the variables that make the server's own connections fail, or with `may_read` only their writes."""
    if may_read:
        # The second one rejects a connection on which the first had no effect, as through a pooler.
        return {"PGOPTIONS": _READ_ONLY, "PGTARGETSESSIONATTRS": "read-only"}
    # No service has this name, so every connection fails with an error that quotes it.
    return {"PGSERVICE": NO_FOREIGN_SERVERS, "PGSERVICEFILE": os.devnull, "PGSYSCONFDIR": str(empty_folder)}


async def disable_other_wrappers(session: Session, *, may_run_programs: bool = False) -> None:
    """Close what the variables do not, before a user's query runs. This changes the catalog of the copy."""
    await _execute_results(session, _DISABLE_WRAPPERS, may_run_programs)


async def confine_for_migration(session: Session, *, may_read: bool) -> None:
    """Like `disable_other_wrappers`, for SQL that may also write."""
    await disable_other_wrappers(session, may_run_programs=may_read)
    await _execute_results(session, _OVERRIDE_SERVER_OPTIONS, _READ_ONLY)
    # DROP SUBSCRIPTION would drop the publisher's slot, which even a read-only session may do.
    for (name,) in await session.fetch(_SUBSCRIPTIONS):
        await detach_subscription(session, name)


async def unconfined_warnings(session: Session) -> list[str]:
    """Return a warning if the database has code that can use files, programs or the network."""
    rows = await session.fetch(_UNCONFINED, _RUNS_PROGRAM_OR_WRITES_FILE, _NETWORK_EXTENSIONS)
    if not rows:
        return []
    database = await session.fetchval("SELECT current_database()")
    warning = (
        f"Code in the copy of {database} can use this machine's files, programs or network when it is called: "
        f"{format_names([name for (name,) in rows])}. The temporary server cannot prevent that."
    )
    return [warning]


async def _execute_results(session: Session, query: str, *arguments: object) -> None:
    for (statement,) in await session.fetch(query, *arguments):
        await session.execute(statement)
