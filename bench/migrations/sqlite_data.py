"""Generate the inputs of `bench/sqlite.py`: a SQLite file as Prisma writes it, and a migration history."""

from __future__ import annotations

import contextlib
import json
import random
import string
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import accumulate
from pathlib import Path

import apsw

_SCHEMA = """
CREATE TABLE "User" (
    "id" TEXT NOT NULL PRIMARY KEY,
    "email" TEXT NOT NULL,
    "name" TEXT,
    "isAdmin" BOOLEAN NOT NULL DEFAULT false,
    "settings" JSONB NOT NULL,
    "createdAt" {time} NOT NULL
);
CREATE TABLE "Project" (
    "id" TEXT NOT NULL PRIMARY KEY,
    "name" TEXT NOT NULL,
    "budget" {decimal} NOT NULL,
    "ownerId" TEXT NOT NULL REFERENCES "User" ("id") ON DELETE CASCADE,
    "createdAt" {time} NOT NULL
);
CREATE TABLE "ProjectFile" (
    "id" TEXT NOT NULL PRIMARY KEY,
    "path" TEXT NOT NULL,
    "content" TEXT NOT NULL,
    "size" INTEGER NOT NULL,
    "digest" {bytes} NOT NULL,
    "projectId" TEXT NOT NULL REFERENCES "Project" ("id") ON DELETE CASCADE,
    "updatedAt" {time} NOT NULL
);
CREATE TABLE "Event" (
    "id" {serial},
    "kind" TEXT NOT NULL,
    "duration" {float},
    "userId" TEXT NOT NULL REFERENCES "User" ("id") ON DELETE CASCADE,
    "createdAt" {time} NOT NULL
);
CREATE UNIQUE INDEX "User_email_key" ON "User" ("email");
CREATE INDEX "Project_ownerId_idx" ON "Project" ("ownerId");
CREATE UNIQUE INDEX "ProjectFile_projectId_path_key" ON "ProjectFile" ("projectId", "path");
CREATE INDEX "Event_userId_createdAt_idx" ON "Event" ("userId", "createdAt");
"""
SQLITE_SCHEMA = _SCHEMA.format(
    time="DATETIME", decimal="DECIMAL", bytes="BLOB", float="REAL", serial="INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT"
)
POSTGRESQL_SCHEMA = _SCHEMA.format(
    time="TIMESTAMP(3)", decimal="DECIMAL(65,30)", bytes="BYTEA", float="DOUBLE PRECISION", serial="SERIAL PRIMARY KEY"
)
TOTALS = (
    'SELECT count(*), sum(length("email")), sum(CASE WHEN "isAdmin" THEN 1 ELSE 0 END) FROM "User"',
    'SELECT count(*), sum(length("name")) FROM "Project"',
    'SELECT count(*), sum(length("content")), sum("size"), sum(length("digest")) FROM "ProjectFile"',
    'SELECT count(*), sum("id"), count("duration") FROM "Event"',
)
"""Queries that return the same numbers on both engines for a complete copy. Each begins with the row count."""

_PROJECTS_PER_USER = 4
_FILES_PER_PROJECT = 20
_EVENTS_PER_USER = 80
_USERS_PER_TRANSACTION = 100
_GENERATED_BYTES = 50_000_000  # at most; SQLite copies these rows to fill a larger file
_COPIES = {
    "User": ":n || substr(id, 4), :n || substr(email, 4), name, isAdmin, settings, createdAt",
    "Project": ":n || substr(id, 4), name, budget, :n || substr(ownerId, 4), createdAt",
    "ProjectFile": ":n || substr(id, 4), path, content, size, digest, :n || substr(projectId, 4), updatedAt",
    "Event": "NULL, kind, duration, :n || substr(userId, 4), createdAt",
}


def write_database(path: Path, size: int) -> None:
    """Write a database in WAL mode of at least `size` bytes. The same size always gives the same rows."""
    rows = _Rows(random.Random(1))
    with contextlib.closing(apsw.Connection(str(path))) as db:
        db.execute("PRAGMA journal_mode = off; PRAGMA synchronous = off; PRAGMA cache_size = -200000").fetchall()
        db.execute("PRAGMA temp_store = memory")
        db.execute(SQLITE_SCHEMA)
        while path.stat().st_size < min(size, _GENERATED_BYTES):
            with db:
                for _ in range(_USERS_PER_TRANSACTION):
                    for table, row in rows.of_next_user():
                        db.execute(f'INSERT INTO "{table}" VALUES ({", ".join("?" * len(row))})', row)
        counts = {table: db.execute(f'SELECT count(*) FROM "{table}"').get for table in _COPIES}
        copies = 0
        while path.stat().st_size < size:
            copies += 1
            for table, values in _COPIES.items():
                # :n replaces the start of each ID, which is c00 in all generated rows.
                copy = f'INSERT INTO "{table}" SELECT {values} FROM "{table}" WHERE rowid <= :rows'
                db.execute(copy, {"n": f"c{copies:02x}", "rows": counts[table]})
        db.execute("PRAGMA journal_mode = wal").fetchall()


