"""The command restores and continues what 0.7.0 first stored. Each test has its own copy of the recording."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.clients.kubectl import wait
from dev.host import PROJECT
from tests.compat import sqlite
from tests.compat.checks import assert_contains
from tests.compat.mounted_project import MountedProject
from tests.compat.postgres import Server, recorded_server, workspace
from tests.compat.recorders.state_0_7 import ROWS, SQLITE_URL, problems
from tests.compat.release import V0_7

RECORDED = V0_7.read("state")


@pytest.fixture
def state() -> Iterator[Path]:
    with workspace() as folder:
        yield V0_7.unpack("state", folder)


@pytest.fixture
def server(state: Path) -> Iterator[Server]:
    with recorded_server(state / "server").running() as server:
        yield server


def test_every_state_of_the_sqlite_chain_is_restored(state: Path) -> None:
    project = MountedProject(PROJECT, state / "sqlite")
    file = state / "sqlite" / "app.db"
    states = RECORDED["sqlite"]["states"]
    project.output("verify")
    assert_contains(project.json("verify", "--recovery"), RECORDED["sqlite"]["recovery"])

    file.unlink()
    project.output("restore", "--yes")
    assert sqlite.content(file) == states[-1]["rows"]

    for expected in states[:-1]:
        project.output("restore", "--yes", "--target-time", expected["time"])
        assert sqlite.content(file) == expected["rows"]


def test_sqlite_project_gets_its_key_and_its_store_out_of_the_work_tree(state: Path) -> None:
    project = MountedProject(PROJECT, state / "sqlite")
    file = state / "sqlite" / "app.db"
    private = state / "sqlite" / ".matriarch"
    env = {"XDG_DATA_HOME": str(state / "data")}
    recorded = {path: path.read_bytes() for path in private.rglob("*.enc")}

    def in_work_tree() -> list[str]:
        listed = project.assessment(env)["problems"]
        return [problem["reason"] for problem in listed if problem["type"] == "OutsideWorkTree"]

    assert in_work_tree() == ["DefaultStoreInWorkTree", "KeyInWorkTree"]
    assert not (state / "data").exists()
    project.output("backup", env=env)
    assert in_work_tree() == ["DefaultStoreInWorkTree"]
    project.output("init", env=env)
    assert in_work_tree() == []
    sqlite.execute(file, "INSERT INTO note (body) VALUES ('after the copy')")
    expected = sqlite.content(file)
    assert [store["ok"] for store in project.json("backup", env=env)["stores"]] == [True, True]
    assert {path: path.read_bytes() for path in recorded} == recorded
    assert (private / "backup.key").exists()

    shutil.rmtree(private)
    file.unlink()
    project.output("restore", "--yes", env=env)
    assert sqlite.content(file) == expected
    project.output("backup", env=env)
    earliest = RECORDED["sqlite"]["states"][0]
    project.output("restore", "--yes", "--target-time", earliest["time"], env=env)
    assert sqlite.content(file) == earliest["rows"]


def test_sqlite_changes_continue_from_the_released_backup(state: Path) -> None:
    project = MountedProject(PROJECT, state / "sqlite")
    file = state / "sqlite" / "app.db"
    earliest = RECORDED["sqlite"]["states"][0]

    def change_sets() -> set[Path]:
        return set(file.parent.glob(".matriarch/backups/pages/*/*/*.pages.*"))

    recorded = change_sets()
    sqlite.execute(file, "INSERT INTO note (body) VALUES ('during the upgrade')")
    with project.serving():
        wait("a new change set", lambda: change_sets() - recorded, timeout=180)
        sqlite.execute(file, "INSERT INTO note (body) VALUES ('after the upgrade')")  # The shutdown stores it.
    expected = sqlite.content(file)

    assert len(project.json("backups")["backups"]) == 1
    file.unlink()
    project.output("restore", "--yes")
    assert sqlite.content(file) == expected
    project.output("restore", "--yes", "--target-time", earliest["time"])
    assert sqlite.content(file) == earliest["rows"]


def test_wal_archive_is_restored_on_a_new_server(state: Path) -> None:
    project = MountedProject(PROJECT, state / "postgresql")
    earlier, newest = RECORDED["postgresql"]["states"]
    with Server(state / "new").create().running() as new:
        env = {"PGHOST": str(new.data)}
        project.output("verify", env=env)

        project.output("restore", "--yes", "--wal-archive", env=env)
        assert new.sql(ROWS).splitlines() == newest["rows"]

        project.output("restore", "--yes", "--target-time", earlier["time"], env=env)
        assert new.sql(ROWS).splitlines() == earlier["rows"]


def test_wal_archive_continues_from_the_released_base_backup(state: Path, server: Server) -> None:
    project = MountedProject(PROJECT, state / "postgresql")
    env = {"PGHOST": str(server.data)}
    recorded = RECORDED["postgresql"]

    server.sql("INSERT INTO note VALUES (4, 'after the upgrade')")
    with project.serving(env):
        time = project.wait_until_stored(env)
    server.sql("DELETE FROM note")

    # `serve` replaces a base backup that is a week old, so the test names the recorded one.
    project.output("restore", "--yes", "--backup", recorded["base_backup"], "--target-time", time, env=env)
    assert server.sql(ROWS).splitlines() == [*recorded["states"][-1]["rows"], "4|after the upgrade"]


def test_saved_results_are_reported_until_newer_ones_replace_them(state: Path) -> None:
    project = MountedProject(PROJECT, state / "results")
    recorded = RECORDED["results"]

    before = project.assessment()
    assert before["restoreProvedAt"] == recorded["restore_proved_at"]
    assert set(problems(before)) >= set(recorded["problems"])
    assert_contains(project.json("maintain", "--url", SQLITE_URL, "--last"), recorded["maintenance"])

    project.output("backup")
    project.output("drill")

    after = project.assessment()
    assert after["restoreProvedAt"] > recorded["restore_proved_at"]
    assert set(problems(after)).isdisjoint(recorded["problems"])


def test_store_that_the_release_used_is_not_created_again_on_an_empty_mount_point(state: Path) -> None:
    project = MountedProject(PROJECT, state / "results")
    store = state / "results" / "disk" / "backups"
    shutil.rmtree(store)

    result = project.run(project.command("backup"))

    assert "[BucketMissing]" in result.stderr
    assert not store.exists()
