"""`serve --continuous`, and the commands that read what it stores."""

import json
import re
import secrets
import shutil
from contextlib import closing
from datetime import UTC, datetime, timedelta

import apsw
import pytest

from dev.clients.kubectl import wait
from matriarch.repository.crypto.keys import Kek
from tests.postgres.backup.commands import run_decryptor
from tests.sqlite.pages import after_last_state, change_sets, dump, new_shipper, time_of, write_and_ship
from tests.sqlite.support import NOTES, execute, query
from tests.web.support import KEY, serving

URL = "file:dev.db"
INSERT = "INSERT INTO note (body) VALUES ('later');"
EVERY_SECOND = {"REPLICATION_SYNC_INTERVAL": "1000"}


def notes(path):
    return query(path, "SELECT count(*) FROM note")[0]


def stored(folder, store="backups"):
    return len(list(folder.glob(f"{store}/pages/*/*/*.enc")))


def write_and_wait(project, server, script, store="backups"):
    count = stored(project.folder, store)
    execute(project.database, f"PRAGMA busy_timeout = 30000; {script}")
    wait("a change set", lambda: stored(project.folder, store) > count, timeout=60, show=server.log.read_text)
    return after_last_state().isoformat()


@pytest.fixture
def served(project):
    """A project with the key and the store of `serving`."""
    project.key_file.write_text(KEY)
    project.store_options = ["--store", "backups"]
    execute(project.database, "PRAGMA journal_mode = WAL;" + NOTES)
    return project


@pytest.fixture
def times(project):
    """A backup with 2 notes, and the times of states with 3, 4 and 5."""
    execute(project.database, NOTES)
    project.backup()
    shipper = new_shipper(project)
    return [write_and_ship(project, shipper, INSERT).isoformat() for _ in range(3)]


@pytest.mark.core
def test_mistake_is_undone_and_protection_continues(served):
    project = served
    with serving(project.folder, URL, "--continuous", **EVERY_SECOND) as server:
        wait("the chain", lambda: stored(project.folder), timeout=60, show=server.log.read_text)
        before = write_and_wait(project, server, INSERT)
        write_and_wait(project, server, "DELETE FROM note")
        count = stored(project.folder)
        restored = project.json("restore", "--to", URL, "--target-time", before, "--yes")
        assert (notes(project.database), restored["rows"]) == (3, 3)
        assert datetime.fromisoformat(restored["state_time"]) <= datetime.fromisoformat(before)
        wait("the restored state", lambda: stored(project.folder) > count, timeout=60, show=server.log.read_text)
        execute(project.database, f"PRAGMA busy_timeout = 30000; {INSERT}")  # The shutdown stores it.
    assert "ContinuousBackupFailed" not in server.log.read_text()
    assert "LastCommitsStored" in server.log.read_text()
    project.database.unlink()
    project.json("restore", "--to", URL)
    assert notes(project.database) == 4
    assert len(project.json("backups")["backups"]) == 1


def test_recovery_point_and_failure_are_stated_with_and_without_serve(served):
    project = served
    project.environment |= {"BACKUP_CONTINUOUS": "true", "BACKUP_SCHEDULE": "off", "BACKUP_STORE": "backups"}
    project.environment |= {"DATABASE_URL": URL, "BACKUP_ENCRYPTION_KEY": KEY, "XDG_STATE_HOME": str(project.temporary)}
    project.store_options = []

    def status():
        return json.loads(project.run("status", "-o", "json", key=False).stdout)["assessment"]

    def shipping_problems(assessment):
        return [problem["reason"] for problem in assessment["problems"] if problem["type"] == "Shipping"]

    def covers(assessment, time):
        until = assessment["recoverableUntil"]
        return until is not None and datetime.fromisoformat(until) > datetime.fromisoformat(time)

    assert project.run("backup", key=False).returncode == 0
    assert shipping_problems(status()) == ["NotArchiving"]
    with serving(project.folder, URL, "--continuous", **EVERY_SECOND) as server:

        def route():
            return server.get("/api/database/overview")["assessment"]

        wait("the chain", lambda: stored(project.folder), timeout=60, show=server.log.read_text)
        written = write_and_wait(project, server, INSERT)
        wait("the recovery point", lambda: covers(route(), written), timeout=60, show=server.log.read_text)
        (project.folder / "backups").rename(project.folder / "unmounted")
        execute(project.database, f"PRAGMA busy_timeout = 30000; {INSERT}")
        wait("the failure", lambda: shipping_problems(route()), timeout=60, show=server.log.read_text)
        assert not covers(route(), datetime.now(UTC).isoformat())
        (project.folder / "unmounted").rename(project.folder / "backups")
        wait("the recovery", lambda: not shipping_problems(route()), timeout=60, show=server.log.read_text)
    assessment = status()
    assert (covers(assessment, written), shipping_problems(assessment)) == (True, [])


