"""The commands of physical backups, as a person gives them."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.commands import matriarch
from tests.postgres.backup.physbed import started


def test_from_backup_to_a_server(source: Postgres, short_folder: Path, tmp_path: Path) -> None:
    store, cluster = str(tmp_path / "store"), tmp_path / "store" / "prod" / "orders-1"  # as Kubernetes fills one
    cluster.mkdir(parents=True)
    here = ["--url", source.url(), "--store", str(cluster)]
    assert "--pgdata" in matriarch("backup", *here, "--method", "physical", code=2)
    data = str(source.folder / "data")
    name = matriarch("backup", *here, "--method", "physical", "--pgdata", data).strip()
    listed = matriarch("backups", "--store", str(cluster))
    assert name in listed
    assert "physical" in listed
    assert "complete, authentic" in listed
    (found,) = json.loads(matriarch("backups", "--store", str(cluster), "-o", "json"))["backups"]
    assert (found["type"], found["suspect"], found["physical"]["pages"]) == ("physical", False, "passed")
    assert "is intact" in matriarch("verify", "--store", store, "--quick")
    assert "can be restored" in matriarch("verify", "--store", store, "--recovery")
    folder = short_folder / "cli"
    matriarch("restore", "--store", store, "--to-directory", str(folder / "data"), "--target", "immediate")
    assert "not empty" in matriarch("restore", "--store", store, "--to-directory", str(folder / "data"), code=1)
    onto = ["--store", store, "--to-directory", str(tmp_path / "beside"), "--reuse"]
    assert "readable data directory" in matriarch("restore", *onto, str(tmp_path / "gone"), code=2)
    assert "overlaps the destination" in matriarch("restore", *onto, str(tmp_path), code=2)
    assert "--to-directory" in matriarch("restore", "--store", store, "--to", source.url(), "--reuse", data, code=2)
    # As by who keeps the server: this one has a single object, of which no byte may differ.
    (folder / "data" / "pg_hba.conf.source").rename(folder / "data" / "pg_hba.conf")
    told = json.loads(matriarch("restore", *onto, str(folder / "data"), "-o", "json"))
    assert (told["name"], told["bytesTaken"] > 20 << 20) == (name, True)
    taken = f"{told['bytesTaken']:,} bytes"
    shutil.rmtree(tmp_path / "beside")
    assert taken in matriarch("restore", *onto, str(folder / "data"), said=True)
    server = started(folder)
    try:
        assert server.databases() == source.databases()
    finally:
        server.stop()
