"""Single decisions of a Migration in states that last only briefly, such as a Pod that is still terminating."""

from dataclasses import replace

import pytest

from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.jobs import Phase, Result
from matriarch.decide.migration.facts import Action, ChildFacts, Failure, MigrationStep
from matriarch.decide.migration.plan import plan_migration
from matriarch.decide.operations.holder import BACKUP, ROLLOUT, Operation
from tests.unit.decide.migration.steps import (
    ACTIVE,
    FACTS,
    FAILED,
    LATER,
    RUN,
    SCALED_UP,
    STOPPED,
    SUCCEEDED,
    decide,
)

TERMINATING = (replace(STOPPED, there=1),)
FAILED_RUN = replace(RUN, error=Failure("DeployInterrupted", "The Pod was lost."))


@pytest.mark.parametrize(
    ("step", "facts", "reason"),
    [
        (MigrationStep.STOP_APPLICATION, {"workloads": TERMINATING, "now": LATER}, "ApplicationDoesNotStop"),
        (
            MigrationStep.BACKUP,
            {"backup": BackupOutcome(name="b", phase=Phase.COMPLETE, databases=2)},
            "OtherDatabases",
        ),
        (MigrationStep.BACKUP, {"restoring": "other"}, "DatabaseRestored"),
        (MigrationStep.REHEARSE, {"restored_at": LATER}, "DatabaseRestored"),
        (MigrationStep.DEPLOY, {"revision": "b"}, "Superseded"),
        (MigrationStep.DEPLOY, {"workloads": SCALED_UP}, "ApplicationRestarted"),
    ],
)
def test_an_unsafe_run_ends_before_its_deploy_starts(step, facts, reason):
    plan = decide(step, **facts)
    assert (plan.run.step, plan.run.error.reason, plan.action) == (MigrationStep.START_APPLICATION, reason, None)


def test_other_databases_do_not_prevent_the_restore_of_a_named_one():
    backup = BackupOutcome(name="b", phase=Phase.COMPLETE, databases=2)
    assert decide(MigrationStep.BACKUP, backup=backup, restores_one_database=True).run.step is MigrationStep.DEPLOY


@pytest.mark.parametrize(
    ("facts", "following"),
    [
        ({"workloads": TERMINATING}, MigrationStep.STOP_APPLICATION),
        ({"workloads": SCALED_UP}, MigrationStep.STOP_APPLICATION),
        ({}, MigrationStep.BACKUP),
        ({"backs_up": False}, MigrationStep.DEPLOY),
    ],
)
def test_the_run_waits_until_no_pod_of_the_application_can_write(facts, following):
    assert decide(MigrationStep.STOP_APPLICATION, **facts).run.step is following


@pytest.mark.parametrize(
    ("facts", "following"),
    [
        ({}, MigrationStep.RESTORE),
        ({"revision": "b"}, MigrationStep.RESTORE),
        ({"job_has_pods": True}, MigrationStep.DEPLOY),
        ({"workloads": SCALED_UP}, MigrationStep.START_APPLICATION),
    ],
)
def test_a_deploy_whose_job_disappears_is_not_repeated(facts, following):
    plan = decide(MigrationStep.DEPLOY, decide(MigrationStep.DEPLOY, job=ACTIVE).run, **facts)
    assert (plan.run.step, plan.action) == (following, None)


@pytest.mark.parametrize(
    ("facts", "action", "restored"),
    [
        ({}, Action.CREATE_RESTORE, False),
        ({"workloads": SCALED_UP}, None, False),
        ({"refused": "Quota exceeded."}, None, False),
        ({"restore": ChildFacts(name="r", phase=Phase.COMPLETE)}, None, True),
    ],
)
def test_the_backup_is_restored_only_while_the_application_is_stopped(facts, action, restored):
    plan = decide(MigrationStep.RESTORE, FAILED_RUN, **facts)
    assert (plan.action, plan.run.restored) == (action, restored)


def test_a_restore_that_the_user_deletes_is_not_created_again():
    running = decide(MigrationStep.RESTORE, FAILED_RUN, restore=ChildFacts(name="r", phase=Phase.RUNNING)).run
    assert running.step is MigrationStep.RESTORE
    plan = decide(MigrationStep.RESTORE, running)
    assert (plan.action, plan.step_failure.reason) == (None, "RestoreFailed")


@pytest.mark.parametrize(
    ("restored", "facts", "reason"),
    [
        (False, {"job": SUCCEEDED, "result": Result(ok=True), "pending": 0}, "UpToDate"),
        (True, {"job": SUCCEEDED, "result": Result(ok=True), "pending": 0}, "DeployInterrupted"),
        (False, {"job": SUCCEEDED, "result": Result(ok=True), "pending": 1}, "DeployInterrupted"),
        (False, {"job": FAILED, "result": Result(ok=False), "pending": 0}, "DeployInterrupted"),
        (False, {"job": ACTIVE}, "Inspecting"),
        (False, {"cluster_exists": False}, "DeployInterrupted"),
    ],
)
def test_an_interrupted_deploy_succeeds_only_if_the_history_proves_it(restored, facts, reason):
    assert decide(MigrationStep.INSPECT, replace(FAILED_RUN, restored=restored), **facts).verdict.reason == reason


def test_runs_are_numbered_so_that_their_jobs_get_new_names():
    assert (plan_migration(FACTS).run.number, decide(None, revision="b").run.number) == (1, 2)


CHECKED = {"job": SUCCEEDED, "result": Result(ok=True), "pending": 1}


@pytest.mark.parametrize(
    ("step", "facts", "other", "reason"),
    [
        (MigrationStep.CHECK, {}, BACKUP, "Checking"),
        (MigrationStep.CHECK, {}, ROLLOUT, "ClusterNotReady"),
        (MigrationStep.CHECK, CHECKED, BACKUP, "BackupInProgress"),
        (MigrationStep.CHECK, CHECKED | {"backs_up": False}, BACKUP, "StoppingApplication"),
        (MigrationStep.CHECK, CHECKED | {"pending": 0}, ROLLOUT, "UpToDate"),
        (MigrationStep.DEPLOY, {}, ROLLOUT, "ClusterNotReady"),
        (MigrationStep.DEPLOY, {"job": ACTIVE}, ROLLOUT, "Deploying"),
    ],
)
def test_a_run_waits_only_where_it_must(step, facts, other, reason):
    assert decide(step, operations=(Operation(other, "other"),), **facts).verdict.reason == reason


@pytest.mark.parametrize(("restored_at", "check_only"), [(None, False), (LATER, True)])
def test_a_late_application_starts_a_deploy_unless_the_database_was_restored(restored_at, check_only):
    refused = replace(RUN, selector=None, error=Failure("MissingApplication", "No workload matches."))
    assert decide(None, refused, workloads=()).verdict.reason == "MissingApplication"
    run = decide(None, refused, restored_at=restored_at).run
    assert (run.number, run.step, run.check_only) == (2, MigrationStep.CHECK, check_only)
