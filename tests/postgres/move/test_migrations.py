"""Moves that create the schema from a PostgreSQL migration history."""

import asyncio

import asyncpg
import pytest

from dev.codepal import data, schema, sqlite
from tests.postgres.move.databases import summarize_findings


def test_codepal_arrives_as_if_it_had_been_loaded_into_postgresql(databases):
    scale = data.Scale(0.02)
    sqlite.create(databases.path, scale=scale)

    async def load_directly():
        connection = await asyncpg.connect(databases.server.url("direct", "app"))
        await schema.deploy(connection)
        await data.load(connection, scale=scale)
        await connection.close()

    databases.server.sql("CREATE DATABASE direct OWNER app")
    asyncio.run(load_directly())

    result = databases.move("--migrations", schema.MIGRATIONS)

    assert (result["outcome"], result["rows"], result["verified"]) == ("Moved", scale.total, True)
    assert {"migrations", "check", "copy", "verify"} <= result["seconds"].keys()
    for table in data.COUNTS:
        query = f'SELECT t::text FROM "{table}" t ORDER BY 1'
        assert databases.postgres(query) == databases.server.sql(query, database="direct", user="app")
    history = databases.postgres("SELECT checksum FROM _prisma_migrations ORDER BY migration_name")
    assert history == [(migration.checksum,) for migration in schema.migrations()]
    assert databases.move("--migrations", schema.MIGRATIONS)["outcome"] == "AlreadyMoved"


def write_migration(directory, name, sql):
    (directory / name).mkdir(parents=True)
    (directory / name / "migration.sql").write_text(sql)


def test_seeded_rows_are_kept_if_equal_and_otherwise_need_replace(databases, tmp_path):
    history = tmp_path / "migrations"
    seed = """CREATE TABLE role (id integer PRIMARY KEY); INSERT INTO role VALUES (1);
        CREATE TABLE member (role integer REFERENCES role (id)); INSERT INTO member VALUES (1);"""
    write_migration(history, "1_seed", seed)
    databases.sqlite(f"{seed} INSERT INTO member VALUES (NULL)")

    assert summarize_findings(databases.move("--migrations", history, exit_code=1)["problems"]) == {
        ("TargetNotEmpty", "member", None)
    }
    result = databases.move("--migrations", history, "--replace", "member")

    assert {table["name"]: table["alreadyPresent"] for table in result["tables"]} == {"role": True, "member": False}
    assert databases.postgres("TABLE member") == [(1,), (None,)]

    write_migration(history, "2_later", "UPDATE member SET role = NULL")
    assert "[TargetNotEmpty]" in databases.run("--migrations", history, exit_code=1)[1]
    assert databases.postgres("TABLE member") == [(1,), (None,)]


def test_no_schema_is_created_by_a_check_for_a_missing_source_or_from_the_sqlite_history(databases):
    assert "[DatabaseNotFound]" in databases.run("--migrations", schema.MIGRATIONS, exit_code=3)[1]
    databases.sqlite("CREATE TABLE t (id)")
    assert "[SchemaMissing]" in databases.run("--migrations", schema.MIGRATIONS, "--dry-run", exit_code=1)[1]
    assert "[WrongProvider]" in databases.run("--migrations", sqlite.MIGRATIONS, exit_code=1)[1]
    assert databases.postgres("SELECT FROM pg_tables WHERE schemaname = 'public'") == []


@pytest.mark.core
def test_plain_sql_migrations_create_the_schema(databases, tmp_path):
    folder = tmp_path / "sql"
    folder.mkdir()
    (folder / "1_init.sql").write_text("CREATE TABLE t (id int)")
    databases.sqlite("CREATE TABLE t AS SELECT 1 AS id")
    databases.run("--migrations", folder, "--create-schema", exit_code=2)

    databases.move("--migrations", folder, "--tool", "sql")

    assert databases.postgres("TABLE t") == [(1,)]
