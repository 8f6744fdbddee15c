"""Moves that are interrupted, or that run while the source is in use."""

import json
import signal

import pytest

from tests.postgres.move.databases import wait_for_exit
from tests.postgres.move.paused import WAITING, paused_move


@pytest.fixture
def shop(databases):
    """Tables a and b. The load of b waits for advisory lock 1."""
    databases.sqlite("""
        PRAGMA journal_mode = WAL;
        CREATE TABLE a (id INTEGER PRIMARY KEY); CREATE TABLE b (id INTEGER PRIMARY KEY, a INTEGER);
        CREATE TABLE c (id);
        INSERT INTO a VALUES (1), (2); INSERT INTO b VALUES (1, 2); INSERT INTO c VALUES (1);
    """)
    databases.postgres(
        "CREATE FUNCTION pause() RETURNS boolean LANGUAGE sql AS 'SELECT pg_advisory_xact_lock(1); SELECT true'",
        "CREATE TABLE a (id serial PRIMARY KEY)",
        "CREATE TABLE b (id serial PRIMARY KEY, a integer REFERENCES a, CHECK (pause()))",
        "CREATE TABLE c (id integer)",
        "CREATE INDEX ON b (a)",
    )
    return databases


@pytest.mark.parametrize(("number", "exit_code"), [(signal.SIGKILL, -9), (signal.SIGINT, 130), (None, 4)])
def test_an_interrupted_move_leaves_nothing_and_can_run_again(shop, number, exit_code):
    before = shop.server.dump("app")
    with paused_move(shop) as process:
        if number is None:
            shop.postgres(f"SELECT pg_terminate_backend(pid) {WAITING}")
        else:
            process.send_signal(number)
        wait_for_exit(process, exit_code)

    assert shop.server.dump("app") == before
    assert shop.move()["outcome"] == "Moved"
    assert shop.postgres("TABLE b") == [(1, 2)]


def test_writes_during_the_move_are_reported_and_not_mixed_into_the_snapshot(shop):
    with paused_move(shop) as process:
        shop.sqlite("INSERT INTO a VALUES (3); INSERT INTO c VALUES (3)")

    result = json.loads(wait_for_exit(process, 1)[0])

    assert (result["outcome"], result["sourceChanged"]) == ("Moved", True)
    assert shop.postgres("SELECT (SELECT max(id) FROM a), (SELECT max(id) FROM c)") == [(2, 1)]
    assert not shop.move("--replace", "*")["sourceChanged"]
    assert shop.postgres("SELECT (SELECT max(id) FROM a), (SELECT max(id) FROM c)") == [(3, 3)]


def test_a_row_written_to_the_target_after_the_check_is_kept(shop):
    with paused_move(shop, "INSERT INTO c VALUES (99)") as process:
        pass

    assert "[TargetNotEmpty]" in wait_for_exit(process, 1)[1]
    assert shop.postgres("SELECT id FROM c UNION ALL SELECT id FROM a") == [(99,)]
