"""Which plans may be deployed, and that each override lifts only its own refusal."""

import pytest

from matriarch.common.errors import Refused
from matriarch.migrations.history import MigrationStatus
from matriarch.migrations.lint import Finding
from matriarch.migrations.plan import Plan, check_plan

OVERRIDES = {"allow_destructive": ["1", "2"], "allow_missing": True}
DROP = (1, "Destructive", "drop", "Drops t.", "DROP TABLE t", ("t",))
DROPS = {"findings": tuple(Finding(name, *DROP, blocks=True) for name in "12")}


def refusal(plan, options):
    try:
        check_plan(plan, **options)
    except Refused as error:
        return error.reason
    return None


@pytest.mark.parametrize(
    ("states", "fields", "options", "reason"),
    [
        ("Applied Pending", {}, {}, None),
        ("Applied Failed", {}, OVERRIDES, "UnresolvedMigration"),
        ("Changed Applied", {}, OVERRIDES, "MigrationChanged"),
        ("Applied Missing", {}, {}, None),
        ("Missing Pending", {}, {}, "MigrationMissing"),
        ("Missing Pending", {}, {"allow_missing": True}, None),
        ("Pending Pending", {"needs_baseline": True}, OVERRIDES, "NotBaselined"),
        ("Pending Pending", DROPS, {"allow_missing": True}, "DestructiveMigration"),
        ("Pending Pending", DROPS, {"allow_destructive": ["1"]}, "DestructiveMigration"),
        ("Pending Pending", DROPS, {"allow_destructive": ["2", "11"]}, "DestructiveMigration"),
        ("Pending Pending", DROPS, {"allow_destructive": ["1", "2"]}, None),
        ("Pending Pending", DROPS, {"allow_destructive": ["1:t", '2:public."t"']}, None),
        ("Pending Pending", DROPS, {"allow_destructive": ["1:t", "2:t.a", "2:"]}, "DestructiveMigration"),
        ("Pending", {"findings": (Finding("1", *DROP),)}, {}, None),
    ],
)
def test_the_reason_for_a_refusal(states, fields, options, reason):
    migrations = tuple(MigrationStatus(str(number), state) for number, state in enumerate(states.split(), start=1))
    assert refusal(Plan("postgresql", "sql", migrations, **fields), options) == reason
