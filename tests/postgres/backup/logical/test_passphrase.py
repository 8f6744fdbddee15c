"""A passphrase alone restores logical backups, physical backups and archived WAL, with and without Matriarch."""

from __future__ import annotations

import json
import signal
from pathlib import Path

import pytest

from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.archive.archivebed import Archiver, archived_wal_files, configure_archiving, wait_until
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.commands import run_decryptor
from tests.postgres.backup.logical.passphrase_command import matriarch
from tests.postgres.backup.physbed import start_restored_server

OLD = "passphrase:your-key"
NEW = "passphrase:purple kettle café orbit seven"


@pytest.mark.timeout(300)
def test_backups_archive_rotation_and_bundle(
    target: Postgres, short_folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = tmp_path / "store"
    store.mkdir()
    server = Postgres(short_folder / "phrase").create()
    server.sql("CREATE DATABASE app")
    server.sql("CREATE TABLE t AS SELECT generate_series(1, 100) i", database="app")
    server.stop()
    archiver = Archiver.create(
        short_folder / "phrase-a", StoreSpec(local=LocalStore(path=str(store))), server.folder / "data"
    )
    (archiver.folder / "keys" / "k").write_text(OLD + "\n")
    configure_archiving(server, archiver)
    archiver.start()
    server.start()
    try:
        backup = ("backup", "--url", server.url(), "--store", store)
        assert "easy to guess" in matriarch(OLD, *backup).stderr
        matriarch(OLD, *backup, "--method", "physical", "--pgdata", server.folder / "data")
        server.sql("INSERT INTO t VALUES (101)", "SELECT pg_switch_wal()", database="app")
        last = server.sql("SELECT pg_walfile_name(pg_current_wal_lsn() - 16777216)")[0][0]
        wait_until(lambda: last in archived_wal_files(server), f"{last} is archived")
    finally:
        server.stop(signal.SIGQUIT)
        archiver.stop()
    bodies = [json.loads(path.read_bytes())["body"] for path in sorted((store / "manifests").iterdir())]
    assert len(bodies) == 2
    assert len({body["encryption"]["slots"][0]["salt"] for body in bodies}) == 1
    matriarch(OLD, "verify", "--store", store)

    key = tmp_path / "key"
    key.write_bytes(f"{NEW}\r\n".encode("utf-16"))
    run_decryptor("verify", key, store, fails=True)
    matriarch(OLD, "keys", "rotate", "--store", store, "--new-key", key)
    matriarch(NEW, "verify", "--store", store)
    (logical_backup,) = (body["name"] for body in bodies if not body.get("physical"))
    matriarch(NEW, "restore", "--store", store, "--to", target.url(), "--backup", logical_backup)
    assert target.sql("SELECT count(*) FROM t", database="app") == [(100,)]
    target.sql("DROP DATABASE app")
    matriarch(NEW, "restore", "--store", store, "--to", target.url())  # The archive is newer than the logical backup.
    assert target.sql("SELECT count(*) FROM t", database="app") == [(101,)]

    monkeypatch.setenv("MATRIARCH_PASSPHRASE", "for the bundle only")
    matriarch(NEW, "keys", "bundle", tmp_path / "bundle", "--store", store)
    assert json.loads((tmp_path / "bundle").read_text())["key"]["id"] == "passphrase"
    run_decryptor("wal", tmp_path / "bundle", store, short_folder / "phrase-w")
    run_decryptor("backup", key, store, short_folder / "phrase-c" / "data", "--wal", short_folder / "phrase-w")
    copy = start_restored_server(short_folder / "phrase-c")
    try:
        assert copy.sql("SELECT count(*) FROM t", database="app") == [(101,)]
    finally:
        copy.stop(signal.SIGQUIT)


def test_21_characters_restore_with_and_without_a_newline(source: Postgres, tmp_path: Path) -> None:
    line = "passphrase:abcdefghijklmnopqrstu"
    store = tmp_path / "store"
    store.mkdir()
    for key in (line, line + "\n"):
        warnings = matriarch(key, "backup", "--url", source.url("app"), "--store", store).stderr
        assert ("raw key" in warnings) == (key == line)
    for key in (line, line + "\n"):
        (tmp_path / "key").write_text(key)
        matriarch(key, "verify", "--store", store)
        assert run_decryptor("list", tmp_path / "key", store).count("authentic") == 2
