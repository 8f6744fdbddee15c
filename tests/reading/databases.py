"""The application's database on either engine, as the test sets it up and inspects it."""

from __future__ import annotations

import os
from pathlib import Path

from dev.host import run
from tests.compat import sqlite
from tests.postgres.continuous.machine import Postgres
from tests.reading.host import User

OWNER = User("nobody")  # It also runs the servers of `Postgres`.


class SqliteDatabase:
    """Its group may write to the folder, but not to the file."""

    engine = "sqlite"

    def __init__(self, folder: Path, journal_mode: str) -> None:
        self._file = folder / "data" / "app.db"
        self._copies = folder / "copies"
        self.url = self.application_url = f"file:{self._file}"
        for created, mode in ((self._file.parent, 0o775), (self._copies, 0o777)):
            created.mkdir()
            created.chmod(mode)
            os.chown(created, *OWNER.ids)
        sqlite.execute(self._file, f"PRAGMA journal_mode = {journal_mode}; VACUUM")
        self._file.chmod(0o644)
        os.chown(self._file, *OWNER.ids)

    def copy_url(self, name: str) -> str:
        return f"file:{self._copies / name}.db"

    def rows(self, query: str) -> list[str]:
        return sqlite.rows(self._file, query)

    def structure(self) -> list[object]:
        """Return all that must stay as it is while the application only adds rows. Call it while that is stopped."""
        status = self._file.stat()
        own_files = ("app.db-continuous", ".matriarch-identity")  # the empty lock file of `serve`, and the identity
        files = sorted(path.name for path in self._file.parent.iterdir() if path.name not in own_files)
        queries = (
            "PRAGMA integrity_check",
            "PRAGMA journal_mode",
            "PRAGMA user_version",
            "PRAGMA application_id",
            "SELECT name, sql FROM sqlite_master",
        )
        return [files, status.st_ino, status.st_uid, status.st_gid, status.st_mode, *map(self.rows, queries)]


class PostgresDatabase:
    engine = "postgresql"

    def __init__(self, server: Postgres) -> None:
        self.server = server
        self.url = server.url()
        self.application_url = server.url("app")

    def copy_url(self, name: str) -> str:
        return self.server.url(database=name)

    def rows(self, query: str) -> list[str]:
        return self.server.sql(query)

    def structure(self) -> list[object]:
        dump = run(self.server.programs / "pg_dump", "--schema-only", "--create", self.url, timeout=120)
        schema = [line for line in dump.splitlines() if not line.startswith("\\")]  # \restrict has a random key.
        queries = (
            "SELECT datname, datallowconn FROM pg_database WHERE datname NOT LIKE 'copy%' ORDER BY 1",
            "SELECT * FROM pg_roles ORDER BY 1",
            "SELECT name, setting FROM pg_file_settings ORDER BY 1",
            "SELECT slot_name FROM pg_replication_slots",
            "SELECT gid FROM pg_prepared_xacts",
        )
        return [schema, *map(self.rows, queries)]
