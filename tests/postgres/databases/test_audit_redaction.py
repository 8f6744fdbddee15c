"""No schema change puts the values of a redacted column into the audit log, before or after the operator sees it."""

from __future__ import annotations

import asyncio
import json
import re

import pytest

from tests.postgres.backup.bed import in_loop, local_store, make_backup, restore_backup
from tests.postgres.databases.server import Managed

pytestmark = pytest.mark.timeout(240)

# `other` has a column of the same name, so the name in `redact` never becomes unknown.
AUDIT = {"tables": ["t", "other"], "redact": ["secret"]}
TABLE = "CREATE TABLE t (gone int, id int, name text, secret text)"
LAYOUTS = {
    "plain": f"{TABLE}; ALTER TABLE t DROP gone",
    "partitioned": f"""
        {TABLE} PARTITION BY LIST (id); ALTER TABLE t DROP gone;
        CREATE TABLE middle PARTITION OF t DEFAULT PARTITION BY LIST (id);
        CREATE TABLE leaf (secret text, name text, id int); ALTER TABLE middle ATTACH PARTITION leaf DEFAULT""",
}
RENAME = "ALTER TABLE t RENAME secret TO hash"
REPLACE = "ALTER TABLE t DROP secret, ADD hash text"  # how Prisma renames a field
READD = "ALTER TABLE t DROP secret; ALTER TABLE t ADD secret text"
SWAP = f"{RENAME}; ALTER TABLE t RENAME name TO secret; ALTER TABLE t RENAME hash TO name"
CHANGES = {  # the migration, and the table and column that have the secrets after it
    "rename": (RENAME, "t", "hash"),
    "odd name": ('ALTER TABLE t RENAME secret TO "A,\'b"', "t", '"A,\'b"'),
    "table too": (f"{RENAME}; ALTER TABLE t RENAME TO u", "u", "hash"),
    "swap": (SWAP, "t", "name"),
    "name reused": (f"{RENAME}; ALTER TABLE t ADD secret text", "t", "hash"),
    "retype": (f"ALTER TABLE t ALTER secret TYPE varchar(99) USING secret || '!'; {RENAME}", "t", "hash"),
    "replace": (REPLACE, "t", "hash"),
    "re-add": (READD, "t", "secret"),
    "re-add and swap": (f"{READD}; {SWAP}", "t", "name"),
    "copy": ("ALTER TABLE t ADD hash text; UPDATE t SET hash = secret; ALTER TABLE t DROP secret", "t", "hash"),
    "key": (f"{RENAME}; ALTER TABLE t ADD PRIMARY KEY (id, hash)", "t", "hash"),
    "public": (f"GRANT ALL ON t TO PUBLIC; {REPLACE}", "t", "hash"),
}
MOVE = "UPDATE t SET hash = secret, secret = NULL"
MOVES = {  # the migration, and the column that has the secrets after it
    "at once": (MOVE, "hash"),
    "in two steps": ("UPDATE t SET hash = secret; UPDATE t SET secret = 'moved'", "hash"),
    "then renamed": (f"{MOVE}; ALTER TABLE t RENAME hash TO digest", "digest"),
    "short": (f"UPDATE t SET secret = '1'; {MOVE}", "hash"),
    "without a trigger": ("ALTER TABLE t ALTER hash TYPE text USING secret; UPDATE t SET secret = NULL", "hash"),
}


def create(database, layout=LAYOUTS["plain"], **spec):
    database.sql(layout, "CREATE TABLE other (secret text)")
    database.apply(audit=AUDIT, **spec)
    database.sql("INSERT INTO t VALUES (1, 'ann', 'hunter1')")


def last_logged_value(database, *statements):
    """Run the statements, check the whole log for secrets, and return the last entry's new values."""
    rows = database.sql(*statements, "SELECT new_values, l::text FROM audit.audit_log l ORDER BY id")
    assert not [entry for _, entry in rows if "hunter" in entry]
    return json.loads(rows[-1][0])


def write(table, column):
    return f"""UPDATE {table} SET {column} = 'hunter2'; DELETE FROM {table};
               INSERT INTO {table} (id, {column}) VALUES (2, 'hunter3')"""


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("change", CHANGES)
def test_a_migration_exposes_nothing(database, layout, change):
    migration, table, column = CHANGES[change]
    create(database, LAYOUTS[layout])
    assert last_logged_value(database, f"{migration}; {write(table, column)}")["id"] == 2
    for audit in (AUDIT, {**AUDIT, "tables": [table, "other"]}):
        assert {item.verdict.reason for item in database.attempt(audit=audit).pending} <= {"WaitingForTables"}
        assert last_logged_value(database, write(table, column))["id"] == 2


