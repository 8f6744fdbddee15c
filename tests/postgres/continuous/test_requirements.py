"""`init`, `serve` and `status` promise a minute only where the store and this machine's programs can give it."""

from __future__ import annotations

import json

from dev.servers import s3
from tests.compat.release import Checkout
from tests.postgres.backup.faultproxy import in_front_of
from tests.postgres.backup.repository.dialects import RejectsConditions
from tests.support.project import bucket_settings

ONLY_THE_PATH = """
from matriarch.backup.postgresql import installed_tools
installed_tools.INSTALL_FOLDERS = ()
"""
WITHOUT_LOCALES = """
from matriarch.backup.postgresql.continuous import recovery_check
async def has_locale(session, name):
    return False
recovery_check._has_locale = has_locale
"""
NOT_HERE = "RecoveryNotPossibleHere"


def status_of(project):
    return json.loads(project.attempt("status", "-o", "json").stdout)["assessment"]


def reasons(assessment):
    return [problem["reason"] for problem in assessment["problems"]]


def test_a_store_without_conditional_writes(new_server, new_project, folder):
    with s3.temporary(folder / "s3") as bucket, in_front_of(bucket, RejectsConditions) as proxy:
        bucket.make_bucket("backups")
        project = new_project(new_server(15), BACKUP_CONTINUOUS="true", **bucket_settings(proxy.server))
        result = project.attempt("init")
        assert result.returncode == 0
        assert "a minute" not in result.stderr
        assert "conditional writes" in result.stderr
        assert "StoreOverwrites" in reasons(status_of(project))
        serve = project.serve()
        serve.await_event("ContinuousBackupFailed")
        assert "StoreOverwrites" in reasons(serve.get("/api/database/overview")["assessment"])
        serve.stop()


def test_a_machine_without_the_servers_programs(new_server, new_project, folder, monkeypatch):
    def command(checkout, *arguments, original=Checkout.command):
        words = original(checkout, *arguments)
        script = words.index("-c") + 1
        return [*words[:script], ONLY_THE_PATH + words[script], *words[script + 1 :]]

    monkeypatch.setattr(Checkout, "command", command)
    server = new_server(15)
    clients = folder / "clients"
    clients.mkdir()
    for program in ("pg_dump", "psql"):
        (clients / program).symlink_to(server.programs / program)
    project = new_project(server, BACKUP_CONTINUOUS="true")
    full_path = project.variables["PATH"]
    project.variables["PATH"] = str(clients)
    result = project.attempt("init")
    assert result.returncode == 0
    assert "a minute" not in result.stderr

    serve = project.serve()
    serve.await_event(NOT_HERE)
    serve.await_event("BaseBackupComplete")
    project.await_archived()
    assert NOT_HERE in reasons(serve.get("/api/database/overview")["assessment"])
    serve.stop()
    without = status_of(project)
    assert NOT_HERE in reasons(without)

    project.variables["PATH"] = full_path
    installed = status_of(project)
    assert NOT_HERE not in reasons(installed)
    assert without["recoverableUntil"] < installed["recoverableUntil"]


def test_status_lists_what_the_trial_of_serve_has_found(new_server, new_project):
    project = new_project(new_server(15), BACKUP_CONTINUOUS="true")
    project.serve(patch=WITHOUT_LOCALES).await_event(NOT_HERE)
    assert NOT_HERE in reasons(status_of(project))
