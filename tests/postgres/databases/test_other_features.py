"""Backups, migrations, clean-ups and the move from SQLite, on a database with policies and an audit trail."""

from __future__ import annotations

import asyncpg
import pytest

from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.decide.maintenance.cleanup import parse_cleanup
from matriarch.jobs.spec import RestoreTask
from matriarch.migrations.deploy import DeployFailed
from matriarch.migrations.drivers.base import Lock
from matriarch.migrations.rehearsal import Loss
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.sql.server import Server
from tests.maintenance.support import run_task
from tests.migrations.project import Project
from tests.migrations.rehearsals import back_up_and_rehearse
from tests.postgres.backup.bed import KEY, in_loop, local_store, make_backup, restore_backup
from tests.postgres.databases.server import Managed
from tests.postgres.drill.drillbed import run_checked_drill
from tests.postgres.move.databases import Databases

pytestmark = pytest.mark.timeout(240)

TABLES = "CREATE TABLE notes (id integer PRIMARY KEY, tenant text); CREATE TABLE tags (id integer PRIMARY KEY);"
PARTITIONED = """
    CREATE TABLE notes (id integer PRIMARY KEY, tenant text) PARTITION BY RANGE (id);
    CREATE TABLE early PARTITION OF notes FOR VALUES FROM (0) TO (10); CREATE TABLE tags (id integer PRIMARY KEY);
"""
ROWS = "INSERT INTO notes VALUES (1, 'ann'), (2, 'bob');"
SPEC = {
    "rowSecurity": [
        {"table": table, "policies": [{"name": "own", "using": condition}]}
        for table, condition in (("notes", "tenant = current_setting('app.tenant', true)"), ("tags", "false"))
    ],
    "audit": {"tables": ["notes"]},
}


@pytest.fixture
def project(database, tmp_path):
    project = Project(tmp_path, "postgresql", database.server.url(database.name, "app"))
    project.add("1_tables", TABLES + ROWS)
    project.deploy()
    database.apply(**SPEC)
    return project


@pytest.fixture
def partitioned(database, tmp_path):
    project = Project(tmp_path, "postgresql", database.server.url(database.name, "app"))
    project.add("1_tables", PARTITIONED + ROWS)
    project.deploy()
    database.apply(**SPEC)
    return project


def assert_partitions_protected(database):
    """The partition `early` has two rows, and hides them. So does a new partition."""
    assert database.sql("SELECT count(*) FROM early", user="postgres") == [(2,)]
    assert database.sql("SET app.tenant = 'bob'", "SELECT id FROM early") == [(2,)]
    create = "CREATE TABLE newest PARTITION OF notes FOR VALUES FROM (90) TO (99)"
    assert database.sql(create, "SELECT row_security_active('newest')") == [(True,)]


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_a_logical_restore_keeps_the_partitions_protected(partitioned, database, target, tmp_path, form):
    store = local_store(tmp_path / "store")
    make_backup(store, database.server, task={"form": form})
    restore_backup(store, target)

    restored = Managed(target, database.name)
    assert_partitions_protected(restored)
    assert [subject.split()[0] for subject in restored.apply(**SPEC)] == ["role"]


def test_the_owner_backs_up_and_restores_protected_partitions_in_place(partitioned, database, tmp_path):
    spec = {"rowSecurity": SPEC["rowSecurity"]}
    database.apply(**spec)
    store = local_store(tmp_path / "store")
    servers = [Server.from_url(partitioned.url)]
    make_backup(store, database.server, servers=servers, cluster=None, task={"databases": (database.name,)})
    database.sql("TRUNCATE notes")
    task = RestoreTask(backup="latest", mode="in-place", restore_id="r")
    in_loop(restore(RestoreRequest(store=store, servers=servers, keys=(KEY,), task=task)))

    assert_partitions_protected(database)
    assert database.apply(**spec) == []


def test_a_drill_passes_with_protected_partitions(partitioned, database, tmp_path):
    backup = make_backup(local_store(tmp_path / "store"), database.server)
    result = run_checked_drill(StoreSpec(local=LocalStore(path=str(tmp_path / "store"))), tmp_path / "drill", backup)
    assert result.ok, result