class _Rows:
    """Rows with time-ordered random IDs, like cuids, and text that compresses about as well as source code."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._count = 0
        words = ["".join(rng.choices(string.ascii_lowercase, k=rng.randint(2, 10))) for _ in range(20_000)]
        words[:8] = ["=", "{\n ", "}\n", "const", "return", "();\n", '"é"', "\\n\t"]
        zipf = list(accumulate(1 / rank for rank in range(1, len(words) + 1)))
        self._text = " ".join(rng.choices(words, cum_weights=zipf, k=4_000_000))  # larger than a compressor's window

    def of_next_user(self) -> Iterator[tuple[str, tuple[apsw.SQLiteValue, ...]]]:
        rng = self._rng
        user = self._id()
        settings = json.dumps({"theme": rng.choice(["dark", "light"]), "tabSize": rng.choice([2, 4])})
        name = self._words(12) if rng.random() < 0.8 else None
        yield "User", (user, f"{user}@example.org", name, int(rng.random() < 0.1), settings, self._time())
        for _ in range(_PROJECTS_PER_USER):
            project = self._id()
            yield "Project", (project, self._words(20), rng.randrange(1_000_000) / 100, user, self._time())
            for number in range(_FILES_PER_PROJECT):
                content = self._words(int(rng.expovariate(1 / 550)) + 1)
                file = (self._id(), f"src/module{number}.ts", content, len(content), rng.randbytes(16))
                yield "ProjectFile", (*file, project, self._time())
        for _ in range(_EVENTS_PER_USER):
            duration = rng.random() * 900 if rng.random() < 0.7 else None
            yield "Event", (None, rng.choice(["open", "save", "run"]), duration, user, self._time())

    def _id(self) -> str:
        self._count += 1
        return f"c{self._count:08x}{self._rng.getrandbits(64):016x}"

    def _words(self, length: int) -> str:
        start = self._rng.randrange(len(self._text) - length)
        return self._text[start : start + length]

    def _time(self) -> str:
        since = timedelta(seconds=self._count * 20, milliseconds=self._rng.randrange(1_000_000))
        return (datetime(2024, 1, 1, tzinfo=UTC) + since).isoformat(timespec="milliseconds")


def write_migrations(folder: Path, count: int) -> int:
    """Write a PostgreSQL history that creates tables and then alters them. Returns the number of tables."""
    steps = (
        'CREATE TABLE "T{n}" ("id" TEXT PRIMARY KEY, "name" TEXT NOT NULL, "parentId" TEXT, "at" TIMESTAMP(3));',
        'ALTER TABLE "T{n}" ADD COLUMN "note" TEXT, ADD COLUMN "rank" INTEGER NOT NULL DEFAULT 0;',
        'CREATE INDEX "T{n}_idx" ON "T{n}"("parentId");\nCREATE UNIQUE INDEX "T{n}_name_key" ON "T{n}"("name");',
        'ALTER TABLE "T{n}" ADD CONSTRAINT "T{n}_parentId_fkey" FOREIGN KEY ("parentId") REFERENCES "T0"("id");',
    )
    for number in range(count):
        table, step = divmod(number, len(steps))
        migration = folder / f"{datetime(2024, 1, 1, tzinfo=UTC) + timedelta(days=number):%Y%m%d%H%M%S}_step_{number}"
        migration.mkdir(parents=True)
        (migration / "migration.sql").write_text(steps[step].format(n=table) + "\n")
    (folder / "migration_lock.toml").write_text('provider = "postgresql"\n')
    return -(-count // len(steps))


def write_prisma_schema(folder: Path) -> Path:
    """Write the schema file that Prisma's CLI needs beside the folder `migrations`."""
    schema = folder / "schema.prisma"
    schema.write_text('datasource db {\n  provider = "postgresql"\n  url = env("DATABASE_URL")\n}\n')
    return schema
