"""A stand-in for CodePal, on SQLite or PostgreSQL.

Without an argument, it signs a new user in every two seconds. With one, it runs that SQL statement and prints the rows.
"""

import asyncio
import contextlib
import os
import signal
import sys
import time
import uuid
from datetime import UTC, datetime, timedelta
from pathlib import Path

import apsw
import asyncpg

URL = os.environ["DATABASE_URL"]
TIMEOUT = 30  # seconds
ADD_USER = 'INSERT INTO "User" (id, email, "updatedAt") VALUES ($1, $2, $3)'
ADD_SESSION = 'INSERT INTO "Session" (id, "sessionToken", "userId", expires) VALUES ($1, $2, $3, $4)'
DATABASE_ERRORS = (OSError, apsw.Error, asyncpg.PostgresError, asyncpg.InterfaceError)

Rows = list[tuple[object, ...]]


def query_sqlite(sql: str, *values: str | datetime) -> Rows:
    # The operator creates the file. An application that did so would hide a missing volume.
    connection = apsw.Connection(URL.removeprefix("file:"), flags=apsw.SQLITE_OPEN_READWRITE)
    with contextlib.closing(connection):
        connection.set_busy_timeout(TIMEOUT * 1000)
        connection.pragma("foreign_keys", "ON")
        return list(connection.execute(sql, [str(value) for value in values]))


async def query_postgresql(sql: str, *values: str | datetime) -> Rows:
    connection = await asyncpg.connect(URL, timeout=TIMEOUT, command_timeout=TIMEOUT)
    try:
        return [tuple(row) for row in await connection.fetch(sql, *values)]
    finally:
        await connection.close()


def query(sql: str, *values: str | datetime) -> Rows:
    if URL.startswith("file:"):
        return query_sqlite(sql, *values)
    return asyncio.run(query_postgresql(sql, *values))


def sign_in() -> str:
    user = uuid.uuid4().hex
    now = datetime.now(UTC).replace(tzinfo=None)  # Prisma stores UTC without an offset.
    query(ADD_USER, user, f"{user}@example.com", now)
    query(ADD_SESSION, uuid.uuid4().hex, uuid.uuid4().hex, user, now + timedelta(minutes=1))
    return user


def serve() -> None:
    # A container's first process ignores SIGTERM by default, which would add 30 seconds to each release.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    while True:
        try:
            print("signed in", sign_in())
            Path("/tmp/has-written").touch()  # noqa: S108 - for the startup probe; only this container has the folder
        except DATABASE_ERRORS as error:
            print(f"failed: {error!r}")
        time.sleep(2)


def print_result(sql: str) -> None:
    try:
        rows = query(sql)
    except DATABASE_ERRORS as error:
        sys.exit(f"failed: {error!r}")
    for row in rows:
        print(*row, sep="\t")


if __name__ == "__main__":
    if len(sys.argv) == 1:
        serve()
    else:
        print_result(sys.argv[1])
