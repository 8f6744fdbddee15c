"""Moves that load rows while they check them, and the targets for which the whole check must come first."""

import signal

import pytest

from tests.postgres.move.databases import summarize_findings, wait_for_exit
from tests.postgres.move.paused import paused_move

ROWS = 3000  # several batches
SESSIONS = "FROM pg_stat_activity WHERE application_name = 'matriarch move'"


@pytest.fixture
def notes(databases):
    """Tables a, b and c, whose JSON the check parses in a second session."""
    for name in "abc":
        databases.sqlite(f"""
            CREATE TABLE {name} (id INTEGER PRIMARY KEY, size, body TEXT);
            WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {ROWS})
            INSERT INTO {name} SELECT i, i, json_object('id', i, 'text', hex(zeroblob(200))) FROM n
        """)
        databases.postgres(f"CREATE TABLE {name} (id serial PRIMARY KEY, size integer CHECK (size > 0), body jsonb)")
    databases.postgres("ALTER TABLE b ADD FOREIGN KEY (id) REFERENCES a", "CREATE INDEX ON b (size)")
    return databases


@pytest.mark.parametrize("first_size", [1, -1], ids=["accepted", "rejected-by-the-server"])
def test_a_late_problem_undoes_the_load_and_all_problems_are_listed_once(notes, first_size):
    notes.sqlite(f"""
        UPDATE b SET size = {first_size} WHERE id = 1;
        UPDATE b SET size = 'large' WHERE id IN (1500, {ROWS});
        UPDATE c SET body = '{{' WHERE id = 7
    """)
    before = notes.server.dump("app")

    result = notes.move(exit_code=1)

    assert summarize_findings(result["problems"]) == {
        ("WrongType", "b", "size", 1500, ROWS),
        ("InvalidValue", "c", "body", 7),
    }
    assert [table["rows"] for table in result["tables"]] == [ROWS] * 3
    assert notes.server.dump("app") == before
    assert notes.postgres("SELECT pg_relation_size('a'), pg_relation_size('b')") == [(0, 0)]


def test_a_problem_does_not_advance_the_sequence_of_a_default(notes):
    notes.postgres("ALTER TABLE a ADD number serial")
    notes.sqlite("UPDATE c SET size = 'large' WHERE id = 7")

    assert notes.move(exit_code=1)["outcome"] == "CheckFailed"
    assert notes.postgres("SELECT nextval('a_number_seq')") == [(1,)]


def test_a_domain_that_reads_a_moved_table_does_not_wait_for_the_load(notes):
    notes.postgres(
        "CREATE FUNCTION is_free(int) RETURNS bool RETURN NOT EXISTS (SELECT FROM a WHERE id = -$1)",
        "CREATE DOMAIN free AS integer CHECK (is_free(VALUE))",
        "ALTER TABLE c ALTER size TYPE free",
    )
    assert notes.move()["verified"]


def test_one_connection_is_enough(notes):
    notes.server.sql("ALTER DATABASE app CONNECTION LIMIT 1")
    assert notes.move()["verified"]


@pytest.mark.parametrize(("fault", "exit_code"), [("second-session-ends", 4), ("cancelled", 130)])
def test_an_interruption_with_two_sessions_leaves_nothing(notes, fault, exit_code):
    notes.postgres(
        "CREATE FUNCTION pause() RETURNS boolean LANGUAGE sql AS 'SELECT pg_advisory_xact_lock(1); SELECT true'",
        "ALTER TABLE b ADD CHECK (pause())",
    )
    before = notes.server.dump("app")
    with paused_move(notes) as process:
        if fault == "cancelled":
            process.send_signal(signal.SIGTERM)
            process.wait(60)
        else:
            assert notes.postgres(f"SELECT pg_terminate_backend(pid, 30000) {SESSIONS} AND backend_xid IS NULL") == [
                (True,)
            ]

    wait_for_exit(process, exit_code)
    assert notes.server.dump("app") == before
