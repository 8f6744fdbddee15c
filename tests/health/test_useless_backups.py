"""A backup succeeds, but could not bring back the application's data. No surface may promise that it does."""

from __future__ import annotations

import shutil
from datetime import datetime
from pathlib import Path

import pytest

from dev.clients.kubectl import wait
from tests.health.project import Project
from tests.health.surfaces import problems_of
from tests.sqlite.support import application_process
from tests.unit.cli.project.support import KEY, json_output, run


def key_deleted(project):
    Path("backup.key").unlink()


def key_replaced(project):
    Path("backup.key").write_text(KEY[::-1])


def application_moved(project):
    shutil.copy(project.file, "new.db")
    project.set("DATABASE_URL=file:./new.db")


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (key_deleted, "BackupKeysPresent/KeyGone"),
        (key_replaced, "BackupKeysPresent/KeyReplaced"),
        (application_moved, "BackupHealthy/StaleDatabase"),
    ],
)
def test_a_change_while_serve_runs(change, problem, request, webhook):
    project = Project("sqlite", request)
    Path("backup.key").write_text(KEY)
    Path(".env").write_text(Path(".env").read_text().replace(f"ENCRYPTION_KEY={KEY}", "KEY_FILE=backup.key"))
    project.init()
    project.set(f"BACKUP_NOTIFY_URL={webhook.url}/{{status}}")

    with project.serving() as server:
        change(project)
        server.finish({"action": "create"})
        (message,) = wait("the notification", lambda: webhook.received, timeout=60)
        code, health = server.call("GET", "/api/database/backup?action=health")

    assert (code, message.ok, message.path[-2:]) == (503, False, "/1")
    for assessment in (health["assessment"], message.assessment):
        assert (problems_of(assessment), assessment["recoverableUntil"]) == ({problem}, None)


def test_the_file_was_replaced_under_the_application(request):
    project = Project("sqlite", request)
    project.init()
    with application_process(project.file, "SELECT count(*) FROM note"):
        shutil.copy(project.file, "new.db")
        Path("new.db").replace(project.file)
        assessment = json_output("status", code=1)["assessment"]
    assert (problems_of(assessment), assessment["recoverableUntil"]) == ({"BackupHealthy/StaleDatabase"}, None)
    assert json_output("status")["assessment"]["problems"] == []


def test_the_backup_of_a_disconnected_standby_ends_at_its_last_commit(request, short_folder):
    project = Project("postgresql", request)
    standby = project.server.clone(short_folder / "stalled")
    try:
        project.write()
        wait("the replay", lambda: standby.sql("SELECT count(*) FROM note", database="shop") == [(800,)], timeout=60)
        standby.sql("ALTER SYSTEM SET primary_conninfo = ''", "SELECT pg_reload_conf()")
        wait("the disconnection", lambda: not standby.sql("SELECT FROM pg_stat_wal_receiver"), timeout=60)
        project.write()
        project.set(f'DATABASE_URL="{standby.url("shop")}"')
        run("backup")
        assessment = json_output("status")["assessment"]
        assert problems_of(assessment) == {"FollowsSource/NoStream"}
        assert project.rows_before(datetime.fromisoformat(assessment["recoverableUntil"])) <= project.restored_rows()
    finally:
        standby.stop()
