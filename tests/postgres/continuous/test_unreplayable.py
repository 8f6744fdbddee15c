"""WAL that a recovery must not replay: CREATE TABLESPACE, and a start with `wal_level = minimal`."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from datetime import datetime

import pytest

from matriarch.backup.postgresql.continuous.window import restorable_until, stream_end
from matriarch.backup.postgresql.wal_archive.unreplayable import Unreplayable, find_unreplayable
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, format_lsn, parse_lsn, segment_name
from tests.postgres.archive.archivebed import KEY
from tests.postgres.continuous.machine import eventually
from tests.support.postgres import PATIENCE

QUIET = "autovacuum = off\nwal_keep_size = 1GB"
# As in release 0.7 and in a cluster.
ARCHIVES_EVERYTHING = """
from matriarch.backup.postgresql.continuous import copier
copier.find_unreplayable = lambda *arguments, **options: None
archiver._Connection._require_no_earlier_tablespace = lambda *arguments: None
"""


def new_disk(server, name="disk"):
    disk = server.data.parent / name
    disk.mkdir(mode=0o700)
    os.chown(disk, server.data.stat().st_uid, server.data.stat().st_gid)
    return disk


def position(server):
    return parse_lsn(server.sql("SELECT pg_current_wal_insert_lsn()")[0])


def fill_until(server, left, unit):
    """Write WAL until `left` bytes remain in a page or a segment. An empty message takes 56 bytes."""
    server.sql(f"""
        DO $$ DECLARE room int; BEGIN LOOP
            room := {unit} - (pg_current_wal_insert_lsn() - '0/0') % {unit} - {left};
            EXIT WHEN room = 0;
            PERFORM pg_logical_emit_message(false, '', repeat('x', CASE
                WHEN room > 4400 THEN 4000 WHEN room BETWEEN 56 AND 280 THEN room - 56 ELSE 100 END));
        END LOOP; END $$
    """)


def dumped(server, since, manager, text):
    """Return the LSNs of the records that pg_waldump prints with this text."""
    server.sql("SELECT pg_current_xact_id()")  # Its commit flushes the WAL.
    command = [server.programs / "pg_waldump", "-p", server.data / "pg_wal", "-r", manager, "-s", format_lsn(since)]
    command += ["-e", format_lsn(position(server))]
    lines = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False).stdout.splitlines()
    return [parse_lsn(re.search(r"lsn: (\S+),", line)[1]) for line in lines if text in line]


def create_and_drop_tablespace(server, disk):
    since = position(server)
    server.sql(f"CREATE TABLESPACE other LOCATION '{disk}'; DROP TABLESPACE other")
    (lsn,) = dumped(server, since, "Tablespace", "CREATE")
    return lsn


def measure_lead(server, disk):
    """Return the size of the catalog's records, which precede that of the tablespace."""
    fill_until(server, 4000, PAGE_SIZE)
    since = position(server)
    return create_and_drop_tablespace(server, disk) - since


def place_tablespace(server, disk, left, unit):
    """Let the record start `left` bytes before the end of a page or a segment."""
    lead = 0
    for _ in range(10):
        fill_until(server, left + lead, unit)
        if -create_and_drop_tablespace(server, disk) % unit == left:
            return
        lead = measure_lead(server, disk) % 4000
    pytest.fail("other WAL came in between each time")


def scan(server, since):
    """Return what the scan finds in the server's WAL."""
    server.sql("CHECKPOINT")
    found = []
    previous_page = b""
    for start in range(since - since % SEGMENT_SIZE, position(server), SEGMENT_SIZE):
        data = (server.data / "pg_wal" / segment_name(1, start)).read_bytes()
        while record := find_unreplayable(start, data, previous_page, since=since):
            found.append(record)
            since = record.lsn + 1
        previous_page = data[-PAGE_SIZE:]
    return found


def load_with_minimal_wal(server):
    server.sql("ALTER SYSTEM SET wal_level = minimal; ALTER SYSTEM SET max_wal_senders = 0")
    server.restart()
    server.sql("CREATE TABLE loaded AS SELECT generate_series(1, 100000) AS n; ALTER SYSTEM RESET ALL")
    server.restart()