def test_second_serve_waits_for_the_first(served, tmp_path_factory):
    project = served
    other = tmp_path_factory.mktemp("other")
    (other / "backups").symlink_to(project.folder / "backups")
    with serving(project.folder, URL, "--continuous", **EVERY_SECOND) as first:
        wait("the chain", lambda: stored(project.folder), timeout=60, show=first.log.read_text)
        with serving(other, f"file:{project.database}", "--continuous", **EVERY_SECOND) as second:
            wait("the report", lambda: "ContinuousBackupFailed" in second.log.read_text(), timeout=60)
            write_and_wait(project, first, INSERT)
    assert len(list(project.folder.glob("backups/pages/*/*"))) == 1


def test_route_restores_the_newest_state(served):
    project = served
    with serving(project.folder, URL, "--continuous", "--allow-restore", **EVERY_SECOND) as server:
        wait("the chain", lambda: stored(project.folder), timeout=60, show=server.log.read_text)
        write_and_wait(project, server, INSERT)
        server.finish({"action": "restore", "backupId": "latest", "target": "copy"})
        assert notes(project.folder / "copy.db") == 3
        project.database.unlink()
        server.finish({"action": "restore", "backupId": "latest"})
        assert notes(project.database) == 3


def test_restore_reads_the_store_with_the_newest_state(project, times):
    shutil.copytree(project.folder / "store", project.folder / "behind")
    max((project.folder / "behind").glob("pages/*/*/*.enc")).unlink()
    project.store_options = []
    for stores in ("behind,store", "store,behind"):
        project.environment["BACKUP_STORE"] = stores
        assert project.json("restore", "--to", URL, "--yes")["rows"] == 5


def test_target_selects_a_state_or_a_backup(project, times):
    preview = project.json("restore", "--to", URL, "--target-time", times[1], "--dry-run")
    assert preview["state_time"] == time_of(change_sets(project)[1])
    assert notes(project.database) == 5
    assert project.json("restore", "--to", "file:a.db", "--target-time", times[1])["rows"] == 4
    assert project.json("restore", "--to", "file:b.db", "--backup", preview["backup_name"])["rows"] == 2
    assert "[TargetTooEarly]" in project.run("restore", "--to", URL, "--target-time", "2020-01-01T00:00:00Z").stderr
    assert project.run("restore", "--to", URL, "--target-time", "2020-01-01T00:00:00").returncode == 2


def test_preview_works_while_the_application_runs(project, times):
    arguments = ("restore", "--to", URL, "--target-time", times[1])
    with closing(apsw.Connection(str(project.database))) as application:
        application.execute("PRAGMA journal_mode = WAL; SELECT count(*) FROM note").fetchall()
        preview = project.run(*arguments, "--dry-run", "-o", "json")
        assert preview.returncode == 0, preview.stderr
        assert json.loads(preview.stdout)["state_time"] == time_of(change_sets(project)[1])
        assert json.loads(preview.stdout)["replaces"]
        assert "warning" in preview.stderr
        assert "[DatabaseInUse]" in project.run(*arguments, "--yes").stderr
    assert notes(project.database) == 5


def test_restore_names_the_store_that_has_the_state(project, times):
    """The other store has the newest backup."""
    first = project.store.address
    project.store_options = []
    project.json("backup", "--url", URL, "--store", "added")
    project.environment["BACKUP_STORE"] = f"{first},added"
    result = project.run("restore", "--to", "file:a.db", "--target-time", times[0])
    assert notes(project.folder / "a.db") == 3
    assert first in result.stderr


def test_target_after_the_last_state_is_a_warning(project, times):
    result = project.run("restore", "--to", "file:a.db", "--target-time", datetime.now(UTC).isoformat())
    assert (result.returncode, notes(project.folder / "a.db")) == (0, 5)
    assert result.stderr.count("warning") == 1
    assert time_of(change_sets(project)[-1]) in result.stderr
    assert "warning" not in project.run("restore", "--to", "file:b.db", "--target-time", times[0]).stderr


def test_future_target_is_refused(project, times):
    """A local time that was typed with Z would restore the mistake."""
    target = datetime.now(UTC) + timedelta(minutes=20)
    assert "[TargetTooLate]" in project.run("restore", "--to", URL, "--yes", "--target-time", target.isoformat()).stderr


def test_table_is_restored_as_of_a_time(project, times):
    project.json("restore", "--to", URL, "--table", "note", "--into-schema", "old", "--target-time", times[0])
    assert query(project.database, "SELECT count(*) FROM old_note") == [3]


@pytest.mark.parametrize("restarts", [False, True])
def test_emptied_database_needs_a_choice(project, restarts):
    schema = "CREATE TABLE note (id INTEGER PRIMARY KEY, body TEXT);"
    execute(project.database, schema)
    project.backup()  # The first backup often precedes the first row.
    shipper = new_shipper(project)
    write_and_ship(project, shipper, INSERT * 3)
    with_data = time_of(change_sets(project)[-1])
    project.database.unlink()
    write_and_ship(project, new_shipper(project) if restarts else shipper, schema)
    refused = project.run("restore", "--to", URL, "--yes").stderr
    assert "[BackupAmbiguous]" in refused
    assert with_data in refused
    assert project.json("restore", "--to", URL, "--yes", "--target-time", with_data)["rows"] == 3


