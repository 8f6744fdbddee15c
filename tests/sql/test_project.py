"""A project on PostgreSQL, used by the owner of its database."""

from __future__ import annotations

import pytest

from tests.sql.command import CommandError, matriarch


def test_restore_and_expire_keep_to_the_right_database(source, tmp_path, monkeypatch):
    source.create_database()
    source.sql("CREATE TABLE note AS SELECT 1 AS id")
    source.sql("CREATE DATABASE other OWNER app", "postgres", "postgres")
    try:
        source.sql("CREATE TABLE note AS SELECT 2 AS id", database="other")
        monkeypatch.chdir(tmp_path)
        (tmp_path / ".env").write_text(f"DATABASE_URL={source.url()}\nBACKUP_LOCAL=true")
        matriarch("backup", "--url", source.url(database="other"))
    finally:
        source.sql("DROP DATABASE other WITH (FORCE)", "postgres", "postgres")
    with pytest.raises(CommandError):
        matriarch("restore", "--yes")
    matriarch("backup", "--url", source.url("postgres"), "--method", "physical", "--pgdata", source.data)
    older = matriarch("backup")
    _ = matriarch("backup")
    source.sql("DELETE FROM note")
    with pytest.raises(CommandError, match="--yes"):
        matriarch("restore")
    matriarch("restore", "--yes")
    assert source.sql("TABLE note") == ["1"]
    assert matriarch("expire", "--keep-days", 30)["deleted"] == []
    expired = matriarch("expire", "--keep-count", 1)
    assert (expired["deleted"], expired["kept"], expired["wal"]["files"]) == ([older["name"]], 3, [])
