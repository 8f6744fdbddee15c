"""The order of a run's physical backups, and their protection from expiry."""

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.backup.retention import BackupFact, RetentionPolicy, plan_retention
from matriarch.decide.jobs import Phase, Result
from matriarch.decide.migration.backups import MAX_EARLY_BACKUPS, rollback_backups
from matriarch.decide.migration.facts import MigrationStep
from matriarch.decide.operations.holder import ROLLOUT, Operation
from tests.unit.decide.migration.steps import LATER, RUN, SCALED_UP, START, SUCCEEDED, decide
from tests.unit.support.backups_namespace import make_resource

INCREMENT = BackupOutcome(name="b", phase=Phase.COMPLETE, started_at=START, is_physical=True, is_incremental=True)
FAILED = replace(INCREMENT, phase=Phase.FAILED)
REHEARSED = {"rehearse": True, "job": SUCCEEDED, "result": Result(ok=True, reason="Completed", message="")}


def decide_before_stop(step, taken, backup=INCREMENT, **facts):
    run = replace(RUN, selector=None, may_restore=False, early_backups=taken)
    return decide(MigrationStep(step), run, physical=True, workloads=SCALED_UP, backup=backup, **facts)


@pytest.mark.parametrize(
    ("step", "taken", "facts", "expected"),
    [
        ("BaseBackup", 1, {}, ("StopApplication", 1)),
        ("BaseBackup", 1, {"backup": replace(INCREMENT, is_incremental=False)}, ("CatchUp", 2)),
        ("BaseBackup", 1, {"now": LATER}, ("CatchUp", 2)),
        ("BaseBackup", 1, {"rehearse": True}, ("Rehearse", 1)),
        ("Rehearse", 1, {"now": LATER, **REHEARSED}, ("CatchUp", 2)),
        ("CatchUp", 2, {"rehearse": True}, ("StopApplication", 2)),
        ("CatchUp", 2, {"now": LATER}, ("CatchUp", 3)),
        ("CatchUp", MAX_EARLY_BACKUPS, {"now": LATER}, ("StopApplication", MAX_EARLY_BACKUPS)),
        ("CatchUp", 2, {"operations": (Operation(ROLLOUT, "orders"),)}, ("CatchUp", 2)),
    ],
)
def test_the_application_stops_once_a_recent_incremental_backup_exists(step, taken, facts, expected):
    run = decide_before_stop(step, taken, **facts).run
    assert (run.step, run.early_backups) == expected


@pytest.mark.parametrize("step", ["BaseBackup", "CatchUp"])
@pytest.mark.parametrize(
    ("facts", "reason"),
    [
        ({"backup": FAILED}, "BackupFailed"),
        ({"backup": replace(INCREMENT, databases=2)}, "OtherDatabases"),
        ({"revision": "b"}, "Superseded"),
    ],
)
def test_an_early_failure_never_stops_the_application(step, facts, reason):
    run = decide_before_stop(step, 1, **facts).run
    assert (run.step, run.selector, run.error.reason) == (None, None, reason)


@pytest.mark.parametrize(("backup", "following"), [(INCREMENT, "Deploy"), (FAILED, "StartApplication")])
def test_no_long_work_follows_the_stop(backup, following):
    plan = decide(MigrationStep.BACKUP, replace(RUN, early_backups=2), physical=True, rehearse=True, backup=backup)
    assert plan.run.step == following


def test_retention_keeps_the_whole_chain_of_a_physical_rollback_backup():
    migrations = [
        make_resource("Migration", "shop", {"backup": {"method": "physical"}}, {"backup": "shop-1"}),
        make_resource("Migration", "blog", {}, {"backup": "blog-1"}),
    ]
    resources = [
        make_resource("Backup", "shop-1", {}, {"id": "final"}),
        make_resource("Backup", "blog-1", {}, {"id": "dump"}),
    ]
    pinned = rollback_backups(migrations, resources)
    now = START + timedelta(days=90)

    def backup(name, finished=START, **more):
        return BackupFact(id=name, finished=finished, good=True, pinned=name in pinned, **more)

    stored = [
        backup("full", schedule="nightly"),
        backup("early", parent="full"),
        backup("final", parent="early"),
        backup("dump"),
        backup("newest", now, schedule="nightly"),
    ]
    assert plan_retention(stored, RetentionPolicy(count=1, schedule="nightly", store_days=7), now).delete == ("dump",)
