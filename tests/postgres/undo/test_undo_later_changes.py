"""Later changes that make a key or a value mean something else than it did in the mistake."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Refused

pytestmark = pytest.mark.timeout(240)

LINES = """CREATE TABLE lines (id int PRIMARY KEY, product text, price int);
           INSERT INTO lines SELECT g, 'p' || g, 10 * g FROM generate_series(1, 5) g"""


def test_a_row_that_took_over_a_key_is_left_alone(site):
    site.create(f"{LINES}; CREATE TABLE notes (id int PRIMARY KEY REFERENCES lines); INSERT INTO notes VALUES (1)")
    xid = site.commit("UPDATE lines SET price = 0; INSERT INTO lines VALUES (6), (7), (8); DELETE FROM notes")
    site.commit("SAVEPOINT s; DELETE FROM lines; ROLLBACK TO s; UPDATE lines SET product = 'edited' WHERE id IN (1, 4)")
    site.commit("DELETE FROM lines WHERE id IN (1, 7, 8); INSERT INTO lines VALUES (8)")
    site.sql("VACUUM lines")
    site.commit("""INSERT INTO lines VALUES (1, 'gift', 0);
                   UPDATE lines SET id = -id WHERE id IN (2, 3, 6); UPDATE lines SET id = id + 5 WHERE id < 0""")

    result = site.undo(xid, skip_conflicts=True)

    lines = ["(-1,,)", "(1,gift,0)", "(2,p3,0)", "(3,p2,0)", "(4,edited,40)", "(5,p5,50)", "(8,,)"]
    assert site.rows() == {"lines": lines, "notes": []}
    assert site.conflicts() == {"notes 1 ParentMissing", *(f"lines {n} Deleted" for n in (1, 2, 3, 6, 8))}
    assert (result.reverted, result.unchanged, result.warnings) == (2, 1, ())


def test_an_undo_that_skipped_everything_succeeds_after_the_later_mistake_is_undone(site):
    site.create(LINES)
    before = site.rows()
    first = site.commit("UPDATE lines SET price = 0")
    second = site.commit("SAVEPOINT s; DELETE FROM lines")
    assert [site.undo(xid, skip_conflicts=True).reverted for xid in (first, second, first)] == [0, 5, 5]
    assert site.rows() == before


def with_trigger(table: str, timing: str, body: str) -> str:
    return f"""
        CREATE TABLE {table} (id int PRIMARY KEY, amount int, price int, total int, note text, updated_at timestamptz);
        INSERT INTO {table} SELECT g, 1, 10, 10 FROM generate_series(1, 3) g;
        CREATE FUNCTION {table}() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {body}; RETURN NEW; END$$;
        CREATE TRIGGER derive {timing} ON {table} FOR EACH ROW EXECUTE FUNCTION {table}();"""


def test_a_row_whose_derived_column_would_be_wrong_counts_as_edited(site):
    triggers = {
        "plain": ("BEFORE UPDATE", "NEW.total := NEW.amount * NEW.price"),
        "stamped": ("BEFORE UPDATE", "NEW.updated_at = now(); SELECT NEW.amount * NEW.price INTO NEW.total"),
        "later": ("AFTER UPDATE OF amount, price", "UPDATE later SET total = amount * price WHERE id = NEW.id"),
    }
    site.create("".join(with_trigger(table, *trigger) for table, trigger in triggers.items()))
    xid = site.commit("".join(f"UPDATE {table} SET price = 0;" for table in triggers))
    for table in triggers:
        site.commit(f"UPDATE {table} SET amount = 3 WHERE id = 1; UPDATE {table} SET note = 'kept' WHERE id = 2")
    edited = site.rows()

    assert site.undo(xid).outcome == "Conflicts"
    assert site.rows() == edited
    site.undo(xid, skip_conflicts=True)

    assert site.conflicts() == {f"{table} 1 Edited" for table in triggers}
    for table in triggers:
        rows = site.sql(f"SELECT amount, price, total, note FROM {table} ORDER BY id")
        assert rows == [(3, 0, 0, None), (1, 10, 10, "kept"), (1, 10, 10, None)]


def test_a_trigger_that_records_the_time_of_an_update_causes_no_conflict(site):
    site.create(with_trigger("t", "BEFORE UPDATE", "NEW.updated_at := now()"))
    xid = site.commit("UPDATE t SET price = 0")
    site.commit("UPDATE t SET amount = 3 WHERE id = 1")

    result = site.undo(xid)

    assert (result.outcome, result.conflicts, result.warnings) == ("Applied", (), ())
    assert site.sql("SELECT amount, price FROM t ORDER BY id") == [(3, 10), (1, 10), (1, 10)]


def test_a_derived_column_that_was_added_since_counts_as_an_edit(site):
    site.create(LINES)
    xid = site.commit("UPDATE lines SET price = 0 WHERE id = 1; UPDATE lines SET product = 'wrong' WHERE id = 2")
    site.commit("""
        ALTER TABLE lines ADD tax int; UPDATE lines SET tax = price / 5;
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.tax := NEW.price / 5; RETURN NEW; END';
        CREATE TRIGGER derive BEFORE UPDATE ON lines FOR EACH ROW EXECUTE FUNCTION f()""")
    assert site.undo(xid, skip_conflicts=True).reverted == 1
    assert site.conflicts() == {"lines 1 Edited"}


def test_a_migration_that_keeps_the_type_names_is_refused(site):
    site.create("""
        CREATE TYPE rank AS ENUM ('admin'); CREATE TYPE mood AS ENUM ('ok');
        CREATE TABLE t (id int PRIMARY KEY, ranks rank[], mood mood, price int);
        INSERT INTO t VALUES (1, '{admin}', 'ok', 5);
        ALTER TABLE t ADD fee int DEFAULT 1, ADD a int DEFAULT 1, ADD b int DEFAULT 1;
        ALTER TABLE t ALTER b DROP DEFAULT""")
    xid = site.commit("DELETE FROM t")
    site.commit("""
        ALTER TABLE t ALTER price TYPE int USING price * 100, ALTER fee TYPE int USING fee * 100;
        ALTER TYPE rank RENAME VALUE 'admin' TO 'editor'; ALTER TYPE rank ADD VALUE 'admin';
        ALTER TYPE mood ADD VALUE 'sad'""")
    with pytest.raises(Refused, match=r" ranks, price, fee\."):
        site.undo(xid)


def test_an_edited_row_that_cannot_be_followed_through_a_rewrite_is_a_conflict(site):
    site.create(LINES)
    xid = site.commit("UPDATE lines SET price = 0")
    site.sql("VACUUM FULL lines")
    site.commit("DELETE FROM lines WHERE id = 1; INSERT INTO lines VALUES (1, 'gift', 0)")

    site.undo(xid, skip_conflicts=True)

    assert site.rows() == {"lines": ["(1,gift,0)", "(2,p2,20)", "(3,p3,30)", "(4,p4,40)", "(5,p5,50)"]}
    assert site.conflicts() == {"lines 1 Edited"}


def test_a_database_that_has_become_read_only_is_refused(site):
    site.create(LINES)
    xid = site.commit("DELETE FROM lines")
    site.postgres.sql("ALTER DATABASE app SET default_transaction_read_only = on")
    try:
        with pytest.raises(Refused, match="default_transaction_read_only"):
            site.undo(xid)
    finally:
        site.postgres.sql("ALTER DATABASE app RESET default_transaction_read_only")
    assert site.rows() == {"lines": []}
