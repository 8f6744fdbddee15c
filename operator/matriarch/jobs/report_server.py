"""Hand a Job's report to the command that started it, without passing through a status or a log.

The command connects through a port-forward, sends its token, reads one line, and acknowledges it with another. Only the
token's hash is in the Job, so others who may forward ports get nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import hmac
from collections.abc import AsyncIterator, Awaitable, Callable

PICKUP_TIMEOUT = 30.0  # seconds that a finished Job waits for the command
_TOKEN_TIMEOUT = 10.0


@contextlib.asynccontextmanager
async def report_server(token_sha256: str, port: int) -> AsyncIterator[Callable[[str], Awaitable[None]]]:
    """Listen during the block. Yield a function that delivers the report, and gives up after PICKUP_TIMEOUT."""
    ready = asyncio.Event()
    delivered = asyncio.Event()
    report = bytearray()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, ValueError):
            token: bytes = await asyncio.wait_for(reader.readline(), _TOKEN_TIMEOUT)
            if hmac.compare_digest(hashlib.sha256(token.strip()).hexdigest(), token_sha256):
                await ready.wait()
                writer.write(bytes(report))
                if not report:
                    return
                if await asyncio.wait_for(reader.readline(), PICKUP_TIMEOUT):
                    delivered.set()

    async def deliver(line: str) -> None:
        report.extend(f"{line}\n".encode())
        ready.set()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(delivered.wait(), PICKUP_TIMEOUT)

    server = await asyncio.start_server(serve, "127.0.0.1", port)
    try:
        yield deliver
    finally:
        ready.set()
        server.close()
