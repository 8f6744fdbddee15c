"""What each option of a DatabaseRole lets a client do, and that removing the option takes it away again."""

from __future__ import annotations

import contextlib
import uuid

import asyncpg
import pytest

from matriarch.api.role import DatabaseRole
from matriarch.controller.role.server import Outcome, apply_roles
from matriarch.controller.role.spec import Cluster, desired_role, spec_problem
from matriarch.decide.role.facts import Credentials
from tests.postgres.backup.bed import Postgres, in_loop
from tests.postgres.backup.conftest import short_folder, tools
from tests.postgres.databases.server import Managed
from tests.specs.api_manifests import manifest

__all__ = ["short_folder", "tools"]

pytestmark = pytest.mark.timeout(120)

CLUSTER = Cluster("orders", "prod", "uid", owner="app", database="app", has_members=False, hba_users=set())
SCHEMA = """
CREATE TABLE notes (id serial, body text);
CREATE TABLE salaries (amount int); GRANT SELECT ON salaries TO payroll;
CREATE TABLE secured (id int); ALTER TABLE secured ENABLE ROW LEVEL SECURITY; GRANT SELECT ON secured TO PUBLIC;
CREATE SCHEMA billing; CREATE TABLE billing.notes (id int)
"""
ACTIONS = {
    "select": ("SELECT FROM notes",),
    "insert": ("INSERT INTO notes DEFAULT VALUES",),
    "update": ("UPDATE notes SET body = ''",),
    "delete": ("DELETE FROM notes",),
    "truncate": ("TRUNCATE notes",),
    "read salaries": ("SELECT FROM salaries",),
    "read billing": ("SELECT FROM billing.notes",),
    "set role": ("SET ROLE payroll",),
    "bypass policies": ("SET row_security = off; SELECT FROM secured",),
    "create table": ("CREATE TABLE public.made (); DROP TABLE made",),
    "create role": ("CREATE ROLE made; DROP ROLE made",),
    "create database": ("CREATE DATABASE made", "DROP DATABASE made"),
    "replicate": ("SELECT pg_create_physical_replication_slot('made'); SELECT pg_drop_replication_slot('made')",),
}


@pytest.fixture(scope="module")
def database(tools, short_folder):
    server = Postgres(short_folder / "role-options")
    try:
        server.create().sql("CREATE ROLE app LOGIN", "CREATE ROLE payroll", "CREATE DATABASE app OWNER app")
        managed = Managed(server, "app")
        managed.sql(SCHEMA, "SELECT")
        yield managed
    finally:
        server.stop()


@pytest.fixture
def name():
    return f"role_{uuid.uuid4().hex[:8]}"


def apply(database, name, login, spec):
    """Apply the spec as the controller does, and check that a second pass changes nothing."""
    status = {"status": {"schemas": ["public", "billing"]}}
    role = DatabaseRole.model_validate(manifest("DatabaseRole", {"name": name, **spec}) | status)
    assert spec_problem(role, CLUSTER) is None
    desired = desired_role(role, CLUSTER, Credentials(login, "secret", b"s" * 16) if login else None)
    first = Outcome()
    second = Outcome()
    for outcome in (first, second):
        in_loop(apply_roles(lambda dbname: database.connect(dbname, "postgres"), "app", [desired], {name: outcome}))
    assert (first.failure, first.missing, second.changes) == (None, [], [])


async def permitted_actions(database, login):
    session = await asyncpg.connect(database.server.url("app", login))
    permitted = set()
    try:
        for action, statements in ACTIONS.items():
            with contextlib.suppress(asyncpg.InsufficientPrivilegeError):
                for statement in (*statements, "RESET ROLE"):
                    await session.execute(statement)
                permitted.add(action)
    finally:
        await session.close()
    return permitted


@pytest.mark.parametrize("suffix", ["", "_login_a"], ids=["initial", "rotated"])
@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"createDatabase": True}, {"create database"}),
        ({"createRole": True}, {"create role"}),
        ({"replication": True}, {"replicate"}),
        ({"bypassRowSecurity": True}, {"bypass policies"}),
        ({"memberOf": ["payroll"]}, {"set role", "read salaries"}),
        ({"memberOf": ["payroll"], "inherit": False}, {"set role"}),
        ({"preset": "read-only"}, {"select", "read salaries"}),
        ({"preset": "read-only", "schemas": ["billing"]}, {"read billing"}),
        ({"preset": "read-write"}, {"select", "insert", "update", "delete", "read salaries"}),
        ({"preset": "backup", "inherit": False}, {"select", "read salaries", "read billing", "bypass policies"}),
        ({"grants": [{"tables": ["notes"], "privileges": ["SELECT", "TRUNCATE"]}]}, {"select", "truncate"}),
        ({"grants": [{"tables": ["notes"], "privileges": ["INSERT"]}]}, {"insert"}),
        ({"grants": [{"schema": "billing", "tables": ["notes"], "privileges": ["SELECT"]}]}, {"read billing"}),
        ({"grants": [{"privileges": ["CREATE"]}]}, {"create table"}),
    ],
)
def test_an_option_permits_exactly_its_actions_until_it_is_removed(database, name, suffix, spec, expected):
    login = name + suffix
    apply(database, name, login, spec)
    assert in_loop(permitted_actions(database, login)) == expected
    apply(database, name, login, {})
    assert in_loop(permitted_actions(database, login)) == set()


def test_switching_inherit_off_applies_to_an_existing_membership(database, name):
    apply(database, name, name, {"memberOf": ["payroll"]})
    apply(database, name, name, {"memberOf": ["payroll"], "inherit": False})
    assert in_loop(permitted_actions(database, name)) == {"set role"}


@pytest.mark.parametrize(
    ("spec", "error"),
    [
        ({"login": False}, asyncpg.InvalidAuthorizationSpecificationError),
        ({"connectionLimit": 0}, asyncpg.TooManyConnectionsError),
    ],
)
def test_a_limit_on_logins_also_applies_to_the_login_role_of_a_rotation(database, name, spec, error):
    login = f"{name}_login_a"
    apply(database, name, login, {})
    assert database.sql("SELECT current_user", user=login) == [(name,)]
    apply(database, name, login if spec.get("login", True) else None, spec)
    for user in (name, login):
        with pytest.raises(error):
            database.sql("SELECT", user=user)
