"""Which stores a restore or a move hands over to the new database, and what the health checks report meanwhile."""

from __future__ import annotations

import asyncio
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.jobs.runner import Job
from matriarch.repository import ownership
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.repository.stores.local import LocalDirectory
from matriarch.serve.operations import Operation
from matriarch.serve.server import local_backend
from matriarch.web.backend import Selection
from tests.project_recovery.support import (
    assert_healthy,
    assert_refused,
    count_items,
    run_suggested_command,
    with_shop,
    write_env_file,
)
from tests.sqlite.support import NOTES, execute, query
from tests.unit.cli.project.support import KEY, in_home, json_output, run


def backup_names():
    return [backup["name"] for backup in json_output("backups")["backups"]]


def files_in(folder):
    return {path: path.read_bytes() for path in Path(folder).rglob("*") if path.is_file()}


def test_backups_continue_after_a_restore_onto_a_new_server(new_server):
    write_env_file(with_shop(new_server()).url("shop"))
    run("init")
    run("backup")
    older = backup_names()
    new = new_server()
    new.sql("CREATE DATABASE shop")
    write_env_file(new.url("shop"))
    run("restore", "--dry-run")
    assert_refused("PrefixOwnedByAnother")  # An empty server must not displace the real backups.

    run_suggested_command(run("status", code=1), "--yes")
    assert count_items(new) == 50
    run("restore", "--yes")
    run("verify")
    run("expire", "--keep-count", "1")
    run_suggested_command(run("status", code=1))
    new.sql("INSERT INTO item VALUES (51)", database="shop")
    newest = json_output("backup")["name"]
    assert_healthy()
    run("expire", "--keep-count", "1")
    assert backup_names() == [newest, *older]

    Path("new.key").write_text(KEY)
    run("keys", "rotate", "--store", str(in_home("backups")), "--new-key", "new.key")
    for name, rows in (("latest", 51), (older[1], 50)):
        run("restore", "--yes", "--backup", name, "--key-file", "new.key")
        assert count_items(new) == rows
    run("delete-backup", older[1], "--yes")
    assert backup_names()[1:] == [newest, older[0]]  # after the backup that followed the rollback


def test_staging_does_not_take_over_the_store_of_production(new_server):
    production = with_shop(new_server())
    staging = new_server()
    write_env_file(production.url("shop"))
    run("init", "--store", "shared")
    before = files_in("shared")

    write_env_file(staging.url("shop"))
    restored = run("restore", "--yes")
    assert_refused("PrefixOwnedByAnother")
    assert files_in("shared") == before

    staging.sql("DELETE FROM item", database="shop")
    run_suggested_command(restored)  # by mistake
    write_env_file(production.url("shop"))
    assert "[BackupAmbiguous]" in run("restore", "--yes", code=2).output
    run("backup")
    assert_healthy()
    run("restore", "--yes")
    assert count_items(production) == 50
    write_env_file(new_server().url("shop"))
    assert "another database has backed up" in run("restore", "--dry-run").output


@pytest.mark.parametrize("folder", ["", "shop/orders-7"])
def test_the_store_of_an_operator_is_never_continued(folder):
    execute(Path("app.db"), NOTES)
    Path("operator/shop").mkdir(parents=True)
    write_env_file("file:./app.db", f"BACKUP_STORE=operator\nBACKUP_ENCRYPTION_KEY={KEY}")
    cluster = ClusterIdentity(namespace="shop", name="orders", uid="1")
    ownership.claim(
        LocalDirectory(LocalStore(path="operator", prefix=folder)), cluster, "7", "2026-03-01T00:00:00.000Z"
    )
    before = files_in("operator")
    assert_refused("PrefixOwnedByAnother")
    assert "--same-database" not in run("backup", "--same-database", code=1).output
    assert files_in("operator") == before


def test_a_prefix_above_the_store_of_an_operator_only_gets_a_warning():
    execute(Path("app.db"), NOTES)
    folder = "kubernetes/shop/orders-7"
    Path("all", folder).mkdir(parents=True)
    write_env_file("file:./app.db", f"BACKUP_STORE=all\nBACKUP_ENCRYPTION_KEY={KEY}")
    cluster = ClusterIdentity(namespace="shop", name="orders", uid="1")
    ownership.claim(LocalDirectory(LocalStore(path="all", prefix=folder)), cluster, "7", "2026-03-01T00:00:00.000Z")
    before = files_in("all/kubernetes")
    assert folder in run("backup").output
    assert_healthy()
    assert files_in("all/kubernetes") == before


