"""Damage in the WAL archive: whatever meets it records it, the stated time stops there, and `serve` repairs it."""

from __future__ import annotations

import json
from datetime import datetime

import pytest

from matriarch.backup.postgresql.continuous import window
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from tests.postgres.archive.archivebed import KEY
from tests.postgres.continuous.machine import eventually

QUIET = "autovacuum = off"
INSPECTS_OFTEN = "archiver.INSPECTION_SECONDS = 1.0"


def archive_note(project, number):
    """Return the file of the segment that has its commit."""
    insert = f"INSERT INTO note VALUES ({number}) RETURNING pg_walfile_name(pg_current_wal_insert_lsn())"
    (segment,) = project.server.sql(insert)
    project.server.sql("SELECT pg_switch_wal()")
    project.await_archived()
    return project.store_path / "wal" / segment[:8] / f"{segment}.zst.enc"


def corrupt(path):
    content = bytearray(path.read_bytes())
    content[-20] ^= 0xFF
    path.write_bytes(content)


def reasons(project):
    assessment = json.loads(project.attempt("status", "-o", "json").stdout)["assessment"]
    return [problem["reason"] for problem in assessment["problems"]]


def windows(project):
    return json.loads(project.attempt("verify", "--recovery", "-o", "json").stdout)["windows"]


def stream_end(project):
    return window.stream_end(project.store(), (KEY,))


def copied_notes(project, name, *options):
    project.run("restore", "--to", project.server.url(database=name), *options)
    return project.server.notes(name)


@pytest.mark.parametrize("met_by", ["verify", "drill", "restore"])
def test_damage_that_was_met_ends_the_stated_time_until_a_new_base_backup(new_server, new_project, met_by):
    server = new_server(15, QUIET)
    project = new_project(server, BACKUP_SCHEDULE="off")
    project.run("backup")
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    archive_note(project, 1)
    segment = archive_note(project, 2)
    late = server.add_note(3)
    project.await_archived(late)
    serve.stop()
    corrupt(segment)
    late_copy = ("--to", server.url(database="late"), "--target-time", late)

    assert project.attempt(met_by, *(late_copy if met_by == "restore" else ())).returncode != 0

    end = stream_end(project)
    assert end.fault == f"{segment.name[:24]} is damaged."
    (period,) = windows(project)
    assert datetime.fromisoformat(period["to"]) == end.until
    assert copied_notes(project, "stated", "--target-time", period["to"]) == [1]
    assert project.refusal("restore", *late_copy, "--dry-run") == "TargetTooLate"
    assert "WalGap" in reasons(project)

    project.serve().await_event("BaseBackupComplete")
    project.await_archived(server.add_note(4))
    assert stream_end(project).fault == ""
    assert copied_notes(project, "repaired") == [1, 2, 3, 4]
    if met_by == "drill":
        project.run("drill")  # A failed one is a problem of its own.
    assert reasons(project) == ["EarlierGap"]
    assert window.earlier_gap(project.store(), (KEY,), days=0) == ""


def test_wrong_key_condemns_nothing_and_a_good_copy_counts_again(new_server, new_project):
    server = new_server(15, QUIET)
    project = new_project(server, BACKUP_SCHEDULE="off")
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    segment = archive_note(project, 1)
    serve.stop()
    stranger = new_project(server, BACKUP_STORE=str(project.store_path), BACKUP_ENCRYPTION_KEY="ab" * 32)
    assert stranger.attempt("verify").returncode == 1
    assert stream_end(project).fault == ""

    intact = segment.read_bytes()
    corrupt(segment)
    assert project.attempt("verify").returncode == 1
    assert "is damaged" in stream_end(project).fault
    segment.write_bytes(intact)

    assert stream_end(project).fault == ""
    project.run("verify")
    assert read_listing(project.store()).fault_records == {}
    assert copied_notes(project, "copy") == [1]


def test_running_archiver_replaces_each_loss_at_a_limited_rate(new_server, new_project):
    server = new_server(15, QUIET)
    project = new_project(server, BACKUP_SCHEDULE="off")
    serve = project.serve(patch=INSPECTS_OFTEN)
    serve.await_event("BaseBackupComplete")

    def lose_base_backups():
        for manifest in (project.store_path / "manifests").glob("*.json"):
            manifest.unlink()

    archive_note(project, 1).unlink()
    serve.await_event("BaseBackupComplete", 2)
    archive_note(project, 2)
    lose_base_backups()
    serve.await_event("BaseBackupComplete", 3)
    segment = archive_note(project, 3)
    assert copied_notes(project, "repaired") == [1, 2, 3]

    corrupt(segment)
    assert project.attempt("verify").returncode == 1
    serve.await_event("WalGap", 3)
    server.add_note(4)
    (last,) = server.sql("SELECT pg_walfile_name(pg_switch_wal() - 1)")
    eventually(lambda: read_listing(project.store()).has_segment(last), "later WAL is stored")
    assert serve.output.count("BaseBackupComplete") == 3
    serve.stop()
    assert "LastCommitsNotStored" in serve.output
