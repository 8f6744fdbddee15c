"""`status` and the REST API report the recovery point, and why it does not advance."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta

from matriarch.backup.continuous import StreamEnd
from matriarch.local.configuration import BackupPolicy
from matriarch.local.health.conditions import archive_conditions
from matriarch.local.health.store_reader import StoreContents
from tests.postgres.continuous.machine import eventually


def reasons(assessment):
    return [problem["reason"] for problem in assessment["problems"]]


def test_recovery_point_is_stated_with_and_without_serve(new_server, new_project):
    server = new_server(15)
    project = new_project(server, BACKUP_CONTINUOUS="true")
    project.run("backup")
    assert reasons(json.loads(project.attempt("status", "-o", "json").stdout)["assessment"]) == ["NotArchiving"]

    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    after_write = datetime.fromisoformat(server.add_note(1)) + timedelta(seconds=2)

    def is_recoverable(assessment):
        return datetime.fromisoformat(assessment["recoverableUntil"]) >= after_write

    eventually(lambda: is_recoverable(serve.get("/api/database/overview")["assessment"]), "the route has the write")
    serve.stop()
    assessment = project.run("status")["assessment"]
    assert is_recoverable(assessment)
    assert reasons(assessment) == []

    project.run("drill")
    assert project.run("status")["assessment"]["restoreProvedAt"] is not None
    assert project.attempt("verify").returncode == 0


def test_failure_is_a_problem_while_scheduled_backups_continue(new_server, new_project):
    server = new_server(15)
    server.sql("CREATE ROLE cloudsqlsuperuser")
    serve = new_project(server, "app").serve()
    serve.await_event("ContinuousBackupFailed")
    serve.await_event("BackupComplete")
    eventually(
        lambda: reasons(serve.get("/api/database/overview")["assessment"]) == ["HostedDatabase"], "it is reported"
    )


def test_restore_route_returns_the_archived_writes(new_server, new_project):
    server = new_server(15)
    project = new_project(server)
    server.add_note(1)
    project.run("backup")
    serve = project.serve("--allow-restore")
    serve.await_event("BaseBackupComplete")
    project.await_archived(server.add_note(2))

    serve.finish({"action": "restore", "backupId": "latest"})
    serve.await_event("RestoreComplete")

    assert server.notes() == [1, 2]


def test_archive_that_has_stopped_is_a_problem():
    now = datetime.now(UTC)
    stores = [StoreContents(stream=StreamEnd(now - timedelta(minutes=age))) for age in (1, 6)]
    conditions = archive_conditions(stores, BackupPolicy(cron=None, continuous=True), now)
    assert [condition.reason for condition in conditions] == ["NotArchiving"]
