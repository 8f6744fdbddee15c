"""Find the rows that differ between writers, with short statements and bounded memory."""
# ruff: noqa: S608 - `ComparedTable` quotes all names and values

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import NamedTuple, TypeAlias

import asyncpg

from matriarch.common.errors import Unavailable
from matriarch.sql.sessions import Connection
from matriarch.topology.pglogical import links
from matriarch.topology.pglogical.compare.tables import ComparedTable, Key
from matriarch.topology.pglogical.pause import await_link

CHUNK_ROWS = 5000
BATCH_ROWS = 500
LINK_TIMEOUT = 60.0  # seconds


class Version(NamedTuple):
    hash: int
    xmin: int  # It changes with every write, even one that restores earlier values.


Versions: TypeAlias = tuple[Version | None, ...]  # of one row, on each writer in order


def differs(versions: Versions) -> bool:
    return len({version and version.hash for version in versions}) > 1


async def differing_rows(sessions: Sequence[Connection], table: ComparedTable) -> AsyncIterator[dict[Key, Versions]]:
    """Yield the rows that differ now, in batches. Only the rows of a range whose hashes differ are fetched."""
    after: Key | None = None
    while True:
        last = None
        for session in sessions:  # The range ends as soon as any writer has a full chunk in it.
            query = (
                f"SELECT {table.key_text} FROM {table.sql} WHERE {table.between(after, last)}"
                f" ORDER BY {table.key_list} OFFSET {CHUNK_ROWS - 1} LIMIT 1"
            )
            last = tuple(await session.fetchval(query) or ()) or last
        condition = table.between(after, last)
        query = f"SELECT count(*), sum({table.row_hash}) FROM {table.sql} WHERE {condition}"
        if len({tuple(rows[0]) for rows in await _fetch_all(sessions, query)}) > 1:
            versions_by_key = await read_versions(sessions, table, condition)
            differing = [(key, versions) for key, versions in versions_by_key.items() if differs(versions)]
            for start in range(0, len(differing), BATCH_ROWS):
                yield dict(differing[start : start + BATCH_ROWS])
        if last is None:
            return
        after = last


async def read_versions(sessions: Sequence[Connection], table: ComparedTable, condition: str) -> dict[Key, Versions]:
    query = f"SELECT {table.key_text}, {table.row_hash}, xmin FROM {table.sql} WHERE {condition}"
    versions_by_writer = [
        {tuple(key): Version(row_hash, xmin) for key, row_hash, xmin in rows}
        for rows in await _fetch_all(sessions, query)
    ]
    all_keys: set[Key] = set().union(*versions_by_writer)
    return {key: tuple(versions.get(key) for versions in versions_by_writer) for key in all_keys}


async def _fetch_all(sessions: Sequence[Connection], query: str) -> list[list[asyncpg.Record]]:
    return await asyncio.gather(*(session.fetch(query) for session in sessions))


async def await_delivery(sessions: Mapping[str, Connection]) -> None:
    """Wait until every link has delivered what is committed now. Raises Unavailable (LinkBehind).

    A link that has lost its slot delivers nothing, so the differences that it leaves are real.
    """
    deadline = time.monotonic() + LINK_TIMEOUT
    positions = {name: await links.commit_marker(session) for name, session in sessions.items()}
    for source, session in sessions.items():
        for target in sessions.keys() - {source}:
            try:
                await await_link(session, links.link_name(source, target), positions[source], deadline)
            except Unavailable as error:
                if error.reason != "SlotLost":
                    raise