@pytest.mark.parametrize(("before", "after"), [(SWAP, "SELECT"), ("SELECT", SWAP)], ids=["before", "after"])
def test_a_logical_restore_keeps_the_redaction_without_the_operator(database, target, tmp_path, before, after):
    create(database)
    last_logged_value(database, before)
    store = local_store(tmp_path / "store")
    make_backup(store, database.server)
    restore_backup(store, target)
    assert last_logged_value(Managed(target, database.name), after, write("t", "name"))["id"] == 2


def test_a_hypertable_keeps_the_redaction_in_old_and_new_chunks(preloaded):
    spec = {"extensions": [{"name": "timescaledb"}]}
    preloaded.apply(**spec)
    create(
        preloaded,
        f"{LAYOUTS['plain']}; SELECT create_hypertable('t', by_range('id', 1)); INSERT INTO t VALUES (0)",
        **spec,
    )
    last_logged_value(preloaded, "ALTER TABLE t ADD copy text")
    preloaded.apply(audit=AUDIT, **spec)
    last_logged_value(
        preloaded, "UPDATE t SET copy = secret, secret = NULL; UPDATE t SET name = NULL; ALTER TABLE t DROP copy"
    )
    assert last_logged_value(preloaded, RENAME, write("t", "hash")) == {"id": 2, "name": None, "hash": "[redacted]"}


