"""A bucket gets its first backup only under a key that the user has supplied or saved."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
import typer

from matriarch.cli.project.setup import set_up
from tests.project_recovery.support import (
    acknowledge_saved_key,
    assert_healthy,
    assert_refused,
    serve_backup,
    write_env_file,
)
from tests.sqlite.support import NOTES, execute, query
from tests.unit.cli.project.support import KEY, in_home, json_output, run

URL = "file:./app.db"


@pytest.fixture(autouse=True)
def database(clean_environment):
    execute(Path("app.db"), NOTES)


def backup_counts():
    """Of the default store and of the bucket."""
    return [len(store["backups"]) for store in json_output("backups")["stores"]]


def test_init_waits_for_the_saved_key(bucket):
    write_env_file(URL, bucket)
    refused = run("init", "--yes", code=1)
    assert "[KeyNotSaved]" in refused.output
    run("init", code=1, MATRIARCH_ACKNOWLEDGED="key:0123456789abcdef")
    assert backup_counts() == [0, 0]
    acknowledge_saved_key(refused)
    run("init")
    assert backup_counts() == [1, 1]
    assert_healthy()


def test_a_terminal_is_asked(bucket, monkeypatch):
    write_env_file(URL, f"{bucket}BACKUP_CONTINUOUS=false")
    with monkeypatch.context() as terminal:
        terminal.setattr(sys.stdin, "isatty", lambda: True)
        terminal.setattr(typer, "confirm", lambda *_, **__: True)
        set_up(None, None, None, yes=False)
    assert backup_counts() == [1, 1]
    assert_healthy()


@pytest.mark.parametrize("way_out", ["saved", "supplied"])
def test_a_later_bucket_waits_while_the_local_backups_go_on(bucket, way_out):
    write_env_file(URL)
    run("init")
    write_env_file(URL, bucket)
    assert_refused("KeyNotSaved")
    with pytest.raises(AssertionError, match="MATRIARCH_ACKNOWLEDGED"):
        serve_backup()
    assert backup_counts() == [3, 0]

    if way_out == "saved":
        acknowledge_saved_key(run("status", code=1))
    else:
        write_env_file(URL, f"{bucket}BACKUP_ENCRYPTION_KEY={KEY}")
    serve_backup()
    assert backup_counts() == [4, 1]
    assert json_output("status")["assessment"]["problems"] == []


def test_running_backups_under_the_key_of_0_7_go_on_as_a_critical_problem(bucket):
    write_env_file(URL, f"{bucket}BACKUP_LOCAL=false")
    Path("matriarch.env").write_text("BACKUP_KEY_FILE=.matriarch/backup.key\n")
    Path(".matriarch").mkdir()
    Path(".matriarch/backup.key").write_text(KEY)
    run("backup", BACKUP_ENCRYPTION_KEY=KEY)  # 0.7 did not ask.

    serve_backup()
    Path(".matriarch/backup.key").unlink()
    assert in_home("backup.key").read_text() == KEY
    run("backup")
    assessment = json_output("status", code=1)["assessment"]
    problems = [(problem["reason"], problem["severity"]) for problem in assessment["problems"]]
    assert (problems, assessment["recoverableUntil"]) == ([("KeyNotSaved", "critical")], None)
    assert not json_output("doctor", "backups", code=1)["healthy"]

    acknowledge_saved_key(run("status", code=1))
    assert json_output("status")["assessment"]["recoverableUntil"]
    Path("app.db").unlink()
    run("restore", "--yes")
    assert query(Path("app.db"), "SELECT count(*) FROM note") == [2]
