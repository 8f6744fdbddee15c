"""`matriarch verify` reads every backup in a store, and identifies the one with a changed byte."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.postgres.backup.bed import KEY, Postgres, local_store, make_backup
from tests.postgres.backup.commands import matriarch


@pytest.mark.parametrize("method", ["logical", "physical"])
def test_a_changed_byte_in_any_backup_is_found(target: Postgres, tmp_path: Path, method: str) -> None:
    store = local_store(tmp_path / "store")
    target.sql("CREATE DATABASE app")
    target.sql("CREATE TABLE t AS SELECT i, md5(i::text) w FROM generate_series(1, 1000) i", database="app")
    first = make_backup(store, target, servers=[target.server()])
    store_args = ["--store", str(tmp_path / "store")]
    if method == "physical":
        data = str(target.folder / "data")
        matriarch("backup", *store_args, "--url", target.url(), "--method", "physical", "--pgdata", data)
    else:
        make_backup(store, target, servers=[target.server()])
    last = make_backup(store, target, servers=[target.server()])
    assert "3 of 3 backups are intact: verified every byte of them" in matriarch("verify", *store_args)
    quick_output = matriarch("verify", *store_args, "--quick", stderr=True)
    assert "No other backup and no WAL was read" in quick_output

    (second,) = [
        b
        for b in json.loads(matriarch("backups", *store_args, "-o", "json"))["backups"]
        if b["id"] not in (first.body.id, last.body.id)
    ]
    objects = [f for f in (tmp_path / "store" / method).rglob("*") if second["id"] in str(f) and f.is_file()]
    damaged = max(objects, key=lambda f: f.stat().st_size)
    content = bytearray(damaged.read_bytes())
    content[len(content) // 2] ^= 1
    damaged.chmod(0o600)
    damaged.write_bytes(content)
    command = [sys.executable, "-m", "matriarch.cli.main", "verify", *store_args, "-o", "json"]
    environment = {**os.environ, "PYTHONPATH": "operator", "BACKUP_ENCRYPTION_KEY": KEY.secret.hex()}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 1
    output = result.stdout
    assert {b["id"]: b["whole"] for b in json.loads(output)["backups"]} == {
        last.body.id: True,
        second["id"]: False,
        first.body.id: True,
    }