def test_a_transaction_that_is_older_than_the_rename_exposes_nothing(database):
    async def run():
        async with database.connect(database.name, "app") as old, database.connect(database.name, "app") as migration:
            await old.execute("SET search_path = public; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            await migration.execute(f"SET search_path = public; {SWAP}")
            await old.execute(f"{write('t', 'name')}; COMMIT")

    create(database)
    in_loop(run())
    assert last_logged_value(database)["id"] == 2


def test_lost_marks_hide_every_column(database):
    create(database)
    entry = last_logged_value(database, "REVOKE ALL ON t FROM matriarch_audit", SWAP, write("t", "name"))
    assert set(entry.values()) == {"[redacted]"}


def test_a_renamed_column_is_logged_at_once_and_a_new_one_after_the_next_pass(database):
    create(database)
    entry = last_logged_value(
        database, "ALTER TABLE t ADD age int; ALTER TABLE t RENAME name TO nick; UPDATE t SET age = 30"
    )
    assert entry == {"id": 1, "nick": "ann", "secret": "[redacted]", "age": "[redacted]"}
    assert database.apply(audit=AUDIT) == []
    assert last_logged_value(database, "UPDATE t SET age = 31, secret = NULL")["age"] == 31


def test_a_table_without_redacted_columns_logs_a_new_column_at_once(database):
    database.sql("CREATE TABLE t (id int)")
    database.apply(audit={"tables": ["t"]})
    assert last_logged_value(database, "ALTER TABLE t ADD age int; INSERT INTO t VALUES (1, 30)")["age"] == 30


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("seen_before", [False, True], ids=["same migration", "later migration"])
@pytest.mark.parametrize("move", MOVES)
def test_a_moved_value_stays_redacted_before_and_after_the_next_pass(database, layout, seen_before, move):
    migration, column = MOVES[move]
    create(database, LAYOUTS[layout])
    database.sql("ALTER TABLE t ADD hash text DEFAULT 'none', ADD age int")
    if seen_before:
        database.apply(audit=AUDIT)
    last_logged_value(database, migration, "UPDATE t SET name = 'bob'", write("t", column))
    database.apply(audit=AUDIT)
    assert last_logged_value(database, write("t", column), "UPDATE t SET age = 30")["age"] == 30


def test_a_converted_value_stays_redacted_if_the_migration_empties_the_original(database):
    create(database)
    last_logged_value(database, "ALTER TABLE t ADD hash text; UPDATE t SET hash = left(secret, 6), secret = NULL")
    database.apply(audit=AUDIT)
    assert last_logged_value(database, "UPDATE t SET name = 'bob'")["hash"] == "[redacted]"


def test_two_transactions_move_values_into_the_same_column(database):
    async def run():
        async with database.connect(database.name, "app") as first, database.connect(database.name, "app") as second:
            move = "UPDATE public.t SET hash = secret, secret = NULL WHERE id = "
            await first.execute(f"BEGIN; {move} 1")
            waiting = asyncio.create_task(second.execute(f"{move} 2"))
            while not await first.fetchval("SELECT count(*) FROM pg_locks WHERE NOT granted"):
                assert not waiting.done()
            await first.execute("COMMIT")
            assert await waiting == "UPDATE 1"

    create(database)
    database.sql("INSERT INTO t VALUES (2, 'bob', 'hunter2')", "ALTER TABLE t ADD hash text")
    database.apply(audit=AUDIT)
    in_loop(run())
    assert last_logged_value(database, "UPDATE t SET name = NULL")["hash"] == "[redacted]"


@pytest.mark.core
def test_the_spec_may_get_the_new_name_before_the_migration(database):
    create(database)
    audit = {**AUDIT, "redact": ["hash"]}
    database.attempt(audit=audit)
    last_logged_value(database, write("t", "secret"), RENAME, write("t", "hash"))
    database.apply(audit=audit)
    assert last_logged_value(database, "UPDATE t SET name = 'bob'") == {"id": 2, "name": "bob", "hash": "[redacted]"}


@pytest.mark.core
def test_withheld_columns_are_logged_once_the_replacement_is_listed(database):
    create(database)
    assert last_logged_value(database, f"{REPLACE}, ADD age int", "UPDATE t SET age = 30")["age"] == "[redacted]"
    database.apply(audit={**AUDIT, "redact": ["secret", "hash"]})
    assert last_logged_value(database, "UPDATE t SET hash = 'hunter2'")["age"] == 30


def test_the_reported_statement_releases_withheld_columns(database):
    create(database)
    database.sql("ALTER TABLE t DROP secret, ADD age int")
    (pending,) = database.attempt(audit=AUDIT).pending
    assert (
        last_logged_value(database, re.search("GRANT .*;", pending.verdict.message)[0], "UPDATE t SET age = 30")["age"]
        == 30
    )
    assert database.apply(audit=AUDIT) == []


@pytest.mark.parametrize("redact", [[], ["name"]])
def test_a_column_that_leaves_the_list_is_logged_again(database, redact):
    create(database)
    database.sql("DELETE FROM t")
    database.apply(audit={**AUDIT, "redact": redact})
    assert last_logged_value(database, "INSERT INTO t VALUES (1, 'ann', 'open')")["secret"] == "open"


@pytest.mark.parametrize("seen_missing", [False, True])
def test_a_rebuilt_table_exposes_nothing(database, seen_missing):
    create(database)
    database.sql("CREATE TABLE rebuilt AS SELECT id, name, secret AS hash FROM t", "DROP TABLE t")
    if seen_missing:
        database.attempt(audit=AUDIT)
    database.sql("ALTER TABLE rebuilt RENAME TO t")
    for _ in range(2):
        pending = database.attempt(audit=AUDIT).pending
        last_logged_value(database, write("t", "hash"))
        assert pending
    database.apply(audit={**AUDIT, "redact": ["secret", "hash"]})
    assert last_logged_value(database, write("t", "hash"))["id"] == 2


def test_a_backfilled_copy_stays_redacted_when_the_application_switches_to_it(database):
    create(database)
    last_logged_value(database, "ALTER TABLE t ADD hash text, ADD note text; UPDATE t SET hash = secret, note = 'open'")
    database.apply(audit=AUDIT)
    assert (
        last_logged_value(database, "UPDATE t SET hash = 'hunter2'; UPDATE t SET secret = NULL, id = 2")["note"]
        == "open"
    )


def test_a_column_that_matches_by_chance_stays_logged(database):
    create(database)
    database.sql("ALTER TABLE t ADD note text")
    database.apply(audit=AUDIT)
    last_logged_value(database, "UPDATE t SET note = 'open'; UPDATE t SET note = secret")
    database.apply(audit=AUDIT)
    assert last_logged_value(database, "INSERT INTO t (note) VALUES ('open')")["note"] == "open"


def test_a_value_inside_a_newer_column_is_redacted(database):
    create(database)
    database.sql("ALTER TABLE t ADD j jsonb, ADD a text[], ADD l text GENERATED ALWAYS AS (lower(secret)) STORED")
    database.apply(audit=AUDIT)
    entry = last_logged_value(
        database,
        "UPDATE t SET secret = 'hunter-ONE'",
        "UPDATE t SET j = jsonb_build_object('password', secret), a = ARRAY[secret]",
    )
    assert entry["name"] == "ann"
