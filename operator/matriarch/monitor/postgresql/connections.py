"""Connect to the instance's Unix socket.

No connection outlives its task, so the monitor never blocks DROP DATABASE or a restore for more than a moment.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import TypeAlias

import asyncpg

from matriarch.postgres.monitoring import MONITOR_ROLE, MonitorConfig
from matriarch.sql import sessions

Connection: TypeAlias = "asyncpg.Connection[asyncpg.Record]"

STATISTICS_DATABASE = "postgres"
CONNECT_TIMEOUT = 8.0  # seconds; a new backend shares the CPU limit equally with every busy client
STATEMENT_TIMEOUT = 5.0  # seconds
DATABASE_ERRORS = (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)

_SETTINGS = {
    "application_name": "matriarch-monitor",
    "statement_timeout": f"{STATEMENT_TIMEOUT:g}s",
    "lock_timeout": "500ms",
    "idle_in_transaction_session_timeout": "30s",
    "idle_session_timeout": "60s",
    "client_connection_check_interval": "1s",  # ends a statement that the monitor has abandoned
    "max_parallel_workers_per_gather": "0",
}


async def connect(config: MonitorConfig, role: str, database: str) -> Connection:
    """Open a connection with timeouts. Raises one of DATABASE_ERRORS."""
    # A database's owner can set its search path, and must not get functions run with the privileges of pg_monitor.
    search_path = {"search_path": "pg_catalog"} if role == MONITOR_ROLE else {}
    return await sessions.connect(
        _SETTINGS | search_path,
        direct=True,
        host=config.socket_directory,
        port=config.postgres_port,
        user=role,
        password="",
        database=database,
        ssl=False,
        timeout=CONNECT_TIMEOUT,
    )


@contextlib.asynccontextmanager
async def session(
    config: MonitorConfig, database: str = STATISTICS_DATABASE, role: str = MONITOR_ROLE
) -> AsyncIterator[Connection]:
    connection = await connect(config, role, database)
    try:
        yield connection
    finally:
        connection.terminate()  # does not wait for a server that hangs
