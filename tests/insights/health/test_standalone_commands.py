"""`inspect`, `insights` and `doctor` with --url, on real databases and stores."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

import apsw
import asyncpg
import pytest

from dev.codepal import data, schema, sqlite
from tests.insights.health.cli import doctor_results, json_output, matriarch
from tests.insights.health.database import SECRET
from tests.migrations.project import Project, wait_until
from tests.postgres.backup.bed import Postgres


@pytest.fixture
def codepal(tmp_path: Path) -> Path:
    sqlite.create(tmp_path / "dev.db", scale=data.Scale(0.04))
    return tmp_path / "dev.db"


async def test_insights_names_a_blocking_transaction(database):
    async with database.blocking_chain() as (root, _, _):
        text = await asyncio.to_thread(matriarch, "insights", expect=1, DATABASE_URL=f"{database.url}&schema=public")
        results = await asyncio.to_thread(doctor_results, "performance", "--url", database.url)
    assert f"pg_terminate_backend({root})" in text
    assert SECRET not in text
    assert results["performance/locks"] == "warn"


async def test_healthy_codepal_on_postgresql_passes(database):
    connection = await asyncpg.connect(database.url)
    await schema.deploy(connection)
    await data.load(connection, 1, data.Scale(0.01))
    await connection.close()
    assert {finding["severity"] for finding in json_output("insights", "--url", database.url)["findings"]} <= {"info"}
    results = doctor_results("--url", database.url, "--migrations", schema.MIGRATIONS)
    assert set(results.values()) == {"pass", "skip"}
    assert results["migrations/files"] == results["replication/nodes"] == "pass"


def test_the_doctor_warns_of_a_passphrase_once(codepal, tmp_path):
    options = ("--url", f"file:{codepal}", "--store", tmp_path / "store")
    key = {"BACKUP_ENCRYPTION_KEY": "several words that are no raw key at all"}
    matriarch("backup", *options, **key)
    assert matriarch("doctor", "backups", *options, **key).count("used as a passphrase") == 1


def test_backups_and_migrations_of_sqlite(codepal, tmp_path):
    url = f"file:{codepal}"
    store = tmp_path / "store"
    options = ("--url", url, "--store", store, "--migrations", sqlite.MIGRATIONS)
    assert doctor_results("backups", "--store", store, expect=1)["backups/store"] == "fail"
    store.mkdir()
    results = doctor_results(*options, expect=1)
    assert (results["backups/logs"], results["migrations/rollback"]) == ("fail", "warn")

    matriarch("backup", "--url", url, "--store", store, BACKUP_ENCRYPTION_KEY="1" * 64)
    results = doctor_results(*options)
    assert {result for name, result in results.items() if name.startswith(("backups", "migrations"))} == {"pass"}

    max((path for path in store.rglob("*") if path.is_file()), key=lambda path: path.stat().st_size).unlink()
    assert doctor_results("backups", "--store", store, expect=1)["backups/logs"] == "fail"


def test_a_failed_and_a_changed_migration(database, tmp_path):
    project = Project(tmp_path, "postgresql", database.url)
    project.add("1_first", "CREATE TABLE t AS SELECT 1 AS a FROM generate_series(1, 2);")
    project.add("2_second", "CREATE UNIQUE INDEX CONCURRENTLY once ON t (a);")
    project.run("deploy", "--no-backup", expect=1)
    project.add("1_first", "SELECT 1;")
    assert doctor_results("migrations", cwd=tmp_path, expect=1, DATABASE_URL=database.url) == {
        "migrations/connectivity": "pass",
        "migrations/files": "fail",
        "migrations/logs": "fail",
        "migrations/rollback": "skip",
    }
    assert not json_output("inspect", "integrity", "--url", database.url, expect=1)["healthy"]


def test_a_role_that_cannot_read_a_table_fails_the_backup_permissions(database, tmp_path):
    database.sql("CREATE TABLE private ()", user="postgres")
    assert (
        doctor_results("backups", "--url", database.url, "--store", tmp_path, expect=1)["backups/permissions"] == "fail"
    )


def test_replication_with_a_real_standby(tools: Path, short_folder: Path):
    primary = Postgres(short_folder / "primary").create()
    standby = None
    try:
        standby = primary.clone(short_folder / "standby")
        primary.sql("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'", "SELECT pg_reload_conf()")
        wait_until(lambda: primary.sql("SELECT FROM pg_stat_replication WHERE sync_state = 'quorum'"))
        assert set(doctor_results("replication", "--url", primary.url()).values()) == {"pass"}
        standby.sql("SELECT pg_wal_replay_pause()")
        results = doctor_results("replication", "--url", standby.url(), expect=1)
        assert (results["replication/network"], results["replication/nodes"]) == ("pass", "fail")
        standby.stop()
        assert doctor_results("replication", "--url", primary.url(), expect=1)["replication/sync"] == "fail"
    finally:
        for server in filter(None, (standby, primary)):
            server.stop()


def test_queries_from_prismas_log_get_an_index(codepal, tmp_path):
    log = tmp_path / "app.log"
    log.write_text("ready\n" + "prisma:query SELECT * FROM `main`.`Session` WHERE `main`.`Session`.`userId` = ?\n" * 3)
    first = json_output("insights", "--url", f"file:{codepal}", "--queries", log, expect=1)["findings"][0]
    assert first["sql"] == 'CREATE INDEX "Session_userId_idx" ON "Session" ("userId");'

    (tmp_path / "prisma/models").mkdir(parents=True)
    (tmp_path / "prisma/schema.prisma").write_text('datasource db {\n  provider = "sqlite"\n}\n')
    (tmp_path / "prisma/models/session.prisma").write_text('model Session {\n  user String @map("userId")\n}\n')
    command = ("insights", "--url", f"file:{codepal}", "--queries", log)
    text = matriarch(*command, expect=1, cwd=tmp_path)
    assert text.index("@@index([user])") < text.index("[missing-index]")
    assert first["sql"] not in text + matriarch(*command, "--plans", expect=1, cwd=tmp_path)  # Prisma generates it.
    assert "SCAN main.Session" not in text
    assert "SCAN main.Session" in matriarch(*command, "--plans", expect=1)


def test_control_characters_do_not_reach_the_terminal(tmp_path):
    name = "a\x1b[2J\x9b\u202e\nb"
    with contextlib.closing(apsw.Connection(str(tmp_path / "dev.db"))) as connection:
        connection.execute(f'CREATE TABLE p (id PRIMARY KEY); CREATE TABLE "{name}" (x REFERENCES p)')
        connection.execute(f'INSERT INTO "{name}" VALUES (1)')
    for command, code in (("inspect tables", 0), ("insights", 1), ("insights -o json", 1), ("doctor performance", 0)):
        text = matriarch(*command.split(), "--url", f"file:{tmp_path}/dev.db", expect=code)
        assert "[2J" in text
        assert all(line.isprintable() and not line.startswith("b") for line in text.split("\n"))


def test_names_outside_the_locales_character_set(tmp_path):
    with contextlib.closing(apsw.Connection(str(tmp_path / "dev.db"))) as connection:
        connection.execute("CREATE TABLE Café (id)")
    ascii_locale = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    assert "Caf\\xe9" in matriarch("inspect", "tables", "--url", "file:dev.db", cwd=tmp_path, **ascii_locale)


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("inspect size", 2),
        ("inspect size orders --url file:dev.db", 2),
        ("inspect size --url file:dev.db", 3),
        ("inspect size --url postgresql://app:hunter2@/app?host=/nonexistent", 4),
        ("insights postgresql://app:hunter2@db/app", 2),
        ("insights --url file:dev.db --queries missing.sql", 2),
        ("insights orders --queries missing.sql", 2),
        ("doctor backup --url file:dev.db", 2),
        ("doctor backups orders --store .", 2),
        ("doctor --url file:dev.db --migrations .", 1),
        ("doctor --url postgresql://app:hunter2@/app?host=/nonexistent --migrations .", 1),
    ],
)
def test_exit_codes(command, code, tmp_path):
    assert "hunter2" not in matriarch(*command.split(), cwd=tmp_path, expect=code)
    assert list(tmp_path.iterdir()) == []
