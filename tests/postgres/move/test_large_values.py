"""Values of many megabytes move in bounded memory, and are still checked and verified."""

import contextlib
import hashlib
import subprocess
import sys

import apsw
import pytest

from tests.postgres.move.databases import command_environment, summarize_findings

# A child's peak memory starts at that of its parent, so a small process starts the command.
MEASURE = """import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=sys.stderr)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss * 1024)"""
LONG = "é🐘\\\n\tx" * 600_000


def insert(databases, *rows):
    with contextlib.closing(apsw.Connection(str(databases.path))) as connection, connection:
        connection.executemany(f"INSERT INTO t VALUES ({', '.join('?' * len(rows[0]))})", rows)


@pytest.mark.timeout(600)
@pytest.mark.parametrize(("kind", "layout"), [("bytea", ""), ("text", "WITHOUT ROWID"), ("jsonb", "")])
def test_a_value_of_200_mb_needs_at_most_three_times_its_size(databases, kind, layout):
    value = '"🐘'.encode() + b"abcdefgh\\n" * 20_000_000 + b'"'
    databases.sqlite(f"CREATE TABLE t (id INTEGER PRIMARY KEY, v) {layout}")
    insert(databases, (1, value))
    if kind != "bytea":
        databases.sqlite("UPDATE t SET v = CAST(v AS TEXT)")
    databases.postgres(f"CREATE TABLE t (id int, v {kind})")

    peak = int(
        subprocess.check_output(
            [sys.executable, "-c", MEASURE, *databases.command], env=command_environment(), timeout=500
        )
    )

    print(f"peak memory: {peak / 1e6:.0f} MB")
    assert peak <= 3 * len(value)
    stored = "v" if kind == "bytea" else "v::text"
    assert databases.postgres(f"SELECT md5({stored}) FROM t") == [(hashlib.md5(value).hexdigest(),)]
    databases.path.unlink()


@pytest.mark.parametrize("encoding", [pytest.param("UTF-8", marks=pytest.mark.core), "UTF-16le"])
def test_large_and_small_rows_mix_and_a_changed_byte_is_found(databases, encoding):
    databases.sqlite(f"PRAGMA encoding = '{encoding}'; CREATE TABLE t (id INTEGER, body TEXT, data BLOB, doc JSON)")
    rows = [(number, "small", b"\0", "{}") for number in range(9000)]
    rows[5000:5003] = [
        (5000, LONG, LONG.encode(), None),
        (5001, None, b"", f'["{"x" * 5_000_000}"]'),
        (5002, "", None, "1"),
    ]
    insert(databases, *rows)

    assert databases.move("--create-schema")["verified"]

    assert hash(tuple(databases.postgres("TABLE t ORDER BY id"))) == hash(tuple(rows))
    assert databases.move()["outcome"] == "AlreadyMoved"
    databases.postgres("UPDATE t SET data = set_byte(data, 4000000, 0) WHERE id = 5000")
    assert summarize_findings(databases.move(exit_code=1)["problems"]) == {("TargetNotEmpty", "t", None)}


@pytest.mark.core
def test_the_check_names_large_values_that_cannot_move(databases):
    databases.sqlite("CREATE TABLE t (body, doc, code)")
    insert(databases, (LONG + "\0", LONG, LONG), (LONG.encode() + b"\xc3", f'{{"a":"{"x" * 5_000_000}","a":1}}', "a"))
    databases.postgres("CREATE TABLE t (body text, doc jsonb, code varchar(3))")

    assert summarize_findings(databases.move(exit_code=1)["problems"]) == {
        ("NulCharacter", "t", "body", 1),
        ("InvalidValue", "t", "doc", 1),
        ("TooLong", "t", "code", 1),
        ("InvalidUtf8", "t", "body", 2),
        ("ValueChanged", "t", "doc", 2),
    }
