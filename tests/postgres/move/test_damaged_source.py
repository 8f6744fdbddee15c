"""SQLite reads some damaged pages without an error, and returns too few rows or the wrong ones."""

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

    for options in ([], ["--check"]):
        assert "[Corrupt]" in databases.run("--create-schema", *options, exit_code=1)[1]
    assert databases.postgres("SELECT to_regclass('events')") == [(None,)]
    assert databases.move("--create-schema", "--skip", "events")["verified"]


def test_a_file_that_ends_within_its_last_page_is_refused(databases):
    databases.sqlite("CREATE TABLE files (content blob); INSERT INTO files VALUES (randomblob(50000))")
    databases.path.write_bytes(databases.path.read_bytes()[:-1500])
    assert "truncated" in databases.run("--create-schema", exit_code=1)[1]
