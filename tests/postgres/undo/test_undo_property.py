"""Run random transactions in two schemas, one of them without the mistake, and compare the schemas after the undo.

UNDO_SEEDS=50 tries more histories.
"""

from __future__ import annotations

import json
import os
from itertools import count
from random import Random

import pytest

from tests.postgres.undo.archived_site import XID

pytestmark = pytest.mark.timeout(240)

SCHEMA = """
    CREATE TABLE users (id int PRIMARY KEY, code int UNIQUE, a int, b int,
        parent int REFERENCES users ON DELETE SET NULL);
    CREATE TABLE posts (id int PRIMARY KEY, code int UNIQUE, a int, b int,
        parent int REFERENCES users ON DELETE CASCADE);
    INSERT INTO users SELECT g, g, 0, 0, nullif(g / 3, 0) FROM generate_series(1, 60) g;
    INSERT INTO posts SELECT g, g, 0, 0, 1 + g * 7 % 60 FROM generate_series(1, 60) g
"""
STATE = """SELECT json_agg(json_build_array(name, r)) FROM (SELECT 'users' AS name, to_json(u) AS r FROM {0}.users u
           UNION ALL SELECT 'posts', to_json(p) FROM {0}.posts p)"""


def random_transaction(random, ids, length):
    """Each statement is a subtransaction, which is rolled back if it violates a constraint."""
    statements = []
    for _ in range(length):
        table = random.choice(("users", "posts"))
        row, code, parent = random.choices(range(1, 80), k=3)
        value = f"{random.choice('ab')} = {random.choice(('NULL', 0, 1, 2))}"
        statement = random.choice(
            (
                f"UPDATE {table} SET {value} WHERE id BETWEEN {row} AND {row + 4}",
                f"UPDATE {table} SET code = {code} WHERE id = {row}",
                f"UPDATE {table} SET parent = {parent}, {value} WHERE id = {row}",
                f"DELETE FROM {table} WHERE id = {row}",
                f"INSERT INTO {table} VALUES (NEW_ID, {random.choice((code, 'NULL'))}, 0, 0, {parent})",
            )
        )
        if "NEW_ID" in statement:
            statement = statement.replace("NEW_ID", str(next(ids)))
        statements.append(f"BEGIN {statement}; EXCEPTION WHEN integrity_constraint_violation THEN END;")
    return f"DO $$BEGIN {' '.join(statements)} END$$"


def changes(old, new):
    return {key: (old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)}


def revert_values(before, after, now):
    """Return what a row should become, and whether one of the mistake's values has been edited since."""
    if now in (before, after):
        return before, False
    if None in (before, after, now):
        return now, True
    edited = any(before[c] != after[c] and now[c] not in (before[c], after[c]) for c in now)
    return {c: before[c] if now[c] == after[c] else now[c] for c in now}, edited


def is_consistent(state):
    rows = {key: row for key, row in state.items() if row}
    codes = [(table, row["code"]) for (table, _), row in rows.items() if row["code"]]
    return len(codes) == len(set(codes)) and all(("users", r["parent"]) in rows for r in rows.values() if r["parent"])


@pytest.mark.parametrize("seed", range(int(os.environ.get("UNDO_SEEDS", "5"))))
def test_the_result_equals_a_history_without_the_mistake(site, seed):
    random = Random(seed)
    ids = count(61)
    site.create(f"{SCHEMA}; CREATE SCHEMA twin; SET search_path = twin; {SCHEMA}")
    with site.client() as execute:

        def state(schema="public"):
            return {(table, row["id"]): row for table, row in json.loads(execute(STATE.format(schema)))}

        def run_in(schema, script):
            old = state(schema)
            execute(f"SET search_path = {schema}; {script}")
            return changes(old, state(schema))

        def run_in_both(transactions):
            """Return the rows on which a transaction's effect depended on the mistake."""
            touched = set()
            for _ in range(transactions):
                script = random_transaction(random, ids, random.randint(1, 4))
                touched |= changes(run_in("public", script), run_in("twin", script)).keys()
            return touched

        assert run_in_both(5) == set()
        mistake = run_in("public", f"BEGIN; {random_transaction(random, ids, 70)}")
        xid = execute(XID)
        execute("COMMIT")
        touched = run_in_both(10 * (seed % 5))
        live = state()
        result = site.undo(xid, skip_conflicts=True)
        undone = state()
        twin = state("twin")

    reported = {(table, int(key)): kind for table, key, kind in map(str.split, site.conflicts())}
    assert len(reported) == result.conflicting_rows
    assert result.reverted == len(changes(live, undone)) > 10
    assert is_consistent(undone)
    assert changes(live, undone).keys() | reported.keys() <= mistake.keys()
    assert changes(undone, twin).keys() <= touched | reported.keys()
    assert touched or not reported
    for key, (before, after) in mistake.items():
        expected, is_edited = revert_values(before, after, live.get(key))
        if reported.get(key) in (None, "Edited", "Deleted"):
            assert (undone.get(key), key in reported) == (expected, is_edited), key
        else:
            assert undone.get(key) == live.get(key), key
            assert not is_consistent(undone | {key: expected}), f"{key} was skipped needlessly"
