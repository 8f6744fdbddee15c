"""A standby that is promoted continues the archive of its primary."""

from __future__ import annotations

import json
import shutil
import subprocess

import pytest

from tests.postgres.continuous.machine import eventually


def standby_of(primary, new_server):
    standby = new_server(15, has_shop=False)
    standby.stop()
    shutil.rmtree(standby.data)
    command = [primary.programs / "pg_basebackup", "-d", primary.url(), "-D", standby.data, "-RN", "-cfast"]
    subprocess.run(command, check=True, cwd="/", timeout=120, **standby.account)
    with (standby.data / "postgresql.conf").open("a") as file:
        file.write(f"port = {standby.port}\nhot_standby = on\n")
    standby.start(until="ready to accept read-only connections")
    return standby


def copied_notes(project, name, *options):
    project.run("restore", "--to", project.server.url(database=name), *options)
    return project.server.notes(name)


@pytest.mark.parametrize("unarchived_segments", [0, 2])
def test_promoted_standby_continues_the_archive(new_server, new_project, unarchived_segments):
    primary = new_server(15, "wal_keep_size = 256MB")
    standby = standby_of(primary, new_server)
    project = new_project(primary, BACKUP_SCHEDULE="off", BACKUP_CONTINUOUS="true")
    project.run("backup")
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    project.await_archived(primary.add_note(1))
    serve.stop()
    if unarchived_segments:
        primary.write_segments(unarchived_segments)
    before = primary.add_note(2)
    eventually(lambda: standby.notes() == [1, 2], "the standby has caught up")
    primary.stop()
    standby.sql("SELECT pg_promote()")
    project.server = standby
    project.settings["DATABASE_URL"] = standby.url()

    for number in (3, 4):  # The second process finds an archive with two timelines.
        serve = project.serve(patch="archiver.INSPECTION_SECONDS = 0.0")
        after = standby.add_note(number)
        project.await_archived(after)
        assert json.loads(project.attempt("status", "-o", "json").stdout)["assessment"]["problems"] == []
        serve.stop()
        assert not any(event in serve.output for event in ("BaseBackupComplete", "WalGap", "WalDiverged"))

    assert len(project.run("verify", "--recovery")["windows"]) == 1
    standby.add_note(5)
    assert copied_notes(project, "before", "--target-time", before) == [1, 2]
    assert copied_notes(project, "after", "--target-time", after) == [1, 2, 3, 4]
    assert copied_notes(project, "newest") == [1, 2, 3, 4, 5]


def test_standby_that_lacks_archived_wal_starts_a_new_generation(new_server, new_project):
    primary = new_server(15, "wal_keep_size = 256MB")
    standby = standby_of(primary, new_server)
    standby.sql("SELECT pg_promote()")
    project = new_project(primary, BACKUP_SCHEDULE="off")
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    project.await_archived(primary.add_note(1))
    serve.stop()
    standby.write_segments(6)
    project.server = standby
    project.settings["DATABASE_URL"] = standby.url()

    project.serve().await_event("WalDiverged")
    project.await_archived(standby.add_note(2), project.store("generation-2"))
    assert copied_notes(project, "newest") == [2]