def tablespace_during_first_base_backup(server, *, is_noticed=True):
    """Return a patch for `serve`."""
    script = f"CREATE TABLESPACE brief LOCATION '{new_disk(server)}'; DROP TABLESPACE brief"
    return f"""
import dataclasses, pathlib, subprocess, time
from matriarch.backup.postgresql.basebackup import backup
end = backup.end
def end_after_tablespace(session, begun, pgdata):
    backup.end = end
    time.sleep(1)
    subprocess.run(["psql", "-Xq", {server.url()!r}], input={script!r}, text=True, check=True)
    if not {is_noticed}:
        changed = pathlib.Path({str(server.data)!r}, "pg_tblspc").stat().st_mtime
        begun = dataclasses.replace(begun, tablespaces_changed=int(changed))
    return end(session, begun, pgdata)
backup.end = end_after_tablespace
"""


def files_in(disk):
    """A replay would also create the version's directory."""
    return {path: path.stat().st_mtime_ns for path in (disk, *disk.rglob("*"))}


def status(project):
    assessment = json.loads(project.attempt("status", "-o", "json").stdout)["assessment"]
    reasons = [problem["reason"] for problem in assessment["problems"]]
    return reasons, datetime.fromisoformat(assessment["recoverableUntil"])


def copied_notes(project, name, *options):
    project.run("restore", "--to", project.server.url(database=name), *options)
    return project.server.notes(name)


@pytest.mark.parametrize("major", [15, 16, 17, 18])
def test_scan_finds_records_wherever_they_lie_and_nothing_else(new_server, major):
    server = new_server(major, QUIET)
    since = position(server)
    disk = new_disk(server)

    for left in (4000, 32, 24, 16, 8):  # The record's header takes 24 bytes.
        place_tablespace(server, disk, left, PAGE_SIZE)
    for left in (8, 48):
        place_tablespace(server, disk, left, SEGMENT_SIZE)
    # Rows with a copy of a valid record, in every alignment.
    lsn = create_and_drop_tablespace(server, disk)
    record = f"pg_read_binary_file('pg_wal/{segment_name(1, lsn)}', {lsn % SEGMENT_SIZE}, 200)"
    server.sql(f"CREATE TABLE copied AS SELECT repeat('x', n)::bytea || {record} FROM generate_series(0, 200) n")
    server.sql("SET allow_in_place_tablespaces = on; CREATE TABLESPACE inside LOCATION ''")
    server.sql("ALTER SYSTEM SET max_connections = 50")
    server.restart()

    listed = dumped(server, since, "Tablespace", f'"{disk}"')
    assert len(listed) >= 8
    assert scan(server, since) == [Unreplayable(lsn, str(disk)) for lsn in listed]
    since = position(server)
    load_with_minimal_wal(server)
    (lsn,) = dumped(server, since, "XLOG", "wal_level=minimal")
    assert scan(server, since) == [Unreplayable(lsn, None)]


def test_archive_ends_at_a_tablespace_and_resumes_when_it_is_dropped(new_server, new_project):
    server = new_server(15, QUIET)
    project = new_project(server, BACKUP_CONTINUOUS="true", BACKUP_SCHEDULE="off")
    project.run("backup")
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    project.await_archived()
    serve.stop()
    before = server.add_note(1)  # in the same segment as the record
    server.sql(f"CREATE TABLESPACE roomy LOCATION '{new_disk(server)}'")
    created = datetime.fromisoformat(server.now())
    server.sql("ALTER TABLE note SET TABLESPACE roomy")
    after = server.add_note(2)

    for _ in range(2):  # The second process finds the record in the store.
        serve = project.serve()
        serve.await_event("WalGap")
        server.write_segments(2)
        eventually(lambda serve=serve: "TablespaceExists" in str(serve.get("/api/database/overview")), "it is reported")
        reasons, until = status(project)
        assert reasons == ["TablespaceExists"]
        assert until < created
        serve.stop()
        assert "LastCommitsNotStored" in serve.output
    stated = restorable_until(project.store(), (KEY,)).isoformat()
    assert copied_notes(project, "at_stated", "--target-time", stated) == [1]
    assert copied_notes(project, "before", "--target-time", before) == [1]
    for options in ((), ("--target-time", after)):
        assert project.refusal("restore", "--to", server.url(database="late"), *options) == "WalNotReplayable"

    serve = project.serve()
    serve.await_event("WalGap")
    server.sql("ALTER TABLE note SET TABLESPACE pg_default; DROP TABLESPACE roomy")
    serve.await_event("BaseBackupComplete")
    project.await_archived(server.add_note(3))
    assert status(project)[0] == ["EarlierGap"]
    assert copied_notes(project, "resumed") == [1, 2, 3]
    assert serve.output.count("BaseBackupComplete") == 1


