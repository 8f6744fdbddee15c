"""What is planned for a Database, and as which role. tests/postgres/databases runs the statements."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.decide.database.audit import plan_audit
from matriarch.decide.database.contents import plan_contents, plan_init
from matriarch.decide.database.desired import Audit, DesiredDatabase, Extension, Policy, RowSecurity, Schema, TableName
from matriarch.decide.database.facts import (
    AuditLog,
    AuditTrigger,
    AvailableExtension,
    DatabaseFacts,
    ExistingDatabase,
    ExistingPolicy,
    Role,
    ServerFacts,
    Table,
)
from matriarch.decide.database.plan import Change
from matriarch.decide.database.row_security import plan_row_security
from matriarch.decide.database.server import plan_server
from matriarch.postgres.managed_objects import AUDIT_OWNER, AUDIT_WRITER, INIT_MARK, owner_login

NOTES = TableName.parse("notes")
OTHER = TableName.parse("other")
DESIRED = DesiredDatabase("shop", "app", "app")
ORDINARY = Role(login=True, superuser=False)
SERVER = ServerFacts(
    {"app": ORDINARY, "ann": ORDINARY, "admin": Role(login=True, superuser=True)},
    ExistingDatabase("ann", "C", icu=False),
)
TABLE = Table(row_security=False, forced=False, policies={}, columns=("id", "secret"), primary_key=("id",))
FACTS = DatabaseFacts(
    schemas={"public": "ann"},
    extensions={},
    libraries=(),
    session_libraries=(),
    cron_database=None,
    pgaudit_log=None,
    tables={NOTES: TABLE},
    audit_triggers=(),
    audit_log=None,
)
POLICY = Policy("p", using="a")
AUDIT = Audit(tables=(NOTES,), redact=("secret",))
ROW_TRIGGER = AuditTrigger(
    NOTES,
    "matriarch_audit",
    "audit",
    29,  # pg_trigger.tgtype: for each row, after INSERT, DELETE or UPDATE
    ("notes", "app.user_id", "secret", "", "id", "", "secret"),
    unconditional=True,
    inherited=False,
)
TRUNCATE_TRIGGER = replace(ROW_TRIGGER, name="matriarch_audit_truncate", events=32)


def outline(plan):
    """Return the subject of each change, and the reason for each subject that has to wait."""
    return [item.subject if isinstance(item, Change) else item.verdict.reason for item in plan]


def statements(plan):
    return [sql.replace('"', "").replace("\n", "") for change in plan for sql in change.statements]


def plan_policies(*entries, table=TABLE):
    return plan_row_security(replace(DESIRED, row_security=entries), SERVER, replace(FACTS, tables={NOTES: table}))


@pytest.mark.parametrize(
    ("options", "clauses"),
    [
        ({}, "AS PERMISSIVE FOR ALL TO PUBLIC USING (a)"),
        ({"restrictive": True}, "AS RESTRICTIVE FOR ALL TO PUBLIC USING (a)"),
        ({"roles": ("ann", "app")}, "AS PERMISSIVE FOR ALL TO ann, app USING (a)"),
        ({"command": "UPDATE", "with_check": "b"}, "AS PERMISSIVE FOR UPDATE TO PUBLIC USING (a) WITH CHECK (b)"),
    ],
)
def test_a_policy_is_forced_and_its_sql_runs_as_the_owner(options, clauses):
    (change,) = plan_policies(RowSecurity(NOTES, (replace(POLICY, **options),)))
    assert change.as_owner
    assert statements([change])[:2] == [
        "ALTER TABLE public.notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
        f"CREATE POLICY p ON public.notes {clauses}",
    ]


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ([RowSecurity(NOTES, ()), RowSecurity(OTHER, ())], []),
        ([RowSecurity(NOTES, (POLICY,)), RowSecurity(OTHER, (POLICY,))], ["row security of notes", "WaitingForTables"]),
        ([RowSecurity(NOTES, (replace(POLICY, roles=("missing",)),))], ["MissingRole"]),
    ],
)
def test_a_missing_table_or_role_delays_only_its_own_policies(entries, expected):
    assert outline(plan_policies(*entries)) == expected


@pytest.mark.parametrize(
    ("policies", "switch"),
    [((POLICY,), "ENABLE ROW LEVEL SECURITY, FORCE"), ((), "DISABLE ROW LEVEL SECURITY, NO FORCE")],
)
def test_a_policy_that_the_operator_did_not_create_is_dropped(policies, switch):
    table = replace(TABLE, row_security=True, forced=True, policies={"p": ExistingPolicy("", "(true)")})
    assert statements(plan_policies(RowSecurity(NOTES, policies), table=table))[:2] == [
        f"ALTER TABLE public.notes {switch} ROW LEVEL SECURITY",
        "DROP POLICY IF EXISTS p ON public.notes",
    ]


@pytest.mark.parametrize(
    ("desired", "exists", "expected"),
    [
        ({}, True, []),
        ({"name": "app"}, True, []),
        ({"name": "app"}, False, ["DatabaseMissing"]),
        ({"existed_unmarked": True}, False, ["DatabaseMissing"]),
        ({"owner": "app"}, True, ["database shop"]),
        ({"owner": "missing"}, True, ["MissingRole"]),
        ({"owner": "admin"}, True, ["OwnerIsSuperuser"]),
        ({"init_sql": "SELECT"}, False, ["database shop", f"role {owner_login('app')}"]),
        ({"row_security": (RowSecurity(NOTES, ()),)}, True, [f"role {owner_login('ann')}"]),
        ({"extensions": (Extension("pg_partman"),)}, True, [f"role {owner_login('ann')}"]),
        ({"audit": AUDIT}, False, ["database shop", f"role {AUDIT_OWNER}", f"role {AUDIT_WRITER}"]),
    ],
)
def test_the_database_and_the_roles_that_it_needs(desired, exists, expected):
    server = SERVER if exists else replace(SERVER, database=None)
    assert outline(plan_server(replace(DESIRED, **desired), server)) == expected


@pytest.mark.parametrize("drift", [{"login": False}, {"superuser": True}, {"member_of": ("ann", "admin")}])
def test_the_login_for_the_owners_sql_has_only_the_owners_privileges(drift):
    name = owner_login("ann")
    correct = replace(ORDINARY, member_of=("ann",))

    def plan(role):
        return plan_server(replace(DESIRED, init_sql="SELECT"), replace(SERVER, roles={**SERVER.roles, name: role}))

    assert plan(correct) == []
    corrections = statements(plan(replace(correct, **drift)))
    assert corrections[0] == f"ALTER ROLE {name} LOGIN NOSUPERUSER PASSWORD NULL"
    assert (f"REVOKE admin FROM {name}" in corrections) == ("member_of" in drift)


@pytest.mark.parametrize(("marker_owner", "as_owner"), [(None, [True, False]), ("ann", [False]), ("postgres", [])])
def test_init_sql_runs_once_and_as_the_owner(marker_owner, as_owner):
    facts = replace(FACTS, schemas={INIT_MARK: marker_owner} if marker_owner else {})
    plan = plan_init(replace(DESIRED, init_sql="DELETE FROM notes"), "ann", facts, contents_ready=True)
    assert [change.as_owner for change in plan] == as_owner
    assert ["DELETE FROM notes" in " ".join(change.statements) for change in plan] == as_owner


@pytest.mark.parametrize(
    ("desired", "expected"),
    [
        ({"schemas": (Schema("public"),)}, []),
        ({"schemas": (Schema("new"), Schema("public", "ann"))}, ["CREATE SCHEMA new AUTHORIZATION app"]),
        ({"schemas": (Schema("public", "app"),)}, ["ALTER SCHEMA public OWNER TO app"]),
        ({"audit": Audit(pgaudit=("write", "ddl"))}, ["ALTER DATABASE shop SET pgaudit.log = 'ddl,write'"]),
        ({"extensions": (Extension("pgaudit", "1"),)}, []),
        ({"extensions": (Extension("pgaudit", "2"),)}, ["ALTER EXTENSION pgaudit UPDATE TO '2'"]),
        (
            {"extensions": (Extension("postgres_fdw", "1", "remote"),)},
            [
                "CREATE SCHEMA remote AUTHORIZATION app",
                "CREATE SCHEMA matriarch_staging",
                "CREATE EXTENSION postgres_fdw VERSION '1' SCHEMA matriarch_staging",
                "ALTER EXTENSION postgres_fdw SET SCHEMA remote",
                "DROP SCHEMA matriarch_staging",
                "GRANT USAGE ON FOREIGN DATA WRAPPER postgres_fdw TO app",
            ],
        ),
    ],
)
def test_schemas_and_extensions_change_only_as_the_spec_states(desired, expected):
    extensions = {
        "pgaudit": AvailableExtension(("1", "2"), installed_version="1", installed_schema="pg_catalog"),
        "postgres_fdw": AvailableExtension(("1",), relocatable=True),
    }
    facts = replace(FACTS, extensions=extensions, libraries=("pgaudit",))
    assert statements(plan_contents(replace(DESIRED, **desired), "app", SERVER, facts, {})) == expected


@pytest.mark.parametrize(
    ("name", "properties", "expected"),
    [
        ("file_fdw", {}, ["ExtensionRefused"]),
        ("wrapper", {"requires": ("plpython3u",)}, ["ExtensionRefused", "extension wrapper"]),
        ("fixed", {"schema": "public"}, ["SchemaTaken"]),
        ("pgaudit", {}, ["WaitingForRestart"]),
    ],
)
def test_an_unsafe_or_unloaded_extension_is_not_created(name, properties, expected):
    facts = replace(FACTS, extensions={name: AvailableExtension(("1",), **properties)})
    assert outline(plan_contents(replace(DESIRED, extensions=(Extension(name),)), "app", SERVER, facts, {})) == expected


@pytest.mark.parametrize(
    ("audit", "facts", "expected"),
    [
        (Audit(), {}, []),
        (AUDIT, {}, ["audit log", "audit triggers of notes"]),
        (AUDIT, {"tables": {}}, ["WaitingForTables"] * 2),
        (AUDIT, {"schemas": {"audit": "ann"}}, ["SchemaTaken"]),
        (replace(AUDIT, redact=("misspelt",)), {}, ["audit log", "audit triggers of notes", "WaitingForTables"]),
        (Audit(tables=(NOTES, OTHER)), {}, ["WaitingForTables", "audit log", "audit triggers of notes"]),
        (Audit(), {"audit_triggers": (ROW_TRIGGER,)}, ["audit triggers of notes"]),
        (Audit(), {"audit_triggers": (replace(ROW_TRIGGER, inherited=True),)}, []),
        # A renamed table is still audited.
        (AUDIT, {"tables": {}, "audit_triggers": (replace(ROW_TRIGGER, table=OTHER),)}, ["WaitingForTables"] * 2),
    ],
)
def test_the_audit_trail_follows_the_listed_tables(audit, facts, expected):
    assert outline(plan_audit(audit, "ann", replace(FACTS, **facts))) == expected


@pytest.mark.parametrize(
    ("triggers", "is_replaced"),
    [
        ([ROW_TRIGGER], False),
        ([], True),
        ([replace(ROW_TRIGGER, unconditional=False)], True),
        ([replace(ROW_TRIGGER, events=5)], True),
        ([replace(ROW_TRIGGER, function_schema="public")], True),
        ([replace(ROW_TRIGGER, arguments=("notes", "app.user_id", "", "id"))], True),
        ([ROW_TRIGGER, replace(ROW_TRIGGER, table=OTHER, inherited=True, unconditional=False)], True),
    ],
)
def test_a_weakened_audit_trigger_is_replaced(triggers, is_replaced):
    plan = plan_audit(AUDIT, "ann", replace(FACTS, audit_triggers=(*triggers, TRUNCATE_TRIGGER)))
    replaced = [sql for sql in statements(plan) if sql.startswith("CREATE OR REPLACE TRIGGER")]
    assert len(replaced) == (2 if is_replaced else 0)


def test_an_existing_audit_log_is_kept_and_loses_its_other_writers():
    log = AuditLog(None, has_grants=True, other_writers=("app",), has_expired_entries=False)
    planned = statements(plan_audit(AUDIT, "ann", replace(FACTS, schemas={"audit": AUDIT_OWNER}, audit_log=log)))
    assert "REVOKE INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER ON audit.audit_log FROM app CASCADE" in planned
    assert not any(sql.startswith(("CREATE TABLE", "CREATE SCHEMA", "DROP")) for sql in planned)
