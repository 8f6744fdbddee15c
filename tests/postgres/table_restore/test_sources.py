"""Tables from every kind of backup, through the command and the Jobs."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest

from matriarch.backup.postgresql.dump import large_tables
from matriarch.jobs.live_spec import UndoTask
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, RecoveryTarget, TablesTask
from matriarch.postgres.server_spec import ServerSpec
from tests.insights.health.cli import json_output, matriarch
from tests.postgres.backup.bed import CLUSTER, KEY, Postgres, in_loop, local_store, make_backup
from tests.postgres.backup.physbed import physical_backup
from tests.postgres.drill.drillbed import ArchivingServer

TABLES = """
    SELECT format('%I.%I', nspname, relname) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND c.oid > 16383 AND relpersistence = 'p'
"""


@pytest.mark.parametrize("form", ["plain", "directory", "physical"])
def test_every_table_of_a_backup_arrives_in_an_empty_database(
    source: Postgres, target: Postgres, tmp_path: Path, monkeypatch, form: str
) -> None:
    monkeypatch.setattr(large_tables, "LEAST", 0)
    store = tmp_path / "store"
    if form == "physical":
        physical_backup(local_store(store), source, key=None)
    else:
        make_backup(local_store(store), source, key=None, task={"form": form})
    target.sql("CREATE DATABASE other")
    names = [name for (name,) in source.sql(TABLES, database="app")]
    report = json_output(
        "restore",
        "--store",
        store,
        "--to",
        target.url("other"),
        "--database",
        "app",
        "--into-schema",
        "old",
        "--scratch",
        tmp_path / "scratch",
        *(f"--table={name}" for name in names),
    )

    def rows(server: Postgres, database: str, table: str) -> list[object]:
        async def read() -> list[object]:
            async with server.server().session(database, name="test") as session:
                return sorted(row[0] for row in await session.fetch(f"SELECT md5(whole::text) FROM {table} whole"))

        return in_loop(read())

    assert len(report["tables"]) == len(names) > 5
    for table in report["tables"]:
        assert rows(target, "other", table["copy"]) == rows(source, "app", table["source"]), table
    assert list((tmp_path / "scratch").iterdir()) == []


def test_an_owner_restores_a_truncated_table_from_its_own_backup(target: Postgres, tmp_path: Path) -> None:
    target.sql("CREATE ROLE app LOGIN", "CREATE DATABASE shop OWNER app", "CREATE ROLE reader")
    sql = partial(target.sql, database="shop", user="app")
    url = target.url("shop", "app")
    sql('CREATE TABLE "User" AS SELECT generate_series(1, 300000) AS id', 'GRANT SELECT ON "User" TO reader')
    matriarch("backup", "--url", url, "--store", tmp_path, "--unencrypted")
    sql('TRUNCATE "User"')
    command = ("restore", "--store", tmp_path, "--to", url, "--table", "User", "--into-schema", "old")
    assert json_output(*command)["warnings"] == []
    assert "[TargetNotEmpty]" in matriarch(*command, expect=1)
    assert sql('SELECT count(DISTINCT id) FROM old."User"') == [(300000,)]


def test_a_backup_that_does_not_load_shows_no_row_value(target: Postgres, tmp_path: Path) -> None:
    target.sql("CREATE DATABASE shop")
    function = "CREATE OR REPLACE FUNCTION f(text) RETURNS int RETURN "
    url = target.url("shop")
    table = ("CREATE TABLE t (a text CHECK (f(a) > 0))", "INSERT INTO t VALUES ('swordfish')")
    target.sql(f"{function} 1", *table, f"{function} $1::int", database="shop")
    matriarch("backup", "--url", url, "--store", tmp_path, "--unencrypted")
    output = matriarch("restore", "--store", tmp_path, "--to", url, "--table", "t", "--into-schema", "old", expect=1)
    assert ("[RestoreFailed]" in output, "swordfish" in output) == (True, False)


@pytest.fixture
def archived(place: Path, s3server, tmp_path: Path) -> Iterator[ArchivingServer]:
    settings = ("shared_preload_libraries = timescaledb", "timescaledb.telemetry_level = off")
    server = ArchivingServer(place, s3server, tmp_path / "credentials", tmp_path.name, *settings)
    yield server
    server.stop()


def run_job(archived: ArchivingServer, folder: Path, **payload) -> Result:
    (folder / "k").write_bytes(KEY.secret)
    server = ServerSpec(hosts=(str(archived.postgres.folder),), user="postgres", tls=None)
    spec = JobSpec(
        task=next(iter(payload)), cluster=CLUSTER, store=archived.spec, keys=("k",), server=server, **payload
    )
    return in_loop(Job(JobSpec.from_json(spec.to_json()), str(folder)).run())


def test_a_hypertable_as_of_a_time_that_is_not_archived_yet(archived: ArchivingServer, tmp_path: Path) -> None:
    sql = archived.postgres.sql
    sql("CREATE EXTENSION timescaledb", "CREATE TABLE reading (day date)", "SELECT create_hypertable('reading', 'day')")
    archived.backup()
    sql("INSERT INTO reading SELECT date '2026-01-01' + generate_series(1, 30)")
    task = TablesTask(
        backup="latest",
        names=("reading",),
        into_schema="old",
        restore_id="test",
        folder=str(tmp_path / "scratch"),
        database="postgres",
        moment=RecoveryTarget(kind="time", value=datetime.now(UTC).isoformat()),
    )
    sql("DROP TABLE reading")
    result = run_job(archived, tmp_path, tables=task)
    assert result.ok, result.message
    assert sql("SELECT count(*) FROM ONLY old.reading") == [(30,)]


def test_the_undo_job_reports_conflicts_without_values(archived: ArchivingServer, tmp_path: Path, caplog) -> None:
    sql = archived.postgres.sql
    sql("CREATE TABLE t (id text PRIMARY KEY, v text)", "INSERT INTO t VALUES ('secret1', 'secret'), ('secret2', 'a')")
    archived.backup()
    common = {"folder": str(tmp_path / "scratch"), "since": datetime.now(UTC).isoformat()}
    mistake = sql("UPDATE t SET v = 'secret mistake' RETURNING txid_current()")[0][0]
    sql("UPDATE t SET v = 'secret edit' WHERE id = 'secret1'")

    listed = run_job(archived, tmp_path, undo=UndoTask(**common))
    stopped = run_job(archived, tmp_path, undo=UndoTask(**common, transaction=mistake, apply=True))
    applied = run_job(archived, tmp_path, undo=UndoTask(**common, transaction=mistake, apply=True, skip_conflicts=True))

    assert f"{mistake} at" in listed.message
    assert (stopped.reason, stopped.retryable, applied.ok) == ("UndoConflicts", False, True), (stopped, applied)
    assert sql("SELECT v FROM t ORDER BY id") == [("secret edit",), ("a",)]
    assert "secret" not in listed.to_json() + stopped.to_json() + applied.to_json() + caplog.text

    common["since"] = datetime.now(UTC).isoformat()
    sql("TRUNCATE t")
    span = {**common, "until": datetime.now(UTC).isoformat(), "tables": ("t",), "database": "postgres"}
    assert "TRUNCATE public.t" in run_job(archived, tmp_path, undo=UndoTask(**span)).message
    refilled = run_job(archived, tmp_path, undo=UndoTask(**span, whole_span=True, apply=True))
    assert sql("SELECT v FROM t ORDER BY id") == [("secret edit",), ("a",)], refilled
    assert "secret" not in refilled.to_json() + caplog.text