def test_minimal_wal_is_a_gap_that_a_base_backup_follows(new_server, new_project):
    server = new_server(17, QUIET)
    load_with_minimal_wal(server)  # This one is before every base backup.
    project = new_project(server, BACKUP_SCHEDULE="off")
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    project.await_archived()
    assert "WalGap" not in serve.output
    before = server.add_note(1)
    server.sql("DROP TABLE loaded")

    load_with_minimal_wal(server)
    serve.await_event("WalGap")
    serve.await_event("BaseBackupComplete", 2)
    project.await_archived(server.add_note(2))

    assert copied_notes(project, "newest") == [1, 2]
    assert server.sql("SELECT count(*) FROM loaded", database="newest") == ["100000"]
    assert copied_notes(project, "before", "--target-time", before) == [1]
    assert serve.output.count("BaseBackupComplete") == 2


def test_in_place_tablespace_does_not_interrupt_the_archive(new_server, new_project):
    server = new_server(15, "allow_in_place_tablespaces = on")
    project = new_project(server, BACKUP_SCHEDULE="off")
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    server.sql("CREATE TABLESPACE inside LOCATION ''; ALTER TABLE note SET TABLESPACE inside")
    project.await_archived(server.add_note(1))
    assert copied_notes(project, "newest") == [1]
    assert "WalGap" not in serve.output


def test_base_backup_during_which_a_tablespace_existed_is_taken_again(new_server, new_project):
    server = new_server(15)
    project = new_project(server, BACKUP_SCHEDULE="off")
    serve = project.serve(patch=tablespace_during_first_base_backup(server))
    serve.await_event("ContinuousBackupFailed")
    serve.await_event("BaseBackupComplete")
    project.await_archived(server.add_note(1))
    assert copied_notes(project, "newest") == [1]


def test_backup_that_needs_the_record_is_refused(new_server, new_project):
    server = new_server(15)
    project = new_project(server, BACKUP_SCHEDULE="off")
    patch = tablespace_during_first_base_backup(server, is_noticed=False)
    project.serve(patch=patch + ARCHIVES_EVERYTHING).await_event("BaseBackupComplete")
    project.await_archived()
    disk = server.data.parent / "disk"

    assert project.refusal("restore", "--to", server.url(database="copy")) == "WalNotReplayable"
    assert project.refusal("restore", "--to-directory", project.folder / "directory") == "WalNotReplayable"
    assert list(disk.iterdir()) == []


