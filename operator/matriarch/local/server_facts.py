"""Identify the PostgreSQL server at a URL. SQLite commands do not load this module, or its driver."""

from __future__ import annotations

from matriarch.backup.postgresql.continuous.requirements import URL_SETTING
from matriarch.backup.postgresql.dump.database import translate_errors
from matriarch.common.database_url import unwrap_url
from matriarch.settings.project import Project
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


def archive_server(url: str) -> Server:
    """Return the login that may read the files of the server at `url`."""
    return Server.from_url(unwrap_url(Project.find().get(URL_SETTING) or url))
