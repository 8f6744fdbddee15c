"""What the undo of a span reverts, what it keeps, and when it stops."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial

import pytest

from tests.sql.command import CommandError, matriarch
from tests.sql.paths import assert_same, back_up_files, erase
from tests.sql.sample import SAMPLES

pytestmark = pytest.mark.timeout(180)

ITEMS = """
    CREATE TABLE item (id serial PRIMARY KEY, name text, stock int);
    CREATE TABLE part (id int PRIMARY KEY, item int REFERENCES item ON DELETE CASCADE);
    INSERT INTO item (name, stock) VALUES ('aa', 1), ('bb', 2), ('cc', 3); INSERT INTO part VALUES (1, 1);
"""
ROWS = "SELECT id, name, stock FROM item ORDER BY id"
ORIGINAL = ["1|aa|1", "2|bb|2", "3|cc|3"]
REVERT = ("--all", "--table", "item", "--apply")


def span(source, script: str, *, schema: str = ITEMS, before: str = ""):
    """Run the script, and return the command with its times."""
    source.create_database()
    source.sql(schema)
    archive = back_up_files(source)
    source.sql(before)
    since = datetime.now(UTC)
    source.sql(script)
    return partial(matriarch, "undo", *archive, "--since", since, "--until", datetime.now(UTC))


def test_columns_and_inserted_rows_are_reverted_only_on_request(source):
    undo = span(
        source,
        """UPDATE item SET name = 'x', stock = 0; DELETE FROM item WHERE id = 1; INSERT INTO item VALUES (4);
           UPDATE item SET id = 30 WHERE id = 3; BEGIN; DELETE FROM item; ROLLBACK; UPDATE item SET name = 'y'""",
    )
    source.sql("INSERT INTO item VALUES (5); UPDATE item SET stock = 9 WHERE id = 2")
    warnings = " ".join(undo(*REVERT)["warnings"])
    assert source.sql(ROWS) == ["1|aa|1", "2|y|9", "4|y|", "5||", "30|y|0"]
    assert all(text in warnings for text in ("public.part", "name (2)", "--delete-inserted"))
    more = ("--table", "part", "--column", "item.name", "--column", "item.id", "--delete-inserted")
    undo(*REVERT, *more)
    assert source.sql(f"{ROWS}; TABLE part") == ["1|aa|1", "2|bb|9", "3|cc|0", "5||", "1|1"]
    source.sql("DELETE FROM part")
    assert undo(*REVERT, *more)["outcome"] == "AlreadyUndone"


@pytest.mark.parametrize(
    ("mistake", "later"),
    [
        ("TRUNCATE item RESTART IDENTITY CASCADE", "INSERT INTO item (name) VALUES ('new')"),
        ("TRUNCATE item RESTART IDENTITY CASCADE; INSERT INTO item (name) VALUES ('new')", ""),
        ("DELETE FROM item; INSERT INTO item VALUES (1, 'new')", ""),
    ],
)
def test_a_new_row_with_an_old_key_stops_the_undo(source, mistake, later):
    undo = span(source, mistake)
    source.sql(later)
    with pytest.raises(CommandError, match="point-in-time recovery with --target-lsn"):
        undo(*REVERT, "--table", "part")
    assert source.sql(f"{ROWS}; TABLE part") == ["1|new|"]


def test_each_table_is_read_before_its_own_lock(source):
    before = """BEGIN; DELETE FROM part; TRUNCATE part; PREPARE TRANSACTION 'first'; UPDATE item SET stock = 7;
                BEGIN; LOCK item; UPDATE item SET stock = 0; PREPARE TRANSACTION 'second'"""
    undo = span(source, "COMMIT PREPARED 'first'; COMMIT PREPARED 'second'", before=before)
    undo(*REVERT, "--table", "part", "--column", "stock", "--database", "shop")
    assert source.sql("SELECT DISTINCT stock FROM item; TABLE part") == ["7", "1|1"]


def test_a_recreated_column_keeps_later_values_and_cuts_no_old_one(source):
    undo = span(source, "ALTER TABLE item DROP name")
    with pytest.raises(CommandError, match=r"item\.name"):
        undo(*REVERT)
    source.sql("ALTER TABLE item ADD name varchar(1)")
    with pytest.raises(CommandError, match="22001"):
        undo(*REVERT)
    source.sql("""ALTER TABLE item DROP name, ADD name text NOT NULL DEFAULT random();
                  UPDATE item SET name = 'later' WHERE id = 2""")
    assert [conflict["kind"] for conflict in undo(*REVERT, "--skip-conflicts")["conflicts"]] == ["Edited"]
    assert source.sql(ROWS) == ["1|aa|1", "2|later|2", "3|cc|3"]


def test_a_converted_column_must_be_named(source):
    undo = span(source, "DELETE FROM item WHERE id = 3; ALTER TABLE item ALTER stock TYPE int USING stock * 100")
    with pytest.raises(CommandError, match=r"item\.stock"):
        undo(*REVERT)
    undo(*REVERT, "--column", "stock")
    assert source.sql(ROWS) == ORIGINAL


def test_a_table_that_was_replaced_by_a_rename(source):
    undo = span(source, "ALTER TABLE item RENAME TO former; CREATE TABLE item (LIKE former INCLUDING ALL)")
    undo(*REVERT)
    assert source.sql(ROWS) == ORIGINAL


def test_no_function_of_the_application_runs_as_a_superuser(source):
    guard = """CREATE FUNCTION ordinary() RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS
                   $$BEGIN ASSERT current_user <> 'postgres'; RETURN true; END$$;
               CREATE INDEX ON item (name) WHERE ordinary()"""
    undo = span(source, "DELETE FROM item WHERE id = 3; UPDATE item SET name = ''", schema=ITEMS + guard)
    undo(*REVERT, "--column", "name")
    assert source.sql(ROWS) == ORIGINAL


def test_partitions_that_were_dropped_truncated_and_left(source):
    partition = "CREATE TABLE item_{0} PARTITION OF item FOR VALUES IN ({0});".format
    schema = f"""CREATE TABLE item (id int PRIMARY KEY, name text, stock int) PARTITION BY LIST (id);
                 {"".join(map(partition, (1, 2, 3, 4)))}
                 INSERT INTO item VALUES (1, 'aa', 1), (2, 'bb', 2), (3, 'cc', 3)"""
    undo = span(source, "DROP TABLE item_1; TRUNCATE item_2; UPDATE item SET id = 4", schema=schema)
    with pytest.raises(CommandError, match="item_1"):
        undo(*REVERT)
    source.sql(partition(1))
    undo(*REVERT, "--column", "id")
    assert source.sql(ROWS) == ORIGINAL


def test_the_list_has_every_removal_and_no_other_ddl(source):
    undo = span(
        source,
        """UPDATE item SET stock = 0; VACUUM FULL item; CREATE INDEX i ON item (name); DROP INDEX i;
           CREATE TEMP TABLE scratch (a text); DROP TABLE scratch; DELETE FROM part; TRUNCATE part; DROP TABLE part;
           BEGIN; SAVEPOINT s; ALTER TABLE item DROP name; COMMIT; BEGIN; DROP TABLE item; ROLLBACK;
           CREATE TABLE brief (a text); DROP TABLE brief;
           \\connect postgres postgres
           CREATE DATABASE other STRATEGY file_copy; DROP DATABASE other""",
    )
    source.sql("TRUNCATE item")
    listing = undo("--limit", 1)
    removals = [
        (r["kind"], r["table"], r["column"]) for transaction in listing["transactions"] for r in transaction["removals"]
    ]
    assert (listing["warnings"], removals) == (
        [],
        [
            ("dropped", "", ""),
            ("dropped", "public.brief", ""),
            ("dropped", "public.item", "name"),
            ("dropped", "public.part", ""),
            ("truncated", "public.part", ""),
        ],
    )
    assert [transaction["rows"] for transaction in undo("--table", "part", "--database", "shop")["transactions"]] == [
        1,
        0,
        0,
    ]
    with pytest.raises(CommandError, match="TableNotFound"):
        undo(*REVERT, "--table", "part")
    with pytest.raises(CommandError, match="BadSpec"):
        undo(*REVERT, "--column", "name")


@pytest.mark.parametrize("sample", SAMPLES, ids=lambda sample: sample.name)
def test_every_sample_database_is_refilled(source, sample):
    sample.create(source)
    # A table without columns is refused, and a row that violates a NOT VALID constraint is a conflict.
    names = source.names("""relkind IN ('r', 'p') AND NOT relispartition AND relpersistence = 'p' AND relnatts > 0
                            AND oid NOT IN (SELECT conrelid FROM pg_constraint WHERE NOT convalidated)""")
    before = source.rows("postgres")
    archive = back_up_files(source)
    since = datetime.now(UTC)
    erase(source)
    matriarch("undo", *archive, "--since", since, *(f"--table={name}" for name in names), "--all", "--apply")
    after = source.rows("postgres")
    assert_same({name: after[name] for name in names}, {name: before[name] for name in names})
    source.sql(sample.writes)
