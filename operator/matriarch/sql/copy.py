"""Stream rows from one session to another with COPY, in bounded memory."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any

from matriarch.common.cancellation import together
from matriarch.sql.sessions import Connection

_QUEUED_CHUNKS = 4


def transfer_encoding(source: Connection, target: Connection) -> str:
    """Return the encoding in which rows travel unharmed.

    Not every stored byte has a form in UTF-8, least of all in SQL_ASCII. But UTF-8 is the only encoding that PostgreSQL
    converts to all others.
    """
    encoding: str = source.get_settings().server_encoding
    return encoding if encoding in ("SQL_ASCII", target.get_settings().server_encoding) else "UTF8"


async def copy_rows(
    source: Connection,
    target: Connection,
    table: tuple[str, str],
    columns: Sequence[str],
    *,
    query: str | None = None,
    binary: bool = False,
    freeze: bool = False,
    on_chunk: Callable[[bytes], Awaitable[None]] | None = None,
) -> None:
    """Fill `columns` of the target's table, given by schema and name, from `query` or the source's table of that name.

    The first error of either side or of `on_chunk` cancels both statements, and is raised as it is.
    """
    schema, name = table
    encoding = transfer_encoding(source, target)
    place: dict[str, Any] = {"schema_name": schema, "columns": columns or None}
    # The binary format ignores the ENCODING option, and converts all text to UTF-8.
    form: dict[str, Any] = {"format": "binary"} if binary and encoding == "UTF8" else {"encoding": encoding}
    queue: asyncio.Queue[bytes | None] = asyncio.Queue(_QUEUED_CHUNKS)

    async def read() -> None:
        if query is None:
            await source.copy_from_table(name, output=queue.put, **place, **form)
        else:
            await source.copy_from_query(query, output=queue.put, **form)
        await queue.put(None)

    async def chunks() -> AsyncIterator[bytes]:
        while (chunk := await queue.get()) is not None:
            if on_chunk:
                await on_chunk(chunk)
            yield chunk

    await together(read(), target.copy_to_table(name, source=chunks(), freeze=freeze, **place, **form))


async def read_copy_text(
    session: Connection, query: str, consume: Callable[[bytes], None], encoding: str = "UTF8"
) -> None:
    """Pass the rows of a query to `consume`, such as a checksum. A chunk may end in the middle of a row."""

    async def receive(chunk: bytes) -> None:
        consume(bytes(chunk))

    await session.copy_from_query(query, output=receive, encoding=encoding)
