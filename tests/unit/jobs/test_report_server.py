"""Only the command that holds the token receives a Job's report."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib

from aiohttp.test_utils import unused_port

from matriarch.jobs.report_server import report_server


async def test_the_report_waits_for_the_token_and_an_acknowledgment() -> None:
    port = unused_port()

    async def fetch(token: bytes, acknowledgment: bytes) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with contextlib.closing(writer):
            writer.write(token + b"\n")
            line = await reader.readline()
            writer.write(acknowledgment)
            return line

    async with report_server(hashlib.sha256(b"right").hexdigest(), port) as deliver:
        delivery = asyncio.ensure_future(deliver("rows"))
        assert await fetch(b"right", b"") == b"rows\n"  # a connection that breaks
        assert await fetch(b"wrong", b"") == b""
        assert not delivery.done()
        assert await fetch(b"right", b"\n") == b"rows\n"
        await asyncio.wait_for(delivery, 10)
