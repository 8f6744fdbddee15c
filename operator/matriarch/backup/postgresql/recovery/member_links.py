"""Cut the links from a restored member of a sharded or multi-primary cluster to the members of its original.

Their addresses are part of the data, and background workers would connect to them as soon as an instance starts. A
temporary server runs no such worker, so the links are cut there. The engine of the new cluster then sets its own
addresses. Links that the user has set up with the same extensions are not changed.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError
from matriarch.postgres.restored_hosts import UNREACHABLE_PREFIX
from matriarch.sql.reindex.databases import read_databases
from matriarch.sql.server import Server, Session
from matriarch.sql.sessions import DRIVER_ERRORS

log = logging.getLogger(__name__)

# The operator enables this row security when it installs Citus.
_IS_CITUS_MEMBER = "SELECT relrowsecurity FROM pg_class WHERE oid = to_regclass('pg_catalog.pg_dist_authinfo')"
# A prepared transaction would never release its rows here. A restore point has none that changes a node.
_CUT_CITUS_NODES = """
    UPDATE pg_dist_node SET nodename = $1 || nodename
    WHERE nodeid IN (SELECT nodeid FROM pg_dist_node WHERE NOT starts_with(nodename, $1) FOR UPDATE SKIP LOCKED)
"""
_IS_WRITER = """
    SELECT true FROM pg_extension WHERE extname = 'pglogical' AND to_regclass('matriarch.schema_version') IS NOT NULL
"""
_FDW_STATEMENTS = """
    SELECT format('ALTER SERVER %I OPTIONS (SET host %L)', srvname, $1::text || srvname)
    FROM pg_foreign_server WHERE srvtype = 'matriarch shard'
"""


async def cut_member_links(server: Server) -> None:
    """Cut the links in every database of a temporary server that has finished its recovery."""
    with _logging_failure("the restored server"):
        for database in await read_databases(server):
            with _logging_failure(f"database {database}"):
                async with server.session(database, name="matriarch restore") as session:
                    await _cut_links(session)


async def _cut_links(session: Session) -> None:
    if await session.fetchval(_IS_CITUS_MEMBER):
        await session.execute("SET session_replication_role = replica")  # The table's trigger needs Citus's library.
        await session.execute(_CUT_CITUS_NODES, UNREACHABLE_PREFIX)
    if await session.fetchval(_IS_WRITER):
        await session.execute("UPDATE pglogical.subscription SET sub_enabled = false")
    for (statement,) in await session.fetch(_FDW_STATEMENTS, UNREACHABLE_PREFIX):
        await session.execute(statement)


@contextlib.contextmanager
def _logging_failure(subject: str) -> Iterator[None]:
    """A database that is damaged, or needs a missing locale or library, must not prevent the recovery of the others."""
    try:
        yield
    except (MatriarchError, *DRIVER_ERRORS) as error:
        log.warning("cannot check %s for links to other members: %s", subject, safe_error_text(error))
