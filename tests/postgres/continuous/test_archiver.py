"""The archiver of `serve --continuous` under faults: it protects the server's disk first, and then the archive."""

from __future__ import annotations

import shutil
import signal
import subprocess
import time

import pytest

from dev.servers import s3
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from tests.postgres.backup.faultproxy import Fault, in_front_of
from tests.postgres.continuous.machine import eventually
from tests.support.project import bucket_settings
from tests.support.small_disk import leave_free, small_disk

SMALL_WAL = "max_wal_size = 64MB"


def archiving(project):
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    project.await_archived()
    return serve


def test_idle_server_gets_no_switch_while_the_recovery_point_advances(new_server, new_project):
    server = new_server(settings="autovacuum = off")
    project = new_project(server)
    serve = archiving(project)
    serve.await_event("BackupComplete")
    project.await_archived()
    segments = len(read_listing(project.store()).segments)

    for _ in range(3):
        server.sql("CHECKPOINT; TABLE note")
        project.await_archived()
    assert len(read_listing(project.store()).segments) == segments

    project.await_archived(server.add_note(1))
    listing = read_listing(project.store())
    assert len(listing.segments) == segments
    assert listing.segments.slices


def test_switches_keep_their_distance_whatever_the_interval(new_server, new_project):
    server = new_server(15)
    project = new_project(server)
    project.serve(is_fast=False).await_event("BaseBackupComplete")
    open_segment = "SELECT pg_walfile_name(pg_current_wal_insert_lsn())"
    started = time.monotonic()
    seen = set()
    for number in range(10):
        server.add_note(number)
        seen.update(server.sql(open_segment))
        time.sleep(1)
    assert len(seen) <= 2 + (time.monotonic() - started) // 45


def test_paused_process_loses_its_slot_and_continues_after_the_gap(new_server, new_project):
    server = new_server(settings=SMALL_WAL)
    project = new_project(server)
    serve = archiving(project)
    before_gap = server.add_note(1)
    idle = server.add_note(2)  # No commit follows this time in the archive.
    project.await_archived(idle)

    serve.process.send_signal(signal.SIGSTOP)
    server.write_segments(6)
    in_gap = server.add_note(3)
    server.write_segments(6)
    eventually(lambda: not server.slots(), "the server drops the slot")
    assert server.segment_files() <= 6
    serve.process.send_signal(signal.SIGCONT)
    serve.await_event("WalGap")
    serve.await_event("BaseBackupComplete", 2)
    after_gap = server.add_note(4)

    assert project.refusal("restore", "--yes", "--target-time", in_gap) == "TargetTooLate"
    project.run("restore", "--yes", "--target-time", before_gap)
    assert server.notes() == [1]
    project.run("restore", "--yes", "--target-time", idle)
    assert server.notes() == [1, 2]
    project.run("restore", "--yes", "--target-time", after_gap)
    assert server.notes() == [1, 2, 3, 4]


def test_paused_base_backup_loses_its_slot(new_server, new_project):
    server = new_server(15)
    slow = "from matriarch.backup.postgresql.continuous import base_backups; base_backups.MAX_RATE = 1 << 20"
    serve = new_project(server).serve(patch=slow)
    eventually(lambda: len(server.slots()) == 2, "the base backup has its slot")
    serve.process.send_signal(signal.SIGSTOP)
    eventually(lambda: not server.slots(), "the server drops both slots")
    serve.stop()  # The signal and the loss of its sessions arrive together, as when a machine shuts down.


def test_failing_store_does_not_fill_the_disk(new_server, new_project, folder):
    server = new_server(settings=SMALL_WAL)
    with s3.temporary(folder / "s3") as bucket, in_front_of(bucket) as proxy:
        bucket.make_bucket("backups")
        project = new_project(server, **bucket_settings(proxy.server))
        serve = project.serve()
        serve.await_event("BaseBackupComplete")
        project.await_archived(store=project.bucket())

        proxy.inject(1, Fault.SLOW_DOWN, persistent=True)
        (unsent,) = server.sql("SELECT pg_walfile_name(pg_current_wal_insert_lsn())")
        server.write_segments(2)
        serve.await_event("ContinuousBackupFailed")
        server.segment_files()
        assert (server.data / "pg_wal" / unsent).exists()
        server.write_segments(12)
        eventually(lambda: server.segment_files() <= 6, "the slot releases the WAL")
        eventually(lambda: "max_wal_size" in serve.output, "the failure is reported")
        proxy.clear_faults()

        serve.await_event("WalGap")
        serve.await_event("BaseBackupComplete", 2)
        server.add_note(1)
        project.run("restore", "--yes")
        assert server.notes() == [1]
        serve.stop()


