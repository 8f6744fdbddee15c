"""A generated migration gives the rows that plain SQL gives, or fails and changes nothing.

The reference is a second database, on which a superuser or Python's sqlite3 runs the same text.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import sqlite3
from collections import Counter
from collections.abc import Callable
from typing import Any

import asyncpg
import pytest

from matriarch.common.errors import MatriarchError
from tests.migrations.project import Project
from tests.postgres.backup.bed import Postgres

MIGRATIONS = 25
SEEDS = [1, 2, 3]
TABLES = ("team", "player", "log")
SCHEMA = """CREATE TABLE team (id integer PRIMARY KEY, n integer);
CREATE TABLE player (id {0} PRIMARY KEY, n integer, team integer REFERENCES team ON UPDATE CASCADE ON DELETE CASCADE);
CREATE TABLE log (id {0} PRIMARY KEY, n integer);
INSERT INTO team VALUES (1, 1), (2, 2), (3, 3), (4, 4), (5, 5);
INSERT INTO player (n, team) SELECT n, id FROM team; INSERT INTO log (n) VALUES (1), (2);"""
STATEMENTS = [
    "UPDATE {table} SET n = n + {n};",
    "UPDATE {table} SET n = (SELECT count(*) FROM {other}) WHERE id % 3 = {n} % 3;",
    "UPDATE team SET id = -id; UPDATE team SET id = 1 - id;",
    "INSERT INTO log (n) SELECT sum(n) % 100 FROM {table};",
    "INSERT INTO player (n, team) SELECT {n}, id FROM team ORDER BY id LIMIT 3;",
    "INSERT INTO team SELECT coalesce(max(id), 0) + 1, {n} FROM team;",
    "DELETE FROM {table} WHERE n = {n};",
    "ALTER TABLE log ADD {name} integer; UPDATE log SET {name} = n;",
    "CREATE TABLE {name} AS SELECT * FROM {table}; INSERT INTO log (n) SELECT count(*) FROM {name}; DROP TABLE {name};",
    "CREATE VIEW {name} AS SELECT n FROM {table}; INSERT INTO log (n) SELECT count(*) FROM {name}; DROP VIEW {name};",
]
DESTRUCTIVE = "DELETE FROM log WHERE 1 = 1;"
INVALID = "INSERT INTO player (team) VALUES (-5000);"
REBUILD = """PRAGMA foreign_keys = OFF; CREATE TABLE new (id integer PRIMARY KEY, n integer);
INSERT INTO new SELECT * FROM team; DROP TABLE team; ALTER TABLE new RENAME TO team; PRAGMA foreign_keys = ON;"""
POLICIES = [
    "ALTER TABLE {table} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;",
    "ALTER TABLE {table} FORCE ROW LEVEL SECURITY; CREATE POLICY {name} ON {table} USING (id = {n});",
    "ALTER TABLE {table} NO FORCE ROW LEVEL SECURITY;",
]
WRAPPERS = [
    "SQL",
    "SQL",
    "DO $$ BEGIN SQL END $$;",
    "DO $$ BEGIN SQL EXCEPTION WHEN others THEN NULL; END $$;",
    "DO $$ BEGIN EXECUTE 'SQL'; EXCEPTION WHEN insufficient_privilege THEN NULL; END $$;",
    "CREATE FUNCTION {name}() RETURNS void LANGUAGE plpgsql AS $$ BEGIN SQL END $$; SELECT {name}();",
]

Query = Callable[[str], list[Any]]


def generate(rng: random.Random, statements: list[str], wrappers: list[str]) -> str:
    parts = rng.choices(statements, k=rng.randint(1, 4)) + rng.choices(["", DESTRUCTIVE, INVALID], [8, 1, 1])
    return "\n".join(
        rng.choice(wrappers)
        .replace("SQL", part)
        .format(table=rng.choice(TABLES), other=rng.choice(TABLES), n=rng.randint(1, 9), name=f"x{rng.getrandbits(40)}")
        for part in parts
        if part
    )


def check(project: Project, migrations: list[str], apply: Callable[[str], object], reference: Query) -> None:
    queries = [f"SELECT * FROM {table} ORDER BY id" for table in TABLES]
    if project.engine == "postgresql":
        queries.append(f"SELECT relname, relforcerowsecurity FROM pg_class WHERE relname IN {TABLES} ORDER BY 1")
    outcomes = Counter[str]()
    for number, sql in enumerate(migrations):
        name = f"{number:03}"
        project.add(name, sql)
        try:
            project.deploy()
        except MatriarchError:
            assert DESTRUCTIVE in sql or INVALID in sql, sql
            outcomes["failed"] += 1
            project.resolve(name, "applied")
            if project.engine == "postgresql":  # No rollback rewinds a sequence.
                for sequence, value in project.sql("SELECT sequencename, last_value FROM pg_sequences"):
                    reference(f"SELECT setval('{sequence}', {value})")
        else:
            outcomes["applied"] += 1
            apply(sql)
        assert list(map(project.as_superuser().sql, queries)) == list(map(reference, queries)), sql
    assert outcomes["applied"] > outcomes["failed"] > 0


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("row_security", [False, True])
def test_postgresql(postgresql: Project, server: Postgres, seed: int, row_security: bool) -> None:
    async def apply(sql: str) -> None:
        session = await asyncpg.connect(server.url("reference"))
        try:
            await session.execute(sql)
        finally:
            await session.close()

    rng = random.Random(seed)
    statements = [*STATEMENTS, "ALTER TABLE {table} ALTER n TYPE bigint USING n + 0;", *POLICIES * row_security]
    schema = SCHEMA.format("serial") + "".join(POLICIES[0].format(table=t) for t in TABLES[:2]) * row_security
    server.sql("DROP DATABASE IF EXISTS reference WITH (FORCE)", "CREATE DATABASE reference")
    check(
        postgresql,
        [schema, *(generate(rng, statements, WRAPPERS) for _ in range(MIGRATIONS))],
        lambda sql: asyncio.run(apply(sql)),
        lambda sql: server.sql(sql, database="reference"),
    )


@pytest.mark.parametrize("seed", SEEDS)
def test_sqlite(sqlite: Project, seed: int) -> None:
    rng = random.Random(seed)
    migrations = [generate(rng, [*STATEMENTS, REBUILD, REBUILD], ["SQL"]) for _ in range(2 * MIGRATIONS)]
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as reference:
        reference.execute("PRAGMA foreign_keys = ON")
        schema = SCHEMA.format("integer")
        check(sqlite, [schema, *migrations], reference.executescript, lambda sql: reference.execute(sql).fetchall())
