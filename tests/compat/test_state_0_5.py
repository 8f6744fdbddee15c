"""The command continues with what 0.5.0 stored in PostgreSQL servers and in a WAL archive."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from dev.clients.kubectl import wait
from tests.compat.postgres import DATABASE, Server, archiver, background, recorded_server, workspace
from tests.compat.release import V0_5, Checkout

RECORDED = V0_5.read("servers")
ROWS = "SELECT * FROM note ORDER BY id"
product = Checkout()


@pytest.fixture
def state() -> Iterator[Path]:
    with workspace() as folder:
        yield V0_5.unpack("servers", folder)


@pytest.fixture
def source(state: Path) -> Iterator[Server]:
    with recorded_server(state / "source").running() as server:
        yield server


@pytest.fixture
def target(state: Path, source: Server) -> Iterator[Server]:
    """The target of the import, which also has both copies."""
    with recorded_server(state / "target").running() as server:
        moved = f"replace(subconninfo, '{RECORDED['import']['source_socket']}', '{source.data}')"
        server.sql(f"UPDATE pg_subscription SET subconninfo = {moved}", "postgres")
        yield server


def options(state: Path, store: str) -> tuple[object, ...]:
    return "--store", state / store, "--key-file", state / "throw-away.key"


def test_copy_is_refreshed_unattended(source: Server, target: Server) -> None:
    product.output("copy", "--url", source.url(DATABASE, "app"), "--to", target.url("staging", "app"))
    assert target.sql(ROWS, "staging").split() == ["2|b", "3|c", "4|pending"]


def test_scrubbed_copy_is_refreshed_unattended_only_with_a_script(state: Path, source: Server, target: Server) -> None:
    copy = ("copy", "--url", source.url(DATABASE, "app"), "--to", target.url("scrubbed", "app"))

    assert product.run(product.command(*copy)).returncode == 2
    assert target.sql(ROWS, "scrubbed").split() == ["2|hidden", "3|hidden"]

    product.output(*copy, "--scrub", state / "scrub.sql")
    assert target.sql(ROWS, "scrubbed").split() == ["2|hidden", "3|hidden", "4|hidden"]


def test_import_keeps_its_exclusions_and_finishes(source: Server, target: Server) -> None:
    sides = ("--url", source.url(DATABASE), "--to", target.url(DATABASE))

    status = product.json("import", "cutover", "--yes", *sides)
    product.output("import", "finish", "--yes", *sides)

    assert status.keys() >= set(RECORDED["import"]["status_keys"])
    target.sql("INSERT INTO note VALUES (5, 'new')")
    assert target.sql(ROWS).split() == ["2|b", "3|c", "4|pending", "5|new"]
    assert target.sql("TABLE cache") == "pending"  # An unlogged table is copied during the cut-over.
    assert target.sql("SELECT to_regclass('log') IS NULL AND to_regnamespace('provider') IS NULL") == "t"


def test_undo_of_a_span_is_not_repeated(state: Path) -> None:
    """The current archiver also continues the release's archive, because an undo first archives the open segment."""
    server = recorded_server(state / "undone")
    arguments = ("--url", server.url(DATABASE), *options(state, "undone-store"), *RECORDED["undo_arguments"])
    with archiver(server, state / "undone-store", state / "throw-away.key"), server.running():
        assert product.json("undo", *arguments)["outcome"] == "AlreadyUndone"
        assert server.sql(ROWS).split() == ["2|b", "3|c"]


def test_recovery_reaches_a_time_that_only_the_idle_record_covers(state: Path) -> None:
    store = options(state, "idle-store")
    data = state / "data"
    restore = ("restore", *store, "--to-directory", data, "--wal-archive", "--target-time")
    too_late = datetime.fromisoformat(RECORDED["idle"]["until"]) + timedelta(seconds=1)
    assert "[TargetTooLate]" in product.run(product.command(*restore, too_late.isoformat())).stderr

    product.output(*restore, RECORDED["idle"]["covered"])

    with background(product.command("wal", *store, "--directory", data), state / "wal.log", product.environment()):
        wait("the socket of `matriarch wal`", (state / "data.wal").exists, timeout=60)
        with Server(data).running() as server:
            assert server.sql(ROWS).split() == ["2|b", "3|c"]
