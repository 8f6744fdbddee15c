"""Restores, drills and undo from the archive of `serve --continuous`."""

from __future__ import annotations

import re
import shutil
from datetime import datetime

import pytest

from matriarch.backup.postgresql.continuous.window import restorable_until
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from tests.postgres.archive.archivebed import KEY
from tests.postgres.continuous.machine import eventually


@pytest.mark.parametrize("major", [15, 16, 17, 18])
def test_restore_to_a_time_replaces_only_the_projects_database(new_server, new_project, major):
    server = new_server(major)
    server.sql("CREATE DATABASE other; \n\\c other\nCREATE TABLE note (id int)")
    project = new_project(server)
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    server.add_note(1)
    before_mistake = server.add_note(2)
    server.sql("DELETE FROM note WHERE id = 1")
    server.sql("INSERT INTO note VALUES (7)", database="other")

    restored = project.run("restore", "--target-time", before_mistake, "--yes")

    assert server.notes() == [1, 2]
    assert server.notes("other") == [7]
    assert [server.notes(kept) for kept in restored["kept"]] == [[2]]
    # The restore itself is in the WAL, so the same archive continues.
    project.await_archived(server.add_note(3))
    drill = project.run("drill", "--query", "SELECT array_agg(id ORDER BY id) = '{1,2,3}' FROM note")
    assert drill["queries"] == 1
    assert serve.output.count("BaseBackupComplete") == 1
    assert "RecoveryNotPossibleHere" not in serve.output


def test_plain_restore_goes_to_the_end_unless_the_database_was_emptied(new_server, new_project):
    server = new_server()
    server.sql("INSERT INTO note SELECT generate_series(1, 3); CREATE UNLOGGED TABLE cache AS SELECT 1")
    project = new_project(server)
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    serve.await_event("BackupComplete")
    serve.stop()
    server.add_note(4)  # The command archives this itself.

    assert project.run("restore", "--dry-run")["replaces"]
    assert project.refusal("restore") == "Usage"
    restored = project.run("restore", "--yes")
    assert restored["state_time"] is not None
    assert server.notes() == [1, 2, 3, 4]
    assert any("cache" in warning for warning in restored["warnings"])

    before_loss = server.now()
    server.sql("DELETE FROM note")
    assert project.refusal("restore", "--yes") == "BackupAmbiguous"
    server.sql("DROP DATABASE shop", database="postgres")
    assert project.refusal("restore", "--yes") == "BackupNotFound"
    assert project.refusal("restore", "--yes", "--target-time", "2020-01-01T00:00:00Z") == "TargetTooEarly"
    assert project.refusal("restore", "--yes", "--target-time", "2120-01-01T00:00:00Z") == "TargetTooLate"
    project.run("restore", "--yes", "--target-time", before_loss)
    assert server.notes() == [1, 2, 3, 4]


@pytest.mark.parametrize("last_commit", ["before the backup", "in the same segment", "in an earlier segment"])
def test_dropped_database_returns_although_nothing_was_committed_after_the_target(new_server, new_project, last_commit):
    server = new_server(15)
    server.sql("CREATE DATABASE other")
    server.add_note(1)
    project = new_project(server, BACKUP_SCHEDULE="off")
    project.serve().await_event("BaseBackupComplete")
    if last_commit != "before the backup":
        server.sql("INSERT INTO note SELECT generate_series(2, 500)")  # several pages of WAL
    if last_commit == "in an earlier segment":
        project.await_archived()
    expected = server.notes()
    before_mistake = server.now()
    server.sql("DROP DATABASE shop WITH (FORCE)", database="postgres")

    other = ("--to", server.url(database="other"), "--database", "shop")
    project.run("restore", "--target-time", before_mistake, "--table", "note", "--into-schema", "before", *other)
    project.run("restore", "--yes", "--target-time", before_mistake)

    assert server.notes() == expected
    assert server.sql("SELECT count(*) FROM before.note", database="other") == [str(len(expected))]