def test_a_migration_and_its_rehearsal_see_and_alter_protected_partitions(partitioned, database):
    partitioned.add("2_table", "ALTER TABLE notes ADD title text; UPDATE notes SET title = tenant;")
    partitioned.add("3_partition", "UPDATE early SET title = upper(title);")
    partitioned.add("4_type", "DROP POLICY own ON notes; ALTER TABLE notes ALTER tenant TYPE varchar(20);")
    partitioned.add("5_new", "CREATE TABLE later PARTITION OF notes FOR VALUES FROM (10) TO (20);")
    partitioned.add("6_fill", "INSERT INTO later SELECT id + 10, tenant, title FROM early;")
    partitioned.url = database.server.url(database.name, "matriarch_backup")
    rehearsal = back_up_and_rehearse(partitioned)
    assert (rehearsal.failure, len(rehearsal.migrations)) == (None, 5)
    partitioned.url = database.server.url(database.name, "app")
    partitioned.deploy()

    assert database.sql("SELECT title FROM later ORDER BY id", user="postgres") == [("ANN",), ("BOB",)]
    assert database.sql("TABLE later") == []
    assert database.apply(**SPEC) == ["row security of notes"]
    assert_partitions_protected(database)


@pytest.mark.parametrize("table", ["notes", "early"])
@pytest.mark.parametrize("in_job", [True, False], ids=["job", "url"])
def test_a_clean_up_deletes_the_expired_rows_of_all_tenants_from_a_partition(plain_server, table, in_job):
    plain_server.sql("DROP DATABASE IF EXISTS app", "CREATE DATABASE app OWNER app")
    database = Managed(plain_server, "app")
    expiring = (
        "ALTER TABLE notes ADD expires timestamptz; INSERT INTO notes VALUES (3, 'cy', now() - interval '2 days')"
    )
    database.apply(**SPEC, initSql=PARTITIONED + ROWS + expiring)
    result = run_task(plain_server, "cleanup", in_job=in_job, cleanups=(parse_cleanup(f"{table}.expires:1d"),))

    assert result.gains == {"rowsDeleted": 1}
    assert_partitions_protected(database)
    plain_server.sql("DROP DATABASE app")


def test_a_logical_restore_keeps_the_policies_the_log_and_the_mark_of_init_sql(database, target, tmp_path):
    spec = {**SPEC, "extensions": [{"name": "vector"}], "initSql": TABLES + ROWS}
    database.apply(**spec)
    database.sql("SET app.tenant = 'ann'", "UPDATE notes SET id = 3")
    store = local_store(tmp_path / "store")
    make_backup(store, database.server)
    restore_backup(store, target)

    restored = Managed(target, database.name)
    assert restored.sql("SET app.tenant = 'bob'", "UPDATE notes SET id = 4 RETURNING tenant") == [("bob",)]
    assert restored.sql("SELECT record_id FROM audit.audit_log ORDER BY id") == [("3",), ("4",)]
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        restored.sql("DELETE FROM audit.audit_log")
    assert [subject.split()[0] for subject in restored.apply(**spec)] == ["role"]


def test_a_migration_changes_the_rows_of_all_tenants_and_leaves_the_policies_forced(project, database):
    project.add("2_backfill", "ALTER TABLE notes ADD title text; UPDATE notes SET title = tenant;")
    project.deploy()

    assert database.sql("SELECT title FROM notes ORDER BY id", user="postgres") == [("ann",), ("bob",)]
    assert database.apply(**SPEC) == []


def test_a_migration_outside_a_transaction_fails_instead_of_skipping_rows(project):
    project.add("2_batches", "DO $$ BEGIN COMMIT; UPDATE notes SET tenant = 'x'; END $$;")
    with pytest.raises(DeployFailed, match="42501"):
        project.deploy()


def test_a_rehearsal_counts_hidden_rows_and_locks_only_the_tables_that_it_changes(project):
    project.add("2_index", "CREATE INDEX ON notes (tenant);")
    project.add("3_delete", "DELETE FROM notes WHERE id = 2;")
    project.url = project.url.replace("//app@", "//matriarch_backup@")  # for the backup; the rehearsal runs as app
    index, delete = back_up_and_rehearse(project).migrations

    assert (index.lock, index.losses) == (Lock("ShareLock", "notes"), ())
    assert (delete.lock, delete.losses) == (Lock("AccessExclusiveLock", "notes"), (Loss("Rows", "notes", rows=1),))


def test_a_reset_is_not_hindered_by_the_audit_log(project, database):
    project.run("mark-development", "--url", project.url)
    project.run("reset", "--url", project.url, "--yes")

    assert database.apply(**SPEC) == ["row security of notes", "row security of tags", "audit triggers of notes"]


def test_a_move_loads_and_verifies_the_rows_of_all_tenants(database, tmp_path, monkeypatch):
    spec = {**SPEC, "initSql": TABLES}
    database.apply(**spec)
    monkeypatch.setattr(Databases, "url", database.server.url(database.name, "app"))
    move = Databases(database.server, tmp_path / "dev.db")
    move.sqlite(TABLES + ROWS)

    assert move.move("--disable-triggers")["outcome"] == "Moved"
    assert move.move("--disable-triggers")["outcome"] == "AlreadyMoved"
    assert database.sql("SELECT count(*) FROM notes", user="postgres") == [(2,)]
    assert database.apply(**spec) == []
