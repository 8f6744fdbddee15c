"""`serve --continuous` stores the open segment in slices."""

import shutil
import subprocess

from dev.servers import s3
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.pipe_server import shell_command
from tests.postgres.continuous.machine import eventually
from tests.support.project import bucket_settings

OPEN_SEGMENT = "SELECT pg_walfile_name(pg_current_wal_insert_lsn())"
# The tests' S3 server has no limit on an object's versions. This is the response of one that has.
REFUSES_IDLE_RECORD = """
from botocore.client import BaseClient
from botocore.exceptions import ClientError
call = BaseClient._make_api_call
def limited(client, operation, arguments):
    if operation == "PutObject" and "/idle/" in arguments["Key"]:
        response = {"Error": {"Code": "MaxVersionsExceeded"}, "ResponseMetadata": {"HTTPStatusCode": 400}}
        raise ClientError(response, operation)
    return call(client, operation, arguments)
BaseClient._make_api_call = limited
"""


def archiving(project, patch=""):
    serve = project.serve(patch=patch)
    serve.await_event("BaseBackupComplete")
    serve.await_event("BackupComplete")
    project.await_archived()
    return serve


def test_directory_stops_at_its_target_in_slices_although_more_arrive(new_server, new_project, folder):
    server = new_server()
    project = new_project(server)
    serve = archiving(project)
    segment = server.sql(OPEN_SEGMENT)
    between = server.add_note(1)
    idle = server.add_note(2)
    project.await_archived()
    fetching = ("--restore-command", shell_command(server.data.with_name("data.wal")))
    store = ("--store", str(project.store_path))
    for name, target in (("between", ("--target-time", between)), ("idle", ("--target-time", idle)), ("latest", ())):
        project.run("restore", *store, *fetching, "--to-directory", str(folder / name), "--wal-archive", *target)
    project.await_archived(server.add_note(3))
    assert server.sql(OPEN_SEGMENT) == segment
    serve.kill()
    server.stop()

    for name, notes in (("between", [1]), ("idle", [1, 2]), ("latest", [1, 2, 3])):
        shutil.rmtree(server.data)
        (folder / name).rename(server.data)
        with (server.data / "postgresql.auto.conf").open("a") as file:
            file.write(f"listen_addresses = '127.0.0.1'\nport = {server.port}\n")
        (server.data / "pg_hba.conf").write_text("host all all 127.0.0.1/32 trust")
        with project.serving_wal(server.data):
            server.start()
        assert server.notes() == notes, name
        server.stop()


def test_segment_with_slices_is_closed_in_the_end(new_server, new_project):
    server = new_server(15)
    project = new_project(server)
    archiving(project, "archiver.MAX_OPEN_SECONDS = 3.0\n")
    (segment,) = server.sql(OPEN_SEGMENT)
    project.await_archived(server.add_note(1))
    eventually(lambda: read_listing(project.store()).has_segment(segment), "the whole segment is stored")


def test_server_that_was_reverted_within_the_open_segment_gets_a_new_generation(new_server, new_project, folder):
    server = new_server()
    project = new_project(server)
    serve = archiving(project)
    project.await_archived(server.add_note(1))
    server.sql("CHECKPOINT")
    subprocess.run(["cp", "-a", server.data, folder / "snapshot"], check=True)
    abandoned = server.add_note(2)
    project.await_archived(abandoned)
    serve.kill()
    server.stop(crash=True)
    shutil.rmtree(server.data)
    (folder / "snapshot").rename(server.data)
    (server.data / "postmaster.pid").unlink()
    server.start()
    server.add_note(3)

    serve = project.serve()
    serve.await_event("WalDiverged")
    serve.await_event("BaseBackupComplete")
    project.run("restore", "--yes", "--target-time", abandoned)
    assert server.notes() == [1, 2]


def test_refused_idle_record_is_reported_while_commits_are_still_archived(new_server, new_project, folder):
    server = new_server(15)
    with s3.temporary(folder / "s3") as bucket:
        bucket.make_bucket("backups")
        project = new_project(server, **bucket_settings(bucket))
        serve = project.serve(patch=REFUSES_IDLE_RECORD)
        serve.await_event("BaseBackupComplete")
        serve.await_event("ContinuousBackupFailed")
        for number in (1, 2):
            project.await_archived(server.add_note(number), project.bucket())
        serve.kill()
