"""List the databases that a change of version affects."""

from matriarch.sql.server import Server

CLIENT_NAME = "matriarch upgrade"


async def read_databases(server: Server, *, closed: bool = False) -> list[str]:
    """Return the databases that allow connections, or with `closed` the others.

    This omits template0, and what an interrupted DROP DATABASE left behind.
    """
    async with server.session("postgres", name=CLIENT_NAME) as session:
        query = """
            SELECT datname FROM pg_database
            WHERE datname <> 'template0' AND datconnlimit <> -2 AND datallowconn <> $1 ORDER BY 1
        """
        return [row[0] for row in await session.fetch(query, closed)]
