"""Projects that `matriarch init` of 0.5.0 set up keep working without options. They are unpacked at another path."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compat import sqlite
from tests.compat.checks import assert_contains
from tests.compat.postgres import DATABASE, Server, recorded_server, workspace
from tests.compat.release import V0_5, Checkout
from tests.compat.surface import key_paths

RECORDED = V0_5.read("projects")
ROWS = "SELECT id, body FROM note ORDER BY id; SELECT last_value FROM note_id_seq; TABLE daily"


@pytest.fixture
def projects(tmp_path: Path) -> Path:
    return V0_5.unpack("projects", tmp_path)


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """The server that the projects were recorded on. Their stores accept backups of no other."""
    with workspace() as folder:
        server = recorded_server(V0_5.unpack("servers", folder, "undone") / "undone")
        server.configure("timezone = UTC")  # It had another then, which the backups must supply.
        with server.running():
            yield server


@pytest.mark.parametrize("name", RECORDED["sqlite"])
def test_sqlite_project_restores_and_backs_up_again(projects: Path, name: str) -> None:
    recorded = RECORDED["sqlite"][name]
    file = projects / "sqlite" / name / "app.db"
    product = Checkout().inside(file.parent)
    assert_contains(product.json("backups")["backups"], recorded["backups"])

    sqlite.execute(file, "DELETE FROM note")
    product.output("restore", "--yes")
    assert sqlite.content(file) == recorded["rows"]

    sqlite.execute(file, "INSERT INTO note (body) VALUES ('new')")
    expected = sqlite.content(file)
    product.output("backup")
    assert set(recorded["status_keys"]) <= set(key_paths(product.json("status"), "$"))
    sqlite.execute(file, "DELETE FROM note")
    product.output("restore", "--yes")
    assert sqlite.content(file) == expected


@pytest.mark.parametrize("name", RECORDED["postgresql"])
def test_postgresql_project_restores_and_backs_up_again(projects: Path, server: Server, name: str) -> None:
    recorded = RECORDED["postgresql"][name]
    product = Checkout().inside(projects / "postgresql" / name)
    env = {"PGHOST": str(server.data)}
    assert_contains(product.json("backups", env=env)["backups"], recorded["backups"])

    server.sql(f"DROP DATABASE {DATABASE}; CREATE DATABASE {DATABASE} OWNER app", "postgres")
    product.output("restore", "--yes", env=env)
    assert server.sql(ROWS).splitlines() == recorded["rows"]

    server.sql("INSERT INTO note (body) VALUES ('new'); REFRESH MATERIALIZED VIEW daily")
    expected = server.sql(ROWS)
    product.output("backup", env=env)
    assert set(recorded["status_keys"]) <= set(key_paths(product.json("status", env=env), "$"))
    server.sql("DELETE FROM note")
    product.output("restore", "--yes", env=env)
    assert server.sql(ROWS) == expected


def test_saved_migration_folder_is_deployed_from_a_subfolder(projects: Path) -> None:
    project = projects / "sqlite" / "env"
    (project / "src").mkdir()
    (project / "migrations" / "002_first_tag.sql").write_text("INSERT INTO tag VALUES ('new');")

    Checkout().inside(project / "src").output("migrate", "deploy")

    assert sqlite.rows(project / "app.db", "SELECT name FROM tag") == ["new"]


def test_init_in_a_fresh_clone_keeps_the_committed_settings(projects: Path) -> None:
    project = projects / "sqlite" / "env-local"
    product = Checkout().inside(project)
    settings = (project / "matriarch.env").read_text()
    shutil.rmtree(project / ".matriarch")
    (project / ".env.local").unlink()

    product.output("init")

    assert (project / "matriarch.env").read_text() == settings
    assert len(product.json("verify")["backups"]) == 1
