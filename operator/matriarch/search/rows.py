"""Read the current rows of a table as JSON documents, in responses of bounded size."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Collection, Sequence
from dataclasses import dataclass

import asyncpg

from matriarch.common.backoff import backoffs
from matriarch.common.errors import Unavailable
from matriarch.postgres.sql import literal, quote
from matriarch.search.config import Source
from matriarch.search.pgoutput import Key, UnusableSlot
from matriarch.search.table import IndexedTable
from matriarch.sql.sessions import Connection

BATCH_ROWS = 1024
BATCH_BYTES = 8 << 20
"""The limit of a response, and so also of one document."""
TEXT_FORMAT = {
    "TimeZone": "UTC",
    "DateStyle": "ISO, YMD",
    "IntervalStyle": "iso_8601",
    "extra_float_digits": "1",
    "bytea_output": "hex",
    "lc_monetary": "C",
}
"""Settings of both sessions, so that a key has the same text in the slot and in a query."""
QUERY_TIMEOUT = 30.0  # seconds
_SPLIT_FACTOR = 8  # Rows that were too large are read again in groups this many times smaller.


@dataclass(frozen=True, slots=True)
class Document:
    id: str
    body: bytes | None  # None if the row does not exist or is too large
    is_too_large: bool = False


def document_id(key: Key) -> str:
    """Return the text of a single key column, or a compact JSON array of several."""
    return key[0] if len(key) == 1 else json.dumps(key, separators=(",", ":"), ensure_ascii=False)


def key_of(document: str, columns: int) -> Key:
    """The inverse of `document_id`."""
    return (document,) if columns == 1 else tuple(json.loads(document))


class Rows:
    def __init__(self, connection: Connection, source: Source, table: IndexedTable) -> None:
        self._connection = connection
        self._relation = quote(source.schema, source.table)
        self._key = ", ".join(f"t.{quote(column)}" for column in table.key)
        self._key_text = "ARRAY[" + ", ".join(f"format('%s', t.{quote(column)})" for column in table.key) + "]"
        self._columns = ", ".join(f"t.{quote(column)}" for column in table.columns)
        # As the first row of VALUES, this gives the literals the types of the key.
        self._typed_nulls = "(" + ", ".join(f"(NULL::{self._relation}).{quote(column)}" for column in table.key) + ")"

    async def keys_after(self, key: Key) -> list[Key]:
        """Return the next keys in order. An empty key means the start of the table."""
        condition = f"({self._key}) > {_row(key)}" if key else "true"
        query = f"SELECT {self._key_text} FROM {self._relation} t WHERE {condition} ORDER BY {self._key}"  # noqa: S608
        return [tuple(row[0]) for row in await self._fetch(f"{query} LIMIT {BATCH_ROWS}")]

    async def read(self, keys: Sequence[Key], count: int = BATCH_ROWS) -> AsyncIterator[list[Document]]:
        """Yield a document for every key. Rows that exceed their share of a response are read in smaller groups."""
        for start in range(0, len(keys), count):
            group = keys[start : start + count]
            max_body_bytes = BATCH_BYTES // len(group)
            key_rows = ", ".join(map(_row, group))
            # OFFSET keeps the planner from converting each row twice.
            query = f"""
                SELECT key, CASE WHEN length(body) <= {max_body_bytes} THEN body END FROM (
                    SELECT {self._key_text} AS key, convert_to(row_to_json(d.*)::text, 'UTF8') AS body
                      FROM {self._relation} t, LATERAL (SELECT {self._columns}) d
                     WHERE ({self._key}) IN (VALUES {self._typed_nulls}, {key_rows}) OFFSET 0) rows
            """  # noqa: S608 - names and values are quoted
            bodies = {tuple(key): body for key, body in await self._fetch(query)}
            # A row that is too large has a NULL body. A deleted row is not in the response at all.
            oversized = {key for key, body in bodies.items() if body is None}
            large = [key for key in group if key in oversized]
            if large and len(group) == 1:
                yield [Document(document_id(group[0]), None, is_too_large=True)]
                continue
            yield [Document(document_id(key), bodies.get(key)) for key in group if key not in oversized]
            async for documents in self.read(large, max(1, len(group) // _SPLIT_FACTOR)):
                yield documents

    async def running_transactions(self) -> list[int]:
        query = "SELECT backend_xid::text::bigint FROM pg_stat_activity WHERE backend_xid IS NOT NULL"
        return [row[0] for row in await self._fetch(query)]

    async def wait_until_visible(self, transactions: Collection[int]) -> None:
        """Wait until queries see these transactions. The slot can send a commit that still waits for the quorum."""
        deadline = asyncio.get_running_loop().time() + QUERY_TIMEOUT
        pauses = backoffs(0.004, 0.2)
        while transactions:
            ((snapshot,),) = await self._fetch("SELECT pg_current_snapshot()::text")
            if have_ended(transactions, snapshot):
                return
            if asyncio.get_running_loop().time() > deadline:
                message = "Waiting for a transaction that is still running, or that waits for the replicas."
                raise Unavailable(message, reason="WaitingForTransactions")
            await asyncio.sleep(next(pauses))

    async def _fetch(self, query: str) -> list[asyncpg.Record]:
        try:
            return await self._connection.fetch(query, timeout=QUERY_TIMEOUT)
        except asyncpg.InvalidTextRepresentationError as error:  # an enum value of a key was renamed
            raise UnusableSlot from error


def have_ended(transactions: Collection[int], snapshot: str) -> bool:
    """Return whether all these 32-bit transaction IDs had ended in a snapshot, which has 64-bit IDs."""
    _, first_unseen, listed = snapshot.split(":")
    running = {int(xid) % 2**32 for xid in listed.split(",") if xid}
    return all(xid not in running and _xid_precedes(xid, int(first_unseen)) for xid in transactions)


def _xid_precedes(xid: int, other: int) -> bool:
    """Compare transaction IDs modulo 2**32, because they wrap around."""
    return (xid - other) % 2**32 >= 2**31


def _row(key: Key) -> str:
    return f"({', '.join(map(literal, key))})"