def test_empty_successor_does_not_hide_the_lost_servers_archive(new_server, new_project):
    lost = new_server(15)
    lost.add_note(1)
    old = new_project(lost)
    old.run("backup")
    serve = old.serve()
    serve.await_event("BaseBackupComplete")
    old.await_archived(lost.add_note(2))
    serve.stop()
    lost.stop(crash=True)
    windows = old.run("verify", "--recovery")["windows"]

    successor = new_server(15)
    project = new_project(successor, BACKUP_STORE=str(old.store_path))
    assert "0 rows" not in project.attempt("init").stderr  # A base backup does not count its rows.
    project.run("backup", "--same-database")
    assert "--target-time" in project.attempt("restore", "--yes").stderr
    project.serve().await_event("BaseBackupComplete")
    assert [other["windows"] for other in project.run("verify", "--recovery")["otherGenerations"]] == [windows]
    assert windows[0]["from"] in project.attempt("backups").stderr

    (end,) = re.findall(r"--target-time (\S+Z)", project.attempt("restore", "--yes").stderr)
    project.run("restore", "--table", "note", "--into-schema", "old", "--target-time", end)
    assert successor.sql("SELECT id FROM old.note ORDER BY id") == ["1", "2"]
    project.run("restore", "--yes", "--target-time", end)
    assert successor.notes() == [1, 2]


def test_copies_and_tables_are_restored_beside_the_database(new_server, new_project):
    server = new_server(15)
    project = new_project(server)
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    serve.stop()
    earlier = server.add_note(1)
    server.add_note(2)

    project.run("restore", "--table", "note", "--into-schema", "old", "--target-time", earlier)
    project.run("restore", "--to", server.url(database="copy"), "--target-time", earlier)

    assert server.sql("SELECT id FROM old.note") == ["1"]
    assert server.notes("copy") == [1]
    assert server.notes() == [1, 2]


def test_application_in_the_database_postgres_on_a_server_with_debians_layout(new_server, new_project):
    server = new_server(15, has_shop=False)
    server.move_configuration()
    server.sql("CREATE TABLE note AS SELECT 1 AS id", database="postgres")
    project = new_project(server, DATABASE_URL=server.url(database="postgres"))
    project.serve().await_event("BaseBackupComplete")
    server.sql("BEGIN; LOCK note; PREPARE TRANSACTION 'unfinished'", database="postgres")
    earlier = server.now()
    server.sql("ROLLBACK PREPARED 'unfinished'; DROP TABLE note", database="postgres")

    project.run("restore", "--target-time", earlier, "--yes")

    assert server.notes("postgres") == [1]
    project.await_archived()
    project.run("drill")


def test_owner_is_archived_through_a_separate_login(new_server, new_project):
    server = new_server()
    project = new_project(server, "app")
    serve = project.serve()
    serve.await_event("ContinuousBackupFailed")
    serve.await_event("BackupComplete")
    serve.stop()
    (advice,) = set(re.findall(r"CREATE ROLE .* TO continuous_backup;", serve.output))
    server.sql(advice, database="postgres")
    project.settings["BACKUP_CONTINUOUS_URL"] = server.url("continuous_backup", "postgres")

    project.serve().await_event("BaseBackupComplete")
    earlier = server.add_note(1)
    server.add_note(2)
    project.run("restore", "--target-time", earlier, "--yes")

    assert server.notes() == [1]
    assert server.sql("SELECT rolreplication FROM pg_roles WHERE rolname = 'app'") == ["f"]


@pytest.mark.parametrize("major", [17, 18])
def test_undo_needs_no_options_in_a_project(new_server, new_project, major):
    server = new_server(major)
    server.sql("INSERT INTO note SELECT generate_series(1, 50)")
    project = new_project(server)
    project.serve().await_event("BaseBackupComplete")
    server.sql("DELETE FROM note WHERE id > 2")
    server.add_note(99)

    (mistake,) = [entry for entry in project.run("undo")["transactions"] if entry["tables"][0]["deleted"]]
    command = mistake["undo_command"].split(" ")[1:]
    assert project.refusal(*command, "--apply") == "Usage"
    project.run(*command, "--apply", "--yes")

    assert server.notes() == [*range(1, 51), 99]


