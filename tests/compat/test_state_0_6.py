"""The command and the archiver continue with what 0.6.0 first stored.

The tests share two servers. Each test changes only its own database.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dev.clients.kubectl import wait
from tests.compat.checks import assert_contains
from tests.compat.postgres import DATABASE, Server, archiver, recorded_server, workspace
from tests.compat.release import V0_6, Checkout

RECORDED = V0_6.read("state")
ROWS = "SELECT * FROM note ORDER BY id"
PROJECT_DATABASE = "blog"


def list_backups(project: Checkout, env: dict[str, str]) -> list[Any]:
    """Return the project's backups, with folders that are relative to it."""
    backups = project.json("backups", env=env)["backups"]
    for backup in backups:
        backup["folder"] = os.path.relpath(backup["folder"], project.working_directory)
    return backups


product = Checkout()


@pytest.fixture(scope="module")
def state() -> Iterator[Path]:
    with workspace() as folder:
        yield V0_6.unpack("state", folder)


@pytest.fixture(scope="module")
def source(state: Path) -> Iterator[Server]:
    server = recorded_server(state / "source")
    with archiver(server, state / "wal-store", state / "throw-away.key"), server.running():
        yield server


@pytest.fixture(scope="module")
def target(state: Path) -> Iterator[Server]:
    with recorded_server(state / "target").running() as server:
        yield server


def test_project_restores_both_generations_and_continues_the_second(state: Path, target: Server) -> None:
    project = product.inside(state / "project")
    env = {"PGHOST": str(target.data)}
    store = state / "project" / ".matriarch" / "backups"
    assert_contains(list_backups(project, env), RECORDED["backups"])

    target.sql("DELETE FROM note", PROJECT_DATABASE)
    project.output("restore", "--yes", env=env)
    assert target.sql(ROWS, PROJECT_DATABASE).split() == ["1|a", "2|b"]

    oldest = min(backup["name"] for backup in RECORDED["backups"])
    project.output("restore", "--yes", "--backup", oldest, env=env)
    assert target.sql(ROWS, PROJECT_DATABASE).split() == ["1|a"]

    target.sql("INSERT INTO note VALUES (3, 'new')", PROJECT_DATABASE)
    before = set(store.rglob("backup-*"))
    project.output("backup", env=env)
    added = set(store.rglob("backup-*")) - before
    assert {path.relative_to(store).parts[0] for path in added} == {"generation-2"}

    target.sql("DELETE FROM note", PROJECT_DATABASE)
    project.output("restore", "--yes", env=env)
    assert target.sql(ROWS, PROJECT_DATABASE).split() == ["1|a", "3|new"]


def test_copy_is_refreshed_unattended_only_from_its_source(source: Server, target: Server) -> None:
    staging = ("--to", target.url("staging", "app"))
    target.sql("CREATE DATABASE other OWNER app", "postgres")
    target.sql("SET ROLE app; CREATE TABLE note AS SELECT 9 AS id", "other")
    target.sql("UPDATE note SET body = 'edited'", "staging")

    assert product.run(product.command("copy", "--url", target.url("other", "app"), *staging)).returncode == 2
    assert target.sql(ROWS, "staging") == "1|edited"

    product.output("copy", "--url", source.url(PROJECT_DATABASE, "app"), *staging)
    assert target.sql(ROWS, "staging") == "1|a"


def test_import_follows_a_new_password_with_its_stored_address(source: Server, target: Server) -> None:
    """The login cannot read the subscription's address, so it depends on the one in the import's state."""
    moved = f"replace(state, '{RECORDED['import']['source_socket']}', '{source.data}')"
    target.sql(f"SET default_transaction_read_only = off; UPDATE matriarch_import.state SET state = {moved}")
    source.sql("ALTER ROLE app PASSWORD 'rotated'; INSERT INTO note VALUES (2, 'pending')")
    sides = ("--url", source.url(DATABASE, "app:rotated"), "--to", target.url(DATABASE, "app:throw-away"))

    status = product.json("import", "cutover", "--yes", *sides)
    product.output("import", "finish", "--yes", *sides)

    assert status.keys() >= set(RECORDED["import"]["status_keys"])
    target.sql("INSERT INTO note VALUES (3, 'new')")
    assert target.sql(ROWS).split() == ["1|a", "2|pending", "3|new"]


def test_archiver_reports_the_quarantined_segment_and_continues(state: Path, source: Server) -> None:
    quarantined = state / "damaged-wal" / RECORDED["damaged_segment"]
    source.sql("CREATE TABLE written ()", "postgres")
    source.switch_wal()
    flushed = source.sql("SELECT pg_current_wal_flush_lsn() - '0/0'")

    def reported_files() -> list[str] | None:
        """Ask the archiver as the agent does."""
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as replies:
            connection.settimeout(30)
            connection.connect(str(state / "archiver"))
            connection.sendall(f"status leads 1 {flushed}\n".encode())
            return json.loads(replies.readline()).get("damaged")

    assert wait("the report of damaged WAL", reported_files, timeout=60) == [str(quarantined)]
    assert quarantined.read_bytes().startswith(b"damaged")
