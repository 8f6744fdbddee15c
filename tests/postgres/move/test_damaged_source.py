"""SQLite reads some damaged pages without an error, and returns too few rows or the wrong ones."""

from contextlib import closing

import apsw
import pytest

PAGE = 4096
LEAF = 4 * PAGE  # the offset of a page in the middle of the table `events`


@pytest.mark.parametrize("damage", ["flipped-bit", "misplaced-page"])
def test_a_damaged_table_is_refused_until_it_is_skipped(databases, damage):
    databases.sqlite("""
        CREATE TABLE events (id int, note text);
        WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000)
        INSERT INTO events SELECT i, 'hello' FROM n;
        CREATE TABLE intact AS SELECT 1 AS id
    """)
    data = bytearray(databases.path.read_bytes())
    if damage == "flipped-bit":
        data[LEAF + 3] ^= 1  # in the page's number of rows
    else:
        data[LEAF : LEAF + PAGE] = data[LEAF - PAGE : LEAF]
    databases.path.write_bytes(data)

    for options in ([], ["--dry-run"]):
        assert "[Corrupt]" in databases.run("--create-schema", *options, exit_code=1)[1]
    assert databases.postgres("SELECT to_regclass('events')") == [(None,)]
    assert databases.move("--create-schema", "--skip", "events")["verified"]


def test_a_file_that_ends_within_its_last_page_is_refused(databases):
    databases.sqlite("CREATE TABLE files (content blob); INSERT INTO files VALUES (randomblob(50000))")
    databases.path.write_bytes(databases.path.read_bytes()[:-1500])
    assert "truncated" in databases.run("--create-schema", exit_code=1)[1]


@pytest.mark.parametrize(
    "definition",
    [
        "CREATE INDEX by_note ON events (note COLLATE backwards)",
        "ALTER TABLE events ADD shouted text AS (shout(note)) NOT NULL",
    ],
    ids=["collation", "function"],
)
def test_a_table_that_needs_the_application_is_checked_too(databases, definition):
    with closing(apsw.Connection(str(databases.path))) as application:
        application.create_collation("backwards", lambda a, b: (a < b) - (a > b))
        application.create_scalar_function("shout", str.upper, deterministic=True)
        application.execute(f"""
            CREATE TABLE events (id int, note text);
            WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000)
            INSERT INTO events SELECT i, 'n' || i FROM n;
            {definition}
        """)
    databases.postgres("CREATE TABLE events (id int, note text, shouted text GENERATED ALWAYS AS (upper(note)) STORED)")
    intact = databases.path.read_bytes()
    damaged = bytearray(intact)
    damaged[LEAF + 3] ^= 1
    databases.path.write_bytes(damaged)
    assert "[Corrupt]" in databases.run(exit_code=1)[1]

    databases.path.write_bytes(intact)
    assert databases.move()["verified"]
    assert databases.postgres("SELECT count(DISTINCT note) FROM events") == [(3000,)]


@pytest.mark.parametrize("page_is_in_wal", [False, True], ids=["truncated", "interrupted-checkpoint"])
def test_a_partial_last_page_must_be_in_the_wal(databases, page_is_in_wal):
    with closing(apsw.Connection(str(databases.path))) as application:
        application.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        application.execute("CREATE TABLE files (content blob); INSERT INTO files VALUES (randomblob(50000))")
        application.pragma("journal_mode", "wal")
        application.execute("CREATE TABLE later (id int)")
        if page_is_in_wal:
            application.execute("UPDATE files SET content = randomblob(50000)")
        rows = application.execute("SELECT content FROM files").fetchall()
    databases.path.write_bytes(databases.path.read_bytes()[:-1500])
    if page_is_in_wal:
        databases.move("--create-schema")
        assert databases.postgres("SELECT content FROM files") == rows
    else:
        assert "truncated" in databases.run("--create-schema", exit_code=1)[1]
