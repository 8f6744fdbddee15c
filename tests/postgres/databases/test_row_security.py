"""Row-level security from a spec, as tenants see it."""

from __future__ import annotations

import contextlib

import asyncpg
import pytest

from tests.postgres.databases.server import reason_of
from tests.postgres.databases.tenants import AS_ANN, TABLE, row_security_spec

pytestmark = pytest.mark.timeout(120)


@pytest.fixture
def notes(database):
    assert reason_of(database.attempt(**row_security_spec())) == "WaitingForTables"
    database.sql(TABLE, "SELECT")
    assert database.apply(**row_security_spec()) == ["row security of notes"]
    return database


@pytest.mark.core
def test_a_tenant_cannot_see_or_change_anothers_rows_even_as_the_owner(notes):
    assert notes.sql("SELECT id FROM notes") == []
    assert notes.sql(AS_ANN, "SELECT id FROM notes") == [(1,)]
    assert notes.sql(AS_ANN, "DELETE FROM notes WHERE id = 2 RETURNING id") == []
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        notes.sql(AS_ANN, "INSERT INTO notes VALUES (3, 'bob')")


@pytest.mark.parametrize(
    "drift",
    [
        "ALTER TABLE notes DISABLE ROW LEVEL SECURITY",
        "ALTER TABLE notes NO FORCE ROW LEVEL SECURITY",
        "ALTER POLICY own ON notes USING (true)",
        "ALTER POLICY own ON notes WITH CHECK (true)",
        "ALTER POLICY own ON notes TO reader",
        "CREATE POLICY everything ON notes USING (true)",
        "DROP POLICY own ON notes",
    ],
)
def test_drift_is_corrected(notes, drift):
    notes.sql(drift)
    assert notes.apply(**row_security_spec()) == ["row security of notes"]
    assert notes.sql(AS_ANN, "SELECT id FROM notes") == [(1,)]


def test_a_policy_waits_for_a_renamed_column(notes):
    spec = row_security_spec("account = 'bob'")
    assert reason_of(notes.attempt(**spec)) == "WaitingForTables"
    notes.sql("ALTER TABLE notes RENAME tenant TO account")
    assert notes.apply(**spec) == ["row security of notes"]
    assert notes.sql("SELECT id FROM notes") == [(2,)]


def test_a_changed_policy_is_applied_and_only_an_explicit_entry_ends_the_protection(notes):
    notes.apply(**row_security_spec("id = 2"))
    assert notes.apply() == []
    assert notes.sql("SELECT id FROM notes") == [(2,)]
    notes.apply(rowSecurity=[{"table": "notes", "enabled": False}])
    assert notes.sql("SELECT count(*) FROM notes") == [(2,)]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (row_security_spec("added_later = 1"), "WaitingForTables"),
        (row_security_spec("id IN (TABLE added_later)"), "WaitingForTables"),
        (row_security_spec("tenant = 1"), "StatementFailed"),
        (row_security_spec("true); DROP TABLE notes; SELECT (1"), "StatementFailed"),
        (row_security_spec("true", roles=["missing_role"]), "MissingRole"),
    ],
)
def test_a_policy_that_cannot_be_applied_leaves_the_earlier_one(notes, spec, expected):
    assert reason_of(notes.attempt(**spec)) == expected
    assert notes.sql(AS_ANN, "SELECT id FROM notes") == [(1,)]


def apply_policies(database, *policies):
    named = [{"name": f"policy_{number}", **policy} for number, policy in enumerate(policies)]
    database.apply(rowSecurity=[{"table": "notes", "policies": named}])


def test_a_restrictive_policy_narrows_the_others_and_a_permissive_one_widens_them(notes):
    notes.sql(AS_ANN, "INSERT INTO notes VALUES (3, 'ann')")
    for restrictive, visible in ((False, [(1,), (2,), (3,)]), (True, [(3,)])):
        apply_policies(notes, {"using": "tenant = 'ann'"}, {"using": "id > 1", "restrictive": restrictive})
        assert notes.sql("SELECT id FROM notes ORDER BY id") == visible


def test_with_check_limits_the_writes_and_not_the_reads(notes):
    apply_policies(notes, {"using": "true -- all can read", "withCheck": "tenant = 'ann' -- only ann can write"})
    notes.sql("INSERT INTO notes VALUES (3, 'ann')")
    for write in ("INSERT INTO notes VALUES (4, 'bob')", "UPDATE notes SET tenant = 'bob' WHERE id = 1"):
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            notes.sql(write)
    assert notes.sql("SELECT * FROM notes ORDER BY id") == [(1, "ann"), (2, "bob"), (3, "ann")]


@pytest.mark.parametrize(
    ("policy", "visible", "stored"),
    [
        ({"command": "SELECT", "using": "id = 1"}, [(1,)], [(1, "ann"), (2, "bob")]),
        ({"command": "INSERT", "withCheck": "true"}, [], [(1, "ann"), (2, "bob"), (3, "new")]),
        ({"command": "UPDATE", "using": "id = 1"}, [], [(1, "changed"), (2, "bob")]),
        ({"command": "DELETE", "using": "id = 1"}, [], [(2, "bob")]),
    ],
)
def test_a_policy_for_one_command_allows_no_other(notes, policy, visible, stored):
    apply_policies(notes, policy)
    assert notes.sql("SELECT id FROM notes") == visible
    notes.sql("UPDATE notes SET tenant = 'changed'", "DELETE FROM notes")
    with contextlib.suppress(asyncpg.InsufficientPrivilegeError):
        notes.sql("INSERT INTO notes VALUES (3, 'new')")
    assert notes.sql("SELECT * FROM notes ORDER BY id", user="postgres") == stored


@pytest.mark.parametrize(
    ("roles", "allowed"),
    [(["reader"], {"reader"}), (["app", "reader"], {"app", "reader"}), (["PUBLIC"], {"app", "reader"})],
)
def test_a_policy_applies_only_to_its_roles(notes, roles, allowed):
    notes.sql("GRANT SELECT ON notes TO reader")
    apply_policies(notes, {"using": "true", "roles": roles})
    assert {user for user in ("app", "reader") if notes.sql("SELECT id FROM notes", user=user)} == allowed