@pytest.mark.parametrize(("major", "spans_segments"), [(15, False), (18, True)])
def test_no_recovery_passes_an_archived_tablespace(new_server, new_project, major, spans_segments):
    server = new_server(major, QUIET)
    project = new_project(server, BACKUP_SCHEDULE="off")
    disk = new_disk(server)
    serve = project.serve(patch=ARCHIVES_EVERYTHING)
    serve.await_event("BaseBackupComplete")
    project.await_archived()
    serve.stop()
    server.sql("INSERT INTO note VALUES (0), (1); DELETE FROM note WHERE id = 0")
    if spans_segments:  # An in-place tablespace shows how much WAL precedes the record.
        server.sql("ALTER SYSTEM SET allow_in_place_tablespaces = on; SELECT pg_reload_conf()")
        lead = min(measure_lead(server, "") for _ in range(3))
    before = server.now()
    if spans_segments:
        fill_until(server, 48 + lead, SEGMENT_SIZE)
    since = position(server)
    server.sql(f"CREATE TABLESPACE roomy LOCATION '{disk}'; ALTER TABLE note SET TABLESPACE roomy")
    after = server.add_note(2)
    serve = project.serve(patch=ARCHIVES_EVERYTHING)
    project.await_archived(server.add_note(3))
    serve.stop()
    server.sql("CHECKPOINT")
    untouched = files_in(disk)
    (lsn,) = dumped(server, since, "Tablespace", "CREATE")

    late = ("restore", "--to", server.url(database="late"))
    refusal = project.attempt(*late, "--target-time", after).stderr
    assert "[WalNotReplayable]" in refusal
    assert format_lsn(lsn) in refusal
    for arguments in (
        late,
        (*late, "--target-lsn", format_lsn(lsn + 8)),
        (*late, "--target-name", "absent"),
        ("restore", "--table", "note", "--into-schema", "late", "--target-time", after),
        ("drill",),
    ):
        assert project.refusal(*arguments) == "WalNotReplayable"
    assert not any(project.store().list("checks"))
    assert copied_notes(project, "before", "--target-time", before) == [1]
    assert copied_notes(project, "named", "--target-time", re.findall(r"\d{4}-\S+Z", refusal)[-1]) == [1]
    assert copied_notes(project, "at_lsn", "--target-lsn", format_lsn(lsn)) == [1]
    assert files_in(disk) == untouched
    end = stream_end(project.store(), (KEY,))
    assert "cannot be replayed" in end.fault
    assert end.until < datetime.fromisoformat(after)

    # A `serve` that finds such an archive promises nothing more, until it has a new base backup.
    serve = project.serve()
    serve.await_event("WalGap")
    server.sql("ALTER TABLE note SET TABLESPACE pg_default; DROP TABLESPACE roomy")
    serve.await_event("BaseBackupComplete")
    project.await_archived(server.add_note(4))
    assert copied_notes(project, "resumed") == [1, 2, 3, 4]


def test_undo_stops_at_an_archived_tablespace(new_server, new_project):
    server = new_server(17, QUIET)
    project = new_project(server, BACKUP_SCHEDULE="off")
    serve = project.serve(patch=ARCHIVES_EVERYTHING)
    serve.await_event("BaseBackupComplete")
    server.sql("INSERT INTO note VALUES (1), (2); DELETE FROM note WHERE id = 1")
    create_and_drop_tablespace(server, disk := new_disk(server))
    server.sql("DELETE FROM note WHERE id = 2")
    project.await_archived(server.add_note(3))
    untouched = files_in(disk)

    deletions = [entry for entry in project.run("undo")["transactions"] if entry["tables"][0]["deleted"]]
    early, late = sorted((entry["undo_command"].split(" ")[1:] for entry in deletions), key=str)
    assert project.refusal(*late, "--apply", "--yes") == "WalNotReplayable"
    project.run(*early, "--apply", "--yes")
    assert server.notes() == [1, 3]
    assert files_in(disk) == untouched


def test_directory_that_a_user_starts_stops_at_an_archived_tablespace(new_server, new_project):
    server = new_server(15, QUIET)
    project = new_project(server, BACKUP_SCHEDULE="off")
    serve = project.serve(patch=ARCHIVES_EVERYTHING)
    serve.await_event("BaseBackupComplete")
    before = server.add_note(1)
    create_and_drop_tablespace(server, disk := new_disk(server))
    project.await_archived(server.add_note(2))
    serve.stop()
    server.stop()
    untouched = files_in(disk)

    def restore(*options):
        shutil.rmtree(server.data)
        project.run("restore", "--to-directory", server.data, *options)
        with (server.data / "postgresql.auto.conf").open("a") as file:
            file.write(f"listen_addresses = '127.0.0.1'\nport = {server.port}\n")
        (server.data / "pg_hba.conf").write_text("host all all 127.0.0.1/32 trust")
        return project.serving_wal(server.data)

    with restore("--wal-archive"):
        command = [server.programs / "postgres", "-D", server.data]
        result = subprocess.run(command, capture_output=True, timeout=PATIENCE, check=False, cwd="/", **server.account)
    assert b"WalNotReplayable" in result.stderr
    with restore("--target-time", before):
        server.start()
    assert server.notes() == [1]
    assert files_in(disk) == untouched
