"""A database is lost, recreated by its migrations, and backed up before anyone notices."""

from __future__ import annotations

import shutil
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest

from matriarch.common.errors import Refused
from matriarch.repository.stores.local import LocalDirectory
from tests.project_recovery.support import assert_healthy, serve_backup, serve_restore, write_env_file
from tests.sqlite.support import execute
from tests.unit.cli.project.support import KEY, in_home, json_output, run

ROWS = "WITH RECURSIVE n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n WHERE id < 90) SELECT id FROM n"


@pytest.fixture(params=["sqlite", "postgresql"])
def sql(request, clean_environment):
    if request.param == "sqlite":
        write_env_file("file:./app.db")
        run_sql = partial(execute, Path("app.db"))
    else:
        server = request.getfixturevalue("new_server")()
        server.sql("CREATE DATABASE shop")
        write_env_file(server.url("shop"))
        run_sql = partial(server.sql, database="shop")
    for table in ("note", "django_migrations"):
        run_sql(f"CREATE TABLE {table} AS {ROWS}")
    return run_sql


def stored_ids():
    return [backup["id"] for backup in json_output("backups")["backups"]]


def test_it_is_reported_and_restored_only_by_name(sql):
    run("init")
    (full,) = stored_ids()
    sql("DELETE FROM note")
    assert full in run("backup").stderr
    scheduled = serve_backup()
    assert full in scheduled.message
    empty = scheduled.manifest.body.id
    assert json_output("status", code=1)["conditions"][1]["reason"] == "DatabaseEmptied"
    assert full in run("doctor", "backups", code=1).stdout

    for option in ("--yes", "--dry-run"):
        refusal = run("restore", option, code=2).stderr
        assert full in refusal
        assert empty in refusal
    with pytest.raises(Refused, match=full):
        serve_restore()

    assert json_output("restore", "--yes", "--backup", empty)["rows"] == 90
    assert json_output("restore", "--yes", "--backup", full)["rows"] == 180
    sql("INSERT INTO note VALUES (91)")
    run("backup")
    assert_healthy()
    assert json_output("restore", "--yes")["rows"] == 181


def test_the_last_backup_with_data_stays_for_one_more_period(sql, monkeypatch):
    run("init")
    (full,) = stored_ids()
    sql("DELETE FROM note")
    run("backup")
    for hours, is_kept in ((47, True), (49, False)):
        later = datetime.now(UTC) + timedelta(hours=hours)
        monkeypatch.setattr(LocalDirectory, "now", lambda _, later=later: later)
        run("expire", "--keep-days", "1")
        assert (full in stored_ids()) == is_kept


def test_the_data_may_be_only_in_the_bucket(sql, bucket):
    Path(".env").write_text(Path(".env").read_text() + f"{bucket}BACKUP_ENCRYPTION_KEY={KEY}")
    run("init")
    shutil.rmtree(in_home("backups"))
    sql("DELETE FROM note")
    run("backup", "--store", str(in_home("backups")))
    assert "[BackupAmbiguous]" in run("restore", "--yes", code=2).stderr
