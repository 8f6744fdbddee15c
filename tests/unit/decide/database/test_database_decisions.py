"""The decisions about a Database that need no server: spec checks, libraries, verdicts and drift."""

from __future__ import annotations

import pytest

from matriarch.decide.database.desired import Audit, DesiredDatabase, RowSecurity, Schema, TableName, spec_problems
from matriarch.decide.database.libraries import ExtensionUse, Preload, derive_preload, use_conflict
from matriarch.decide.database.plan import missing_role, missing_table, stalled
from matriarch.decide.database.report import Outcome, drifted, extra_conditions, overall_verdict
from matriarch.decide.verdict import Readiness
from matriarch.postgres.managed_objects import owner_login

NOTES = TableName.parse("notes")


@pytest.mark.parametrize(
    "change",
    [
        {"name": "postgres"},
        {"name": "é" * 32},
        {"name": "a\0b"},
        {"name": "app", "owner": "other"},
        {"owner": "matriarch_audit"},
        {"schemas": (Schema("matriarch_initialized"),)},
        {"schemas": (Schema("audit"),), "audit": Audit(tables=(NOTES,))},
        {"audit": Audit(tables=(TableName.parse("billing."),))},
        {"row_security": (RowSecurity(NOTES, ()), RowSecurity(TableName.parse("public.notes"), ()))},
    ],
)
def test_an_unusable_spec_has_one_problem(change):
    valid = {"name": "shop", "application_database": "app", "application_owner": "app"}
    assert spec_problems(DesiredDatabase(**valid)) == []
    assert len(spec_problems(DesiredDatabase(**valid | change))) == 1


@pytest.mark.parametrize("text", ["User", "billing.invoice", "public.a.b"])
def test_a_table_name_is_shown_as_it_is_written(text):
    assert str(TableName.parse(text)) == text


def test_libraries_do_not_depend_on_the_order_of_resources():
    uses = [ExtensionUse(name, "shop", "app") for name in ("pgaudit", "pg_partman", "timescaledb")]
    assert derive_preload(uses) == derive_preload(uses[::-1] + uses)
    assert derive_preload(uses).libraries == ("timescaledb", "pg_partman_bgw", "pgaudit")
    assert derive_preload([]) == Preload()


def test_the_first_database_keeps_pg_cron():
    first, second = uses = [ExtensionUse("pg_cron", name, "app") for name in ("first", "second")]
    assert derive_preload(uses).parameters["cron.database_name"] == "first"
    assert [use_conflict(use, uses, {}) is None for use in (first, second)] == [True, False]
    assert use_conflict(second, uses, {"cron.database_name": "second"}) is None


def test_pg_partman_serves_the_databases_of_one_owner_without_a_superuser():
    uses = [ExtensionUse("pg_partman", *place) for place in (("a", "ann"), ("b", "bob"), ("C", "ann"))]
    assert derive_preload(uses).parameters == {
        "pg_partman_bgw.dbname": '"C","a"',
        "pg_partman_bgw.role": owner_login("ann"),
    }


def test_a_name_that_would_break_the_configuration_file_is_left_out():
    assert derive_preload([ExtensionUse("pg_cron", "a\nb", "app")]) == Preload()


@pytest.mark.parametrize(
    ("pending", "readiness", "protected"),
    [
        ([], Readiness.READY, "True"),
        ([missing_table("row security of t", "table t")], Readiness.READY, "False"),
        ([missing_table("audit log", "table t"), missing_role("row security of u", "r")], Readiness.WORKING, "False"),
        ([missing_role("schema s", "r"), stalled("extension e", "ExtensionRefused", "")], Readiness.STALLED, "True"),
    ],
)
def test_the_most_severe_subject_decides(pending, readiness, protected):
    outcome = Outcome(pending=pending, complete=True)
    assert overall_verdict(outcome).readiness is readiness
    assert [condition.status for condition in extra_conditions(outcome, protects_tables=True)] == [protected]


def test_only_a_change_to_what_was_in_place_is_drift():
    outcome = Outcome(changed=["schema a", "row security of t"])
    assert drifted(outcome, spec_was_applied=True, pending_before=["row security of t"]) == ["schema a"]
    assert drifted(outcome, spec_was_applied=False, pending_before=[]) == []


@pytest.mark.parametrize("change", [{"name": "a"}, {"name": "a" * 63}, {"row_security": (RowSecurity(NOTES, ()),)}])
def test_a_spec_at_the_limits_is_accepted(change):
    assert (
        spec_problems(
            DesiredDatabase(**{"name": "shop", "application_database": "app", "application_owner": "app"} | change)
        )
        == []
    )


def test_another_locale_does_not_hide_a_pending_policy():
    outcome = Outcome(pending=[missing_role("row security of t", "r")], locale_difference="The locale is C.")
    assert overall_verdict(outcome).reason == "MissingRole"


def test_telemetry_stays_off_beside_another_extension():
    uses = [ExtensionUse("timescaledb", "metrics", "app"), ExtensionUse("pg_cron", "shop", "app")]
    assert derive_preload(uses).parameters["timescaledb.telemetry_level"] == "off"
    assert use_conflict(uses[1], uses, {}) is None