@pytest.mark.parametrize("command", ["undo", "table"])
def test_added_store_does_not_hide_earlier_mistakes(new_server, new_project, command):
    server = new_server(settings="wal_keep_size = 1GB")  # No gap arises while `serve` is stopped.
    server.sql("INSERT INTO note SELECT generate_series(1, 3)")
    project = new_project(server)
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    before_mistake = server.add_note(4)
    server.sql("DELETE FROM note")
    project.await_archived()
    serve.stop()
    server.write_segments(2)

    # The added store's archive begins later, and also ends later.
    added = project.folder / "added"
    added.mkdir()
    project.settings["BACKUP_STORE"] = str(added)
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    serve.stop()
    project.settings["BACKUP_STORE"] = f"{added},{project.store_path}"

    if command == "table":
        project.run("restore", "--table", "note", "--into-schema", "old", "--target-time", before_mistake)
        assert server.sql("SELECT count(*) FROM old.note") == ["4"]
    else:
        (mistake,) = [entry for entry in project.run("undo")["transactions"] if entry["tables"][0]["deleted"]]
        project.run(*mistake["undo_command"].split(" ")[1:], "--apply", "--yes")
        assert server.notes() == [1, 2, 3, 4]


def test_directory_is_recovered_without_the_compiled_client(new_server, new_project):
    server = new_server(15)
    project = new_project(server)
    serve = project.serve(is_fast=False)
    serve.await_event("BaseBackupComplete")
    earlier = server.add_note(1)  # The command archives this before `serve` does.
    server.sql("DROP DATABASE shop", database="postgres")

    project.run("restore", "--to-directory", server.data.with_name("new"), "--target-time", earlier)
    serve.stop()
    server.stop()
    shutil.rmtree(server.data)
    project.run("restore", "--to-directory", server.data, "--target-time", earlier)
    with (server.data / "postgresql.auto.conf").open("a") as file:
        file.write(f"listen_addresses = '127.0.0.1'\nport = {server.port}\n")
    (server.data / "pg_hba.conf").write_text("host all all 127.0.0.1/32 trust")
    with project.serving_wal(server.data):
        server.start()
    assert server.notes() == [1]

    # The recovered server has a new timeline.
    serve = project.serve()
    serve.await_event("WalDiverged")
    serve.await_event("BaseBackupComplete")
    earlier = server.add_note(3)
    server.add_note(4)
    project.run("restore", "--target-time", earlier, "--yes")
    assert server.notes() == [1, 3]


def test_each_store_gets_its_own_archive_even_without_encryption(new_server, new_project):
    server = new_server(15)
    project = new_project(server, BACKUP_ENCRYPTION="false")
    (second := project.folder / "second").mkdir()
    project.settings["BACKUP_STORE"] += f",{second}"
    serve = project.serve()
    serve.await_event("BaseBackupComplete", 2)
    assert "ContinuousBackupFailed" not in serve.output
    serve.stop()
    shutil.rmtree(project.store_path)
    earlier = server.add_note(1)
    server.add_note(2)

    project.run("restore", "--target-time", earlier, "--yes")
    assert server.notes() == [1]
    project.run("drill", "--query", "SELECT count(*) = 1 FROM note WHERE id = 1")


def test_segments_of_an_unfinished_transaction_do_not_move_the_recovery_point(new_server, new_project):
    server = new_server(15, "autovacuum = off")
    project = new_project(server)
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    archived = server.add_note(1)
    project.await_archived(archived)
    serve.stop()
    # The commit stays in the open segment, while the full ones before it are archived.
    without_switches = "archiver._Connection._is_switch_due = archiver._Connection._is_slice_due = lambda _: False"
    serve = project.serve(patch=without_switches)
    segments = len(read_listing(project.store()).segments)
    committed = server.sql("""
        BEGIN;
        INSERT INTO note VALUES (2);
        SELECT pg_logical_emit_message(true, 'filler', repeat('x', 1 << 20)) FROM generate_series(1, 40);
        SELECT to_json(clock_timestamp()) #>> '{}';
        COMMIT
    """)[-1]
    eventually(lambda: len(read_listing(project.store()).segments) >= segments + 2, "the full segments are archived")
    serve.kill()  # A stop would archive the commit.

    assert restorable_until(project.store(), (KEY,)) < datetime.fromisoformat(committed)
    other = new_server(15, has_shop=False)
    project.run("restore", "--to", other.url(), "--target-time", archived)
    assert other.notes() == [1]
