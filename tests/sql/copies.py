"""Read the copy `staging`, and the files of its server."""

import subprocess

from tests.sql.server import SqlServer


def sql_on_staging(server: SqlServer, script: str, user: str = "dev") -> list[str]:
    return server.sql(script, user, "staging")


def files_containing(server: SqlServer, value: str) -> list[str]:
    """Return the server's files that contain the value. They include its WAL and its log."""
    server.sql("CHECKPOINT", "postgres", "postgres")
    found = subprocess.run(["grep", "-rlsF", value, server.folder], capture_output=True, text=True, check=False)
    return found.stdout.split()
