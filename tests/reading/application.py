"""An application that connects for each request, as PHP does. It runs as a script, with the database's URL.

Each request adds a visit and counts it in one transaction. It prints `ok NUMBER` or `failed ERROR`. The application
stops between two requests when its standard input is closed.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import select
import sqlite3
import sys

import asyncpg

ROW_TEXT = "confidential-row"
PAUSE = 0.1  # seconds; most of the time, a SQLite file has no connection and therefore no -wal file
TIMEOUT = 30.0  # seconds; the machine may be busy


def request(number: int) -> str:
    return f"""
        BEGIN;
        INSERT INTO visit VALUES ({number}, '{ROW_TEXT}');
        UPDATE counter SET visits = visits + 1;
        COMMIT;
    """


def write_to_sqlite(url: str, script: str) -> None:
    with contextlib.closing(sqlite3.connect(f"{url}?mode=rw", uri=True, timeout=TIMEOUT)) as connection:
        connection.executescript(script)


async def write_to_postgresql(url: str, script: str) -> None:
    connection = await asyncpg.connect(url, timeout=TIMEOUT, command_timeout=TIMEOUT, ssl=False)
    try:
        await connection.execute(script)
    finally:
        await connection.close()


def main(url: str) -> None:
    for number in itertools.count(1):
        try:
            if url.startswith("file:"):
                write_to_sqlite(url, request(number))
            else:
                asyncio.run(write_to_postgresql(url, request(number)))
        except (sqlite3.Error, asyncpg.PostgresError, OSError) as error:
            print(f"failed {error!r}", flush=True)
        else:
            print(f"ok {number}", flush=True)
        is_closed, _, _ = select.select([sys.stdin], [], [], PAUSE)
        if is_closed:
            return


if __name__ == "__main__":
    main(sys.argv[1])
