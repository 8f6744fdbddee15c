"""The grants and revocations that leave a role with exactly the privileges of its spec."""

from dataclasses import replace

import pytest

from matriarch.decide.role.facts import Credentials, DatabaseCatalog, DesiredRole, Grant, Relation, Target
from matriarch.decide.role.privileges import missing_objects, privilege_changes

ROLE = DesiredRole(name="r", database="app", attributes={})
SCHEMA = Target("SCHEMA", "s")
TABLE = Target("TABLE", "s", "t")
CATALOG = DatabaseCatalog(
    owner="app",
    may_connect=frozenset(),
    schema_owners={"s": "pg_database_owner", "audit": "matriarch_audit"},
    relations={
        "s": [
            Relation(TABLE, "app"),
            Relation(Target("SEQUENCE", "s", "t_id"), "app", "t"),
            Relation(Target("TABLE", "s", "u"), "migrator"),
            Relation(Target("TABLE", "s", "own"), "r"),
        ],
        "audit": [Relation(Target("TABLE", "audit", "log"), "matriarch_audit")],
    },
    privileges={},
)
USAGE = "GRANT USAGE ON SCHEMA s TO r"


def grant(privileges, *tables, schema="s"):
    return Grant(schema, frozenset(privileges.split()), tables or None)


def statements(catalog=CATALOG, **desired):
    return {change.sql.replace('"', "") for change in privilege_changes(replace(ROLE, **desired), catalog)}


@pytest.mark.parametrize(
    ("grants", "expected"),
    [
        ([grant("SELECT", "t")], {USAGE, "GRANT SELECT ON TABLE s.t TO r", "GRANT SELECT ON SEQUENCE s.t_id TO r"}),
        ([grant("INSERT", "t")], {USAGE, "GRANT INSERT ON TABLE s.t TO r", "GRANT USAGE ON SEQUENCE s.t_id TO r"}),
        ([grant("SELECT", "u"), grant("INSERT", "u")], {USAGE, "GRANT INSERT, SELECT ON TABLE s.u TO r"}),
        ([grant("CREATE")], {"GRANT CREATE, USAGE ON SCHEMA s TO r"}),
        ([grant("SELECT", "own", "missing")], {USAGE}),
        ([grant("SELECT", schema="missing")], set()),
        (
            [grant("UPDATE")],
            {
                USAGE,
                "GRANT UPDATE ON TABLE s.t, s.u TO r",
                "ALTER DEFAULT PRIVILEGES FOR ROLE app IN SCHEMA s GRANT UPDATE ON TABLES TO r",
                "ALTER DEFAULT PRIVILEGES FOR ROLE migrator IN SCHEMA s GRANT UPDATE ON TABLES TO r",
            },
        ),
        (
            [grant("SELECT DELETE CREATE", "log", schema="audit")],
            {"GRANT USAGE ON SCHEMA audit TO r", "GRANT SELECT ON TABLE audit.log TO r"},
        ),
        ([grant("DELETE", "log", schema="audit")], {"GRANT USAGE ON SCHEMA audit TO r"}),
    ],
)
def test_a_grant_covers_only_its_objects(grants, expected):
    assert statements(grants=grants) == expected


@pytest.mark.parametrize(
    ("desired", "expected"),
    [
        ({}, set()),
        ({"grants": [grant("UPDATE DELETE", "t")]}, set()),
        ({"grants": [grant("UPDATE", "t")]}, {"REVOKE DELETE ON TABLE s.t FROM r CASCADE"}),
        (
            {"former_schemas": {"s"}},
            {"REVOKE DELETE, UPDATE ON TABLE s.t FROM r CASCADE", "REVOKE USAGE ON SCHEMA s FROM r CASCADE"},
        ),
    ],
)
def test_other_privileges_are_revoked_only_in_managed_schemas(desired, expected):
    held = {SCHEMA: frozenset({"USAGE"}), TABLE: frozenset({"UPDATE", "DELETE"})}
    assert statements(replace(CATALOG, privileges={"r": held}), **desired) == expected


def test_a_role_with_a_password_gets_connect_if_it_lacks_it():
    credentials = Credentials("r", "secret", b"salt")
    assert statements(credentials=credentials) == {"GRANT CONNECT ON DATABASE app TO r"}
    assert statements(replace(CATALOG, may_connect={"r"}), credentials=credentials) == set()


def test_every_missing_object_is_reported():
    grants = (grant("SELECT", schema="gone"), grant("SELECT", "t", "t_id", "T"), grant("SELECT"))
    assert missing_objects(replace(ROLE, grants=grants), CATALOG) == [
        'schema "gone"',
        'table "s"."t_id"',
        'table "s"."T"',
    ]
