"""The application's database on either engine, read and written without the product's help.

The application's tables begin with `app_`. Others, such as the migration history, are no part of its state.
"""

from __future__ import annotations

import contextlib
import hashlib
import shutil
import sqlite3
import subprocess
import sys
from pathlib import Path

from tests.histories.record import State
from tests.support.clock import Clock
from tests.support.postgres import PATIENCE, Postgres, programs_of

TABLE = "app_orders"  # Every write changes it, and a table restore asks for it.
TABLE_COPY = "earlier"  # that restore's schema, or on SQLite its prefix
MAJOR = 17  # the first version with `undo`

SCHEMA = f"""
CREATE TABLE {TABLE} (id bigint PRIMARY KEY, note text);
CREATE TABLE app_items (id int PRIMARY KEY, note text);
WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 400)
INSERT INTO app_items SELECT n, 'new' FROM numbers;
"""
_CRASH = """
import os, sqlite3, sys
connection = sqlite3.connect(sys.argv[1], timeout=60)
connection.execute("PRAGMA cache_size = 1")
connection.execute("UPDATE app_items SET note = hex(randomblob(900))")
os._exit(1)
"""
DIGESTS = """
SELECT tablename,
    md5(query_to_xml(format('SELECT * FROM %I.%I ORDER BY 1', schemaname, tablename), true, false, '')::text)
FROM pg_tables WHERE schemaname = '{schema}' AND starts_with(tablename, 'app_')
"""
_ACCESS = """
SELECT datname, datdba, datacl, datallowconn, datconnlimit FROM pg_database ORDER BY 1;
SELECT rolname, rolcanlogin, rolpassword FROM pg_authid ORDER BY 1
"""


class Sqlite:
    def __init__(self, project: Path, spare: Path) -> None:
        self.file = project / "shop.db"
        self.url = f"file:{self.file}"
        self.copy_url = f"file:{spare / 'copy.db'}"
        self.processes: list[int] = []
        self._spare = spare

    def create(self) -> None:
        self.sql("PRAGMA journal_mode = WAL")

    def sql(self, script: str) -> None:
        with _connected(self.file) as connection:
            connection.executescript(script)

    def state(self) -> State:
        return _read_file(self.file)

    def access(self) -> object:
        status = self.file.stat()
        return status.st_ino, status.st_mode, status.st_uid, status.st_gid

    def take_copy(self) -> State:
        """Read what was restored to `copy_url`, and delete it."""
        return _take_file(self._spare / "copy.db")

    def take_neighbour(self, name: str) -> State:
        return _take_file(self.file.with_name(f"{name}.db"))

    def take_table(self) -> State:
        state = _read_file(self.file, prefix=f"{TABLE_COPY}_")
        self.sql(f"DROP TABLE {TABLE_COPY}_{TABLE}")
        return state

    def drop_replaced(self) -> None:
        for path in self.file.parent.glob("shop.db.before-restore-*"):
            path.unlink()

    def restart(self, *, crash: bool) -> None:
        """A file has no server. The application is killed inside a transaction, or it rewrites the file."""
        if crash:
            subprocess.run([sys.executable, "-c", _CRASH, self.file], check=False, timeout=PATIENCE)
        else:
            self.sql("VACUUM")

    def drop(self) -> None:
        for suffix in ("", "-wal", "-shm"):
            Path(f"{self.file}{suffix}").unlink(missing_ok=True)

    def corrupt(self) -> None:
        """Overwrite a page of an index, so that the tables can still be read."""
        with _connected(self.file) as connection:
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            (size,) = connection.execute("PRAGMA page_size").fetchone()
            index = "SELECT rootpage FROM sqlite_schema WHERE type = 'index' AND tbl_name = 'app_items'"
            (page,) = connection.execute(index).fetchone()
        with self.file.open("r+b") as file:
            file.seek((page - 1) * size)
            file.write(b"\xff" * size)

    def close(self) -> None:
        pass


class Postgresql:
    """Copies go to another server, so that a restore cannot fetch the newest commits from the live one."""

    def __init__(self, folder: Path, spare: Postgres, clock: Clock) -> None:
        self.server = start_server(folder, clock)
        self.url = self.server.url()
        self.copy_url = spare.url(database="copy")
        self._spare = spare
        self.server.sql("CREATE DATABASE shop", database="postgres")

    @property
    def processes(self) -> list[int]:
        return [self.server.process.pid]

    def create(self) -> None:
        pass

    def sql(self, script: str) -> list[str]:
        return self.server.sql(script)

    def state(self) -> State:
        return _parsed(self.sql(DIGESTS.format(schema="public")))

    def access(self) -> object:
        return self.server.sql(_ACCESS, database="postgres")

    def take_copy(self) -> State:
        """Read what was restored to `copy_url`, and delete it."""
        return take_copy_from(self._spare)

    def take_table(self) -> State:
        return _parsed(self.sql(f"{DIGESTS.format(schema=TABLE_COPY)}; DROP SCHEMA {TABLE_COPY} CASCADE"))

    def take_directory(self, data: Path) -> State:
        """Read a restored data directory in single-user mode, and delete it."""
        account = self.server.account
        if account:
            subprocess.run(["chown", "-R", f"{account['user']}", data], check=True, timeout=PATIENCE)
        query = " ".join(DIGESTS.format(schema="public").split())
        script = f"COPY ({query}) TO '{data}/state' (DELIMITER '|')\n"
        command = [self.server.programs / "postgres", "--single", "-D", data, "shop"]
        subprocess.run(command, input=script, text=True, capture_output=True, check=True, timeout=PATIENCE, **account)
        state = _parsed((data / "state").read_text().splitlines())
        shutil.rmtree(data)
        return state

    def drop_replaced(self) -> None:
        names = "SELECT format('DROP DATABASE %I', datname) FROM pg_database WHERE starts_with(datname, 'shop_before')"
        self.server.sql(f"{names} \\gexec", database="postgres")

    def restart(self, *, crash: bool) -> None:
        self.server.restart(crash=crash)

    def drop(self) -> None:
        self.server.sql("DROP DATABASE shop WITH (FORCE)", database="postgres")

    def close(self) -> None:
        self.server.stop(crash=True)


def start_server(folder: Path, clock: Clock) -> Postgres:
    # Autovacuum would run after almost every jump of the clock.
    server = Postgres(programs_of(MAJOR), folder, "autovacuum = off\nmax_wal_size = 128MB", clock.environment)
    server.start()
    return server


def take_copy_from(spare: Postgres) -> State:
    state = _parsed(spare.sql(DIGESTS.format(schema="public"), database="copy"))
    spare.sql("DROP DATABASE copy WITH (FORCE)", database="postgres")
    return state


def _parsed(lines: list[str]) -> State:
    return dict(line.split("|") for line in lines)


def _connected(file: Path) -> contextlib.closing[sqlite3.Connection]:
    return contextlib.closing(sqlite3.connect(file, timeout=60, isolation_level=None))


def _read_file(file: Path, prefix: str = "") -> State:
    state = {}
    with _connected(file) as connection:
        tables = f"SELECT name FROM sqlite_schema WHERE type = 'table' AND name GLOB '{prefix}app_*'"
        for (name,) in connection.execute(tables).fetchall():
            cursor = connection.execute(f"SELECT * FROM {name} ORDER BY 1")
            content = repr((cursor.description, cursor.fetchall()))
            state[name.removeprefix(prefix)] = hashlib.sha256(content.encode()).hexdigest()
    return state


def _take_file(file: Path) -> State:
    state = _read_file(file)
    file.unlink()
    return state