@pytest.mark.parametrize(("backups", "ships"), [(1, False), (3, True)])
def test_empty_backups_do_not_hide_the_last_state_with_data(project, times, backups, ships):
    with_data = time_of(change_sets(project)[-1])
    execute(project.database, "DELETE FROM note")
    for _ in range(backups):
        project.backup()
        if ships:
            new_shipper(project).ship()
    refused = project.run("restore", "--to", URL, "--yes").stderr
    assert "[BackupAmbiguous]" in refused
    assert with_data in refused
    assert "--target-time" in project.run("backup", "--url", URL).stderr


@pytest.mark.parametrize("ships", [False, True])
def test_new_machines_store_does_not_hide_the_lost_machines_states(project, ships):
    execute(project.database, NOTES + "DELETE FROM note;")
    project.backup()
    write_and_ship(project, new_shipper(project), INSERT * 3)
    with_data = time_of(change_sets(project)[-1])
    (project.folder / "store").rename(project.folder / "offsite")
    (project.folder / "store").mkdir()
    execute(project.database, "DELETE FROM note")
    project.backup()
    if ships:
        new_shipper(project).ship()
    project.store_options = []
    project.environment["BACKUP_STORE"] = "store,offsite"

    refused = project.run("restore", "--to", URL, "--yes").stderr
    assert "[BackupAmbiguous]" in refused
    assert with_data in refused
    assert with_data in project.run("verify", "--recovery").stdout
    assert project.json("restore", "--to", URL, "--yes", "--target-time", with_data)["rows"] == 3


def test_data_after_an_empty_backup_needs_no_choice(project, times):
    execute(project.database, "DELETE FROM note")
    project.backup()
    write_and_ship(project, new_shipper(project), INSERT * 3)
    assert project.json("restore", "--to", URL, "--yes")["rows"] == 3


def test_drill_and_verify_cover_the_chain(project, times):
    drill = project.json("drill", "--query", "SELECT count(*) = 5 FROM note")
    first, second, third = change_sets(project)
    assert (drill["change_sets"], drill["newest_transaction"]) == (3, time_of(third))
    for options in ((), ("--recovery",)):
        (chain,) = project.json("verify", *options)["chains"]
        assert (chain["changeSets"], chain["from"], chain["to"]) == (3, time_of(first), time_of(third))

    second.write_bytes(second.read_bytes()[:-1])
    assert "[ObjectCorrupt]" in project.run("drill").stderr
    for damage in (lambda: None, second.unlink):
        damage()
        result = project.run("verify", "-o", "json")
        report = json.loads(result.stdout)
        assert (result.returncode, report["chains"][0]["to"]) == (1, time_of(first))
        assert [entry["key"].rpartition("/")[2][:10] for entry in report["objects"]] == ["0000000002"]
    assert project.run("verify", "--recovery").returncode == 1


def test_rotated_key_opens_the_chain_but_the_old_key_no_later_one(project, times):
    new_key = project.folder / "new-key"
    new_key.write_text(secrets.token_hex(32))
    project.json("keys", "rotate", "--new-key", str(new_key))
    project.key_file = new_key
    assert project.json("restore", "--to", "file:a.db")["rows"] == 5
    shipper = new_shipper(project, key=Kek.read(new_key))
    shipper.ship()
    assert (shipper.needs_base, len(change_sets(project))) == (True, 3)


def test_decryptor_restores_states(project, times):
    store = project.folder / "store"
    execute(project.database, "PRAGMA page_size = 1024; VACUUM")
    new_shipper(project).ship()
    run_decryptor("verify", project.key_file, store)
    run_decryptor("backup", project.key_file, store, project.folder / "newest")
    assert dump(project.folder / "newest/backup.db") == dump(project.database)
    run_decryptor("backup", project.key_file, store, project.folder / "early", "--time", times[1])
    assert notes(project.folder / "early/backup.db") == 4

    first, second, *_ = change_sets(project)
    second.write_bytes(first.read_bytes())
    assert second.name in run_decryptor("verify", project.key_file, store, fails=True)
    run_decryptor("backup", project.key_file, store, project.folder / "bad", "--time", times[2], fails=True)
    assert list((project.folder / "bad").iterdir()) == []


def test_stop_reports_commits_that_it_cannot_store(served):
    project = served
    with serving(project.folder, URL, "--continuous", exit_code=1, **EVERY_SECOND) as server:
        wait("the chain", lambda: stored(project.folder), timeout=60, show=server.log.read_text)
        write_and_wait(project, server, INSERT)
        (project.folder / "backups").rename(project.folder / "unmounted")
        (project.folder / "backups").touch()
        execute(project.database, f"PRAGMA busy_timeout = 30000; {INSERT}")
        unsaved = datetime.now(UTC)
    (line,) = (line for line in server.log.read_text().splitlines() if " LastCommitsNotStored: " in line)
    assert datetime.fromisoformat(re.findall(r"\d{4}-\S+Z", line)[1]) < unsaved
