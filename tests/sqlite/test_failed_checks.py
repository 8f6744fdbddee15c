"""Every command learns from the store that a backup failed `verify` or a drill."""

from __future__ import annotations

import contextlib
import json

import apsw

from matriarch.repository import catalog, failed_checks
from tests.sqlite.damaged_backups import BAD_INDEX, flip
from tests.sqlite.support import NOTES, Project, execute, query


def doctor(project: Project) -> str:
    """Return the result of the check that names the newest good backup."""
    report = json.loads(project.run("doctor", "backups", "-o", "json", key=False).stdout)
    return next(check["result"] for check in report["checks"] if check["name"] == "logs")


def test_damage_counts_until_the_repaired_backup_is_read(project: Project) -> None:
    execute(project.database, NOTES)
    good = project.backup()
    bad = project.backup()
    file = project.folder / "store" / bad.body.object.path
    flip(file)
    assert doctor(project) == "pass"
    assert project.run("verify").returncode == 1
    assert doctor(project) == "fail"
    assert project.run("expire", "--keep-count", "1").returncode == 1
    assert len(catalog.read_catalog(project.store).manifests) == 2
    restore = project.run("restore", "--to", "file:copy.db")
    assert (restore.returncode != 0, good.body.name in restore.stderr) == (True, True)

    flip(file)
    project.json("restore", "--to", "file:copy.db")
    assert doctor(project) == "pass"


def test_a_failed_drill_outlasts_verify_and_stops_a_restore_of_the_newest_backup(project: Project) -> None:
    execute(project.database, NOTES)
    good = project.backup()
    execute(project.database, BAD_INDEX)
    bad = project.backup()
    assert "[DatabaseCorrupt]" in project.run("drill").stderr
    for command in (["verify"], ["verify", "--backup", "latest"], ["backups"]):
        assert project.run(*command).returncode == 1
    refusal = project.run("restore", "--to", "file:copy.db").stderr
    assert ("[DatabaseCorrupt]" in refusal, good.body.name in refusal) == (True, True)
    assert not (project.folder / "copy.db").exists()

    named = project.run("restore", "--to", "file:copy.db", "--backup", bad.body.id)
    assert (named.returncode, named.stderr.count("warning:")) == (0, 1)
    assert query(project.folder / "copy.db", "SELECT count(*) FROM note NOT INDEXED") == [2]


def test_a_wrong_key_or_a_failed_query_records_nothing(project: Project) -> None:
    execute(project.database, NOTES)
    project.backup()
    assert project.run("drill", "--query", "SELECT 0").returncode != 0
    project.key_file.write_text("ab" * 32)
    assert project.run("drill").returncode != 0
    assert project.run("verify").returncode != 0
    assert list(project.store.list(catalog.CHECKS)) == []


def test_an_index_on_a_function_that_the_application_redefines_records_nothing(project: Project) -> None:
    with contextlib.closing(apsw.Connection(str(project.database))) as connection:
        connection.create_scalar_function("lower", str.lower, 1, deterministic=True)  # as SQLite's ICU extension does
        connection.execute("CREATE TABLE city (name); CREATE INDEX by_name ON city (lower(name))")
        connection.execute("INSERT INTO city VALUES ('Örebro')")
    project.backup()
    assert "by_name" in project.run("drill").stderr
    assert list(project.store.list(catalog.CHECKS)) == []
    project.json("restore", "--to", "file:copy.db")


def test_a_store_that_cannot_be_written_gives_a_warning(project: Project) -> None:
    execute(project.database, NOTES)
    bad = project.backup()
    flip(project.folder / "store" / bad.body.object.path)
    (project.folder / "store" / catalog.CHECKS).symlink_to("missing/folder")  # permissions would not stop root
    result = project.run("verify", "-o", "json")
    assert (result.returncode, result.stderr.count("warning:"), "error:" in result.stderr) == (1, 1, False)
    assert json.loads(result.stdout)["backups"][0]["fault"]
    assert failed_checks.read_failure(project.store, bad.manifest) is None
