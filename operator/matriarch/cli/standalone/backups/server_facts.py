"""Identify the PostgreSQL server at a URL. SQLite commands do not load this module, or its driver."""

from __future__ import annotations

from matriarch.backup.postgresql.dump.database import translate_errors
from matriarch.sql.server import NoDatabase, Server, ServerFacts, read_server_facts


async def server_facts(url: str) -> ServerFacts:
    """The URL's database may be missing, as before a restore. Raises MatriarchError."""
    server = Server.from_url(url)
    try:
        session = await server.connect()
    except NoDatabase:
        session = await server.connect("postgres")
    try:
        with translate_errors():
            return await read_server_facts(session)
    finally:
        await session.close(timeout=5)