@pytest.mark.parametrize("major", [15, 18])
def test_restarts_continue_the_archive(new_server, new_project, major):
    server = new_server(major)
    project = new_project(server)
    serve = archiving(project)
    project.await_archived(server.add_note(1))
    server.restart(crash=True)
    project.await_archived(server.add_note(2))
    serve.kill()
    eventually(lambda: not server.slots(), "the slot ends with the process")
    server.add_note(3)
    server.restart()  # Its checkpoint removes the last archived segment.

    second = project.serve()
    project.await_archived(server.add_note(4))

    assert not any(event in second.output for event in ("BaseBackupComplete", "WalGap", "WalDiverged"))
    project.run("drill", "--query", "SELECT count(*) = 4 FROM note")


def test_second_process_waits_and_takes_over(new_server, new_project):
    server = new_server(15)
    project = new_project(server)
    first = archiving(project)
    second = project.serve(patch="archiver._REFUSED_RETRY_SECONDS = 1.0")
    second.await_event("ContinuousBackupFailed")
    assert f"process {first.process.pid} " in second.output
    assert len(server.slots()) == 1

    first.stop()
    project.await_archived(server.add_note(1))
    assert "BaseBackupComplete" not in second.output


@pytest.mark.parametrize("catches_up", ["no", "keeping the segment", "without the segment"])
def test_reverted_server_starts_a_new_generation(new_server, new_project, folder, catches_up):
    server = new_server(15)
    server.stop()
    subprocess.run(["cp", "-a", server.data, folder / "snapshot"], check=True)
    server.start()
    project = new_project(server)
    serve = archiving(project)
    abandoned = server.add_note(1)
    project.await_archived(abandoned)
    serve.stop()
    last = read_listing(project.store()).last_segment.name.text
    server.stop()
    shutil.rmtree(server.data)
    (folder / "snapshot").rename(server.data)
    server.start()
    server.add_note(2)
    while catches_up != "no" and server.sql("SELECT pg_walfile_name(pg_current_wal_insert_lsn())")[0] <= last:
        server.write_segments(1)
    if catches_up == "without the segment":
        server.segment_files()
        assert not (server.data / "pg_wal" / last).exists()

    serve = project.serve()
    serve.await_event("WalDiverged")
    serve.await_event("BaseBackupComplete")
    project.await_archived(server.add_note(3), project.store("generation-2"))

    assert read_listing(project.store()).last_segment.name.text == last
    if catches_up == "no":
        project.run("restore", "--yes")
        assert server.notes() == [2, 3]
        project.run("restore", "--yes", "--target-time", abandoned)
        assert server.notes() == [1]


def test_local_store_keeps_a_reserve(new_server, new_project):
    server = new_server(15)
    project = new_project(server)
    with small_disk(project.store_path, 200) as disk:
        serve = archiving(project)
        filler = leave_free(disk, 10)
        segments = len(read_listing(project.store()).segments)
        written = server.add_note(1)
        serve.await_event("ContinuousBackupFailed")
        assert len(read_listing(project.store()).segments) == segments
        filler.unlink()
        project.await_archived(written)


def test_wal_that_waits_for_a_full_store_does_not_take_its_reserve(new_server, new_project):
    """The store may be on the server's disk, and max_wal_size is far larger than its reserve."""
    server = new_server(15)
    project = new_project(server)
    with small_disk(project.store_path, 200) as disk:
        serve = archiving(project)
        filler = leave_free(disk, 10)
        server.add_note(1)
        serve.await_event("ContinuousBackupFailed")
        server.write_segments(8)
        retained = "SELECT max(pg_current_wal_lsn() - restart_lsn) FROM pg_replication_slots"
        eventually(lambda: int(server.sql(retained)[0]) <= 4 << 24, "the slot releases the WAL")
        filler.unlink()
        project.await_archived(server.add_note(2))
        project.run("restore", "--yes")
        assert server.notes() == [1, 2]
