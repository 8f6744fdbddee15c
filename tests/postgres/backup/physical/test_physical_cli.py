"""The CLI commands for physical backups."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from tests.compat.release import Checkout
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.commands import matriarch
from tests.postgres.backup.physbed import start_restored_server


def test_cli_backs_up_verifies_and_restores_a_server(reader, source: Postgres, workdir: Path, tmp_path: Path) -> None:
    store = str(tmp_path / "store")
    cluster = tmp_path / "store" / "prod" / "orders-1"  # the layout in Kubernetes
    cluster.mkdir(parents=True)
    connection_args = ["--url", source.url(), "--store", str(cluster)]
    data = str(source.folder / "data")
    assert "--method physical" in matriarch("backup", *connection_args, "--pgdata", data, code=2)
    reader_args = ["--pgdata", data] if reader == "volume" else []
    name = matriarch("backup", *connection_args, "--method", "physical", *reader_args).strip()
    listed = matriarch("backups", "--store", str(cluster))
    assert name in listed
    assert "physical" in listed
    assert "complete, authentic" in listed
    (found,) = json.loads(matriarch("backups", "--store", str(cluster), "-o", "json"))["backups"]
    assert (found["type"], found["suspect"], found["physical"]["pages"]) == ("physical", False, "passed")
    assert "is intact" in matriarch("verify", "--store", store, "--quick")
    assert "can be restored" in matriarch("verify", "--store", store, "--recovery")
    folder = workdir / "cli"
    matriarch("restore", "--store", store, "--to-directory", str(folder / "data"), "--target", "immediate")
    assert "not empty" in matriarch("restore", "--store", store, "--to-directory", str(folder / "data"), code=1)
    reuse_args = ["--store", store, "--to-directory", str(tmp_path / "beside"), "--reuse"]
    assert "readable data directory" in matriarch("restore", *reuse_args, str(tmp_path / "gone"), code=2)
    assert "overlaps the destination" in matriarch("restore", *reuse_args, str(tmp_path), code=2)
    assert "--to-directory" in matriarch("restore", "--store", store, "--to", source.url(), "--reuse", data, code=2)
    # Put the original file back, as an administrator would. The backup has one pack, so no byte may differ.
    (folder / "data" / "pg_hba.conf.source").rename(folder / "data" / "pg_hba.conf")
    report = json.loads(matriarch("restore", *reuse_args, str(folder / "data"), "-o", "json"))
    assert (report["name"], report["bytesTaken"] > 20 << 20) == (name, True)
    reused_size = f"{report['bytesTaken']:,} bytes"
    shutil.rmtree(tmp_path / "beside")
    assert reused_size in matriarch("restore", *reuse_args, str(folder / "data"), stderr=True)
    server = start_restored_server(folder)
    try:
        assert server.databases() == source.databases()
    finally:
        server.stop()


def test_latest_means_a_newer_physical_backup(target, tmp_path):
    target.sql("CREATE DATABASE shop")
    target.sql("CREATE TABLE item AS SELECT 1 AS id", database="shop")
    store = ("--store", str(tmp_path))
    logical = matriarch("backup", *store, "--url", target.url("shop")).strip()
    physical = matriarch("backup", *store, "--url", target.url("shop"), "--method", "physical").strip()
    restore = ("restore", *store, "--to", target.url("shop"), "--in-place", "--dry-run")

    assert physical in matriarch(*restore)
    assert physical not in matriarch(*restore, "--backup", logical)


def test_backup_of_a_clone_into_the_projects_store_warns(target, workdir, tmp_path):
    target.sql("CREATE DATABASE shop")
    (tmp_path / ".env").write_text(f"DATABASE_URL={target.url('shop')}\n")
    project = Checkout().inside(tmp_path)
    project.output("init", "--yes")
    clone = target.clone(workdir / "clone")
    try:
        of_clone = project.run(project.command("backup", "--url", clone.url("shop")))
    finally:
        clone.stop()
    of_own = project.run(project.command("backup", "--url", target.url("shop")))

    assert (of_clone.returncode, "--store" in of_clone.stderr) == (0, True)
    assert (of_own.returncode, "--store" in of_own.stderr) == (0, False)
