"""Support for incremental backup tests: WAL summaries, a random workload, and a comparable snapshot of a server."""

from __future__ import annotations

import random
import re
import subprocess
from collections import Counter
from pathlib import Path

from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Lineage
from matriarch.repository.stores.base import Store
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup

MAX = 6
RESTRICT_LINE = re.compile(r"^\\(un)?restrict .*$", re.MULTILINE)  # has a random key in every dump


def set_summarize_wal(server: Postgres, on: bool = True) -> None:
    server.sql(f"ALTER SYSTEM SET summarize_wal = {'on' if on else 'off'}", "SELECT pg_reload_conf()")


def incremental_backup(store: Store, source: Postgres, **options: object) -> tuple[OpenedManifest, Lineage]:
    """Take an incremental backup, which may fall back to a full one. Return its manifest and lineage."""
    options.setdefault("max_increments", MAX)
    opened = physical_backup(store, source, **options)  # type: ignore[arg-type]  # handed on
    assert opened.body.physical is not None
    lineage = opened.body.physical.lineage
    assert lineage is not None
    return opened, lineage


def logged_content(server: Postgres) -> dict[str, object]:
    """Dump every database without unlogged rows, and count each logged table with an index-only scan.

    The counts reveal a visibility map that wrongly marks pages as all-visible.
    """
    found: dict[str, object] = {}
    for (name,) in server.sql("SELECT datname FROM pg_database WHERE datallowconn"):
        result = subprocess.run(
            ["pg_dump", "--no-unlogged-table-data", "-d", f"host={server.folder} user=postgres dbname={name}"],
            check=True,
            capture_output=True,
            text=True,
        )
        found[name] = RESTRICT_LINE.sub("", result.stdout)
    logged = "SELECT relname FROM pg_class WHERE relpersistence = 'p' AND relname ~ '^t[0-9]+$'"
    for (table,) in server.sql(logged):
        found[f"{table} by index"] = server.sql(
            "SET enable_seqscan = off",
            "SET enable_bitmapscan = off",
            f"SELECT count(id), sum(id) FROM {table} WHERE id > 0",
        )
    return found


def assert_checksums_valid(data: Path) -> None:
    """Run pg_checksums on the data directory of a stopped server."""
    result = subprocess.run(["pg_checksums", "--check", "-D", str(data)], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


class Workload:
    """A random history of tables, indexes and databases, the same for the same seed."""

    def __init__(self, server: Postgres, seed: int) -> None:
        self.server = server
        self.rng = random.Random(seed)
        self.tables: list[str] = []
        self.databases: list[str] = []
        self._next = 1000 * seed  # one server may see several histories

    def steps(self, count: int) -> None:
        weights = {
            self.create: 1,
            self.insert: 2,
            self.update: 2,
            self.delete: 1,
            self.vacuum: 2,
            self.truncate: 1,
            self.shrink: 1,
            self.index: 1,
            self.rewrite: 1,
            self.drop: 1,
            self.database: 1,
            self.freeze: 1,
            self.logged: 1,
            self.roll_back: 1,
            self.restart_sequence: 1,
        }
        operations = list(Counter(weights).elements())
        for _ in range(count):
            operation = self.rng.choice(operations)
            operation()

    def create(self) -> None:
        self._next += 1
        name = f"t{self._next}"
        kind = self.rng.choice(["", "", "", "UNLOGGED"])
        rows = self.rng.choice([0, 50, 3000, 20000])
        self.server.sql(
            f"CREATE {kind} TABLE {name} (id int PRIMARY KEY, n int NOT NULL DEFAULT 0, filler text)",
            f"CREATE SEQUENCE {name}_seq",
            f"INSERT INTO {name} SELECT g, g % 7, repeat(md5(g::text), 4) FROM generate_series(1, {rows}) g",
        )
        self.tables.append(name)

    def _table(self) -> str:
        if not self.tables:
            self.create()
        return self.rng.choice(self.tables)

    def insert(self) -> None:
        table = self._table()
        rows = self.rng.choice([1, 400, 9000])
        self.server.sql(
            f"INSERT INTO {table} SELECT coalesce((SELECT max(id) FROM {table}), 0) + g, g % 5, "
            f"repeat(md5(g::text), 6) FROM generate_series(1, {rows}) g"
        )

    def update(self) -> None:
        every = self.rng.choice([1, 13, 501])
        self.server.sql(f"UPDATE {self._table()} SET n = n + 1 WHERE id % {every} = 0")

    def delete(self) -> None:
        every = self.rng.choice([2, 9])
        self.server.sql(f"DELETE FROM {self._table()} WHERE id % {every} = 1")

    def vacuum(self) -> None:
        self.server.sql(f"VACUUM {self._table()}")

    def freeze(self) -> None:
        self.server.sql(f"VACUUM (FREEZE, ANALYZE) {self._table()}")

    def truncate(self) -> None:
        self.server.sql(f"TRUNCATE {self._table()}")

    def shrink(self) -> None:
        """Truncate the end of a table with VACUUM, and often refill the same pages with different rows."""
        table = self._table()
        share = self.rng.choice([0.1, 0.6])
        self.server.sql(
            f"DELETE FROM {table} WHERE id > (SELECT coalesce(max(id), 0) FROM {table}) * {share}",
            f"VACUUM (TRUNCATE) {table}",
        )
        if self.rng.random() < 0.6:
            self.server.sql(
                f"INSERT INTO {table} SELECT coalesce((SELECT max(id) FROM {table}), 0) + g, 0, repeat('x', 200) "
                "FROM generate_series(1, 2500) g"
            )

    def index(self) -> None:
        table = self._table()
        self._next += 1
        method = self.rng.choice(["btree (n)", "hash (n)", "brin (id)", "gin (to_tsvector('simple', filler))"])
        self.server.sql(f"CREATE INDEX i{self._next} ON {table} USING {method}")

    def rewrite(self) -> None:
        self.server.sql(f"{self.rng.choice(['VACUUM FULL', 'REINDEX TABLE'])} {self._table()}")

    def drop(self) -> None:
        table = self._table()
        self.tables.remove(table)
        self.server.sql(f"DROP TABLE {table}", f"DROP SEQUENCE {table}_seq")

    def logged(self) -> None:
        self.server.sql(f"ALTER TABLE {self._table()} SET LOGGED")

    def restart_sequence(self) -> None:
        self.server.sql(f"SELECT nextval('{self._table()}_seq') FROM generate_series(1, 40)")

    def roll_back(self) -> None:
        """Leave behind a relation that was never committed, and pages of dead rows in another table."""
        table = self._table()
        self.server.sql(
            f"DO $$ BEGIN CREATE TABLE ghost AS SELECT * FROM {table}; "
            f"INSERT INTO {table} SELECT -g, 0, repeat('y', 300) FROM generate_series(1, 900) g; RAISE 'no'; "
            "EXCEPTION WHEN raise_exception THEN NULL; END $$"
        )

    def database(self) -> None:
        """Drop a database, or create one with either strategy, possibly from a template that has tables."""
        if self.databases and self.rng.random() < 0.4:
            name = self.databases.pop()
            self.server.sql(f"DROP DATABASE {name}")
            return
        self._next += 1
        name = f"d{self._next}"
        method = self.rng.choice(["file_copy", "wal_log"])
        template = self.rng.choice(["template0", *self.databases])
        self.server.sql(f"CREATE DATABASE {name} TEMPLATE {template} STRATEGY {method}")
        self.databases.append(name)
        self.server.sql(
            f"CREATE TABLE own_{name} AS SELECT g AS id, md5(g::text) FROM generate_series(1, 2000) g", database=name
        )
