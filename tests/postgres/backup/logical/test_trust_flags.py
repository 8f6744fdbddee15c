"""`matriarch restore` loads a backup that it cannot authenticate or restrict only if a flag allows it."""

from __future__ import annotations

import secrets

from matriarch.backup.postgresql.dump.sql_dump import SqlDump
from tests.insights.health.cli import matriarch
from tests.postgres.backup.bed import make_backup


def test_each_flag_overrides_only_its_own_refusal(target, store, tmp_path, monkeypatch):
    target.sql("CREATE DATABASE shop")
    target.sql("CREATE TABLE item AS SELECT generate_series(1, 100) AS id", database="shop")
    monkeypatch.setattr(SqlDump, "restricted", False)  # as recorded for a pg_dump before 17.6
    make_backup(store, target, servers=[target.server()], key=None)
    target.sql("DROP DATABASE shop")
    (tmp_path / "key").write_text(secrets.token_hex(32))
    restore = ("restore", "--store", tmp_path / "store", "--to", target.url(), "--key-file", tmp_path / "key")

    assert "[Unencrypted]" in matriarch(*restore, "--trust-source", expect=1)
    assert "--trust-source" in matriarch(*restore, "--allow-unencrypted", expect=1)
    assert "shop" not in target.databases()
    matriarch(*restore, "--allow-unencrypted", "--trust-source")
    assert target.sql("SELECT sum(id) FROM item", database="shop") == [(5050,)]