def test_a_colleague_only_reads_the_bucket(bucket, tmp_path):
    settings = dict(line.split("=", 1) for line in bucket.split())
    for folder, lines in (("production", f"{bucket}BACKUP_ENCRYPTION_KEY={KEY}"), ("laptop", "")):
        (tmp_path / folder).mkdir()
        os.chdir(tmp_path / folder)
        execute(Path("app.db"), NOTES)
        write_env_file("file:./app.db", lines)
        run("init")
    Path("app.db").unlink()
    Path("production.key").write_text(KEY)
    run(
        *("restore", "--store", f"s3://{settings['BACKUP_S3_BUCKET']}", "--endpoint", settings["BACKUP_S3_ENDPOINT"]),
        *("--key-file", "production.key"),
        AWS_ACCESS_KEY_ID=settings["BACKUP_S3_ACCESS_KEY"],
        AWS_SECRET_ACCESS_KEY=settings["BACKUP_S3_SECRET_KEY"],
    )
    assert query(Path("app.db"), "SELECT count(*) FROM note") == [2]
    run("backup")
    assert_healthy()


def test_a_project_that_was_only_moved_keeps_its_folder(tmp_path):
    Path("old").mkdir()
    os.chdir("old")
    execute(Path("app.db"), NOTES)
    write_env_file("file:./app.db")
    run("init", "--store", str(tmp_path / "shared"))
    os.chdir(shutil.move(tmp_path / "old", tmp_path / "new"))
    assert_healthy()
    run("backup")
    assert {backup["folder"] for backup in json_output("backups")["backups"]} == {str(tmp_path / "shared")}


@pytest.mark.parametrize("changes_settings_first", [False, True])
def test_backups_continue_after_a_move(new_server, bucket, changes_settings_first):
    bucket += f"BACKUP_ENCRYPTION_KEY={KEY}"
    execute(Path("app.db"), NOTES)
    write_env_file("file:./app.db", bucket)
    run("init")
    (of_file,) = backup_names()
    server = new_server()
    server.sql("CREATE DATABASE shop")
    if changes_settings_first:
        write_env_file(server.url("shop"), bucket)
    moved = run("move", "--url", "file:./app.db", "--to", server.url("shop"), "--create-schema")
    if not changes_settings_first:
        assert ".env:DATABASE_URL" in moved.output
        assert "[StaleDatabase]" in run("backup").output
        assert json_output("status", code=1)["conditions"][1]["reason"] == "StaleDatabase"
        assert "[StaleDatabase]" in run("restore", "--yes", code=1).output
        write_env_file(server.url("shop"), bucket)

    assert [store["ok"] for store in json_output("backup", code=1)["stores"]] == [True, False]
    run_suggested_command(moved)
    assert_healthy()
    server.sql("DELETE FROM note", database="shop")
    run("restore", "--yes")
    assert server.sql("SELECT count(*) FROM note", database="shop") == [(2,)]
    assert of_file in backup_names()
    run("restore", "--backup", of_file, "--to", "file:./old.db")
    assert query(Path("old.db"), "SELECT count(*) FROM note") == [2]


def test_serve_restores_onto_a_new_server_and_continues(new_server):
    old = new_server()
    old.sql("CREATE TABLE item AS SELECT 1 AS id")
    write_env_file(old.url())
    run("init")
    new = new_server()
    write_env_file(new.url())

    async def completed(operation):
        await operation.ended.wait()
        assert operation.state == "Complete", operation.message

    async def recover():
        async with asyncio.timeout(300), local_backend(read_settings(ServeOptions()), samples=False) as backend:
            backups = backend.repository
            assert not (await backend.backup_health(Selection()))["healthy"]
            for name in ("first", "second"):
                restore = Operation("Restore", name)
                await completed(await backups.start_restore(restore, {"backupId": "latest"}))
                await completed(backups.start_backup(Operation("Backup", name, is_scheduled=True), {}))
            assert (await backend.backup_health(Selection()))["healthy"]
            assert (await backend.backups(Selection(), 10))["total"] == 3

    asyncio.run(recover())
    assert count_items(new, "postgres") == 1


def test_health_follows_the_other_preconditions_of_a_backup(new_server):
    server = new_server()
    server.sql("CREATE ROLE app LOGIN", "CREATE DATABASE shop OWNER app")
    forced = "ALTER TABLE item ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY"
    server.sql("CREATE TABLE item (id int)", forced, database="shop", user="app")
    server.sql("CREATE SCHEMA provider CREATE TABLE hidden (id int)", database="shop")
    write_env_file(server.url("shop", "app"))
    run("init")
    assert_healthy()  # An owner's backup reads the first table and omits the second.

    server.sql("CREATE TABLE secret (id int)", database="shop")
    assert_refused("PermissionDenied")

    write_env_file(server.url(""))
    assert_healthy()
    server.sql("CREATE DATABASE closed ALLOW_CONNECTIONS false")
    assert_refused("DatabaseClosed")


def test_a_restore_in_kubernetes_finds_the_generation_of_its_backup(new_server):
    write_env_file(with_shop(new_server()).url("shop"))
    run("init")
    write_env_file(with_shop(new_server()).url("shop"))
    run("backup", "--same-database")
    spec = StoreSpec(local=LocalStore(path=str(in_home("backups"))))
    job = SimpleNamespace(store=open_store(spec), spec=SimpleNamespace(required_store=spec), stop=None)
    assert [Job.find_cluster(job, name)[1] for name in ("latest", backup_names()[1])] == ["generation-2", None]
