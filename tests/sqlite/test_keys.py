"""Key rotation, recovery bundles and the standalone decryptor, with SQLite backups."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.postgres.backup.commands import run_decryptor
from tests.postgres.backup.logical.passphrase_command import matriarch

KEY = "ab" * 32
PASSPHRASE = "passphrase:purple kettle\u00a0café orbit seven"


@pytest.mark.parametrize(("old", "new"), [(KEY, PASSPHRASE), (PASSPHRASE, KEY)], ids=["to", "from"])
def test_rotation_to_and_from_a_passphrase(old: str, new: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    database = tmp_path / "dev.db"
    store = tmp_path / "store"
    bundle = tmp_path / "bundle"
    store.mkdir()
    with closing(sqlite3.connect(database)) as connection:
        connection.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t (v); INSERT INTO t VALUES ('kept');")
        matriarch(old, "backup", "--url", f"file:{database}", "--store", store)
    (tmp_path / "old").write_text(old + "\n")
    (tmp_path / "new").write_text(new + "\n")
    run_decryptor("verify", tmp_path / "new", store, fails=True)

    matriarch(old, "keys", "rotate", "--store", store, "--new-key", tmp_path / "new")
    monkeypatch.setenv("MATRIARCH_PASSPHRASE", "for the bundle only")
    matriarch(new, "keys", "bundle", bundle, "--store", store)
    matriarch(new, "restore", "--store", store, "--to", f"file:{tmp_path}/restored.db")
    copies = [tmp_path / "restored.db"]
    for key in (tmp_path / "old", tmp_path / "new", bundle):
        run_decryptor("backup", key, store, key.with_suffix(".out"))
        copies.append(key.with_suffix(".out") / "backup.db")
    for copy in copies:
        with closing(sqlite3.connect(copy)) as connection:
            assert connection.execute("SELECT v FROM t").fetchall() == [("kept",)]

    (stored,) = (store / "logical").glob("*.db.gz.enc")
    stored.write_bytes(stored.read_bytes()[:-1])
    run_decryptor("backup", tmp_path / "new", store, tmp_path / "damaged", fails=True)
    assert list((tmp_path / "damaged").iterdir()) == []
