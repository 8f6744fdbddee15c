"""The planner, run to its end against a small model of the Jobs, the Backup, the Restore and the application."""

from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.jobs import JobFacts, JobState, Phase, Result
from matriarch.decide.migration.facts import Action, ChildFacts, MigrationFacts, MigrationStep
from matriarch.decide.migration.plan import holds_application, plan_migration
from matriarch.decide.operations.holder import MIGRATION, Operation
from matriarch.decide.restore.facts import Workload
from matriarch.decide.verdict import Readiness, Verdict

START = datetime(2026, 3, 1, tzinfo=UTC)
SHOP = {"app": "shop"}
RESTORING = {"restores": True, "selector": SHOP}


@dataclass
class Model:
    """`outcomes` gives a step's Job one of ok, failed, untouched, lost, stuck and unknown."""

    facts: MigrationFacts
    outcomes: dict = field(default_factory=dict)
    pending: int = 2
    backup: Phase = Phase.COMPLETE
    restore: Phase = Phase.COMPLETE
    harmless: bool = True
    replicas: int = 2
    stopped: bool = False
    created: set = field(default_factory=set)
    log: list = field(default_factory=list)

    @classmethod
    def of(cls, outcomes=None, *, pending=2, backup=Phase.COMPLETE, restore=Phase.COMPLETE, harmless=True, **spec):
        facts = MigrationFacts(now=START, uid="u", revision="a", **spec)
        return cls(facts, outcomes or {}, pending, backup, restore, harmless)

    def observe(self):
        facts = self.facts
        run = self.facts.run
        workload = Workload(
            kind="Deployment", name="shop", replicas=self.replicas, there=self.replicas, stopped_by="u" * self.stopped
        )
        facts = replace(facts, workloads=(workload,))
        if run is None:
            return facts
        for name, phase in (("backup", self.backup), ("restore", self.restore)):
            kind = BackupOutcome if name == "backup" else ChildFacts
            facts = replace(
                facts,
                **{name: kind(name="x", phase=phase if (run.number, name, run.is_preparing) in self.created else None)},
            )
        if (run.number, run.step) not in self.created:
            return facts
        outcome = self.outcomes.get(run.step, "ok")
        if outcome == "stuck":
            waited = facts.now - run.step_started_at
            return replace(facts, job=JobFacts(name="j", state=JobState.ACTIVE, pending=waited))
        job = JobFacts(name="j", state=JobState.SUCCEEDED if outcome == "ok" else JobState.FAILED)
        if outcome == "lost":
            return replace(facts, job=job)
        result = Result(ok=outcome == "ok", reason="Boom", message="Boom.")
        pending = None if outcome == "unknown" else self.pending
        facts = replace(facts, harmless=self.harmless and run.step is MigrationStep.CHECK)
        return replace(facts, job=job, result=result, pending=pending, untouched=outcome == "untouched")

    def step(self):
        facts = self.observe()
        plan = plan_migration(facts)
        run = plan.run
        if plan.action is not None:
            assert (run.number, run.step) == (facts.run.number, facts.run.step), "acted on an unrecorded step"
        if plan.action is Action.CREATE_JOB:
            assert run.step is not MigrationStep.DEPLOY or (run.number, run.step) not in self.created
            self.created.add((run.number, run.step))
            self.log.append(str(run.step))
            if run.step is MigrationStep.DEPLOY and self.outcomes.get(MigrationStep.DEPLOY, "ok") == "ok":
                self.pending = 0
        elif plan.action is Action.DELETE_JOB:
            self.created.discard((run.number, run.step))
        elif plan.action in (Action.CREATE_BACKUP, Action.CREATE_RESTORE):
            name = "backup" if plan.action is Action.CREATE_BACKUP else "restore"
            self.created.add((run.number, name, run.is_preparing))
            self.log.append(name.title())
        elif plan.action is Action.STOP_APPLICATION:
            self.replicas = 0
            self.stopped = True
            self.log.append("Stop")
        elif plan.action is Action.START_APPLICATION:
            self.replicas = 2
            self.stopped = False
            self.log.append("Start")
        self.facts = replace(self.facts, run=run, now=facts.now + timedelta(minutes=1))
        return plan

    def until(self, entry):
        for _ in range(100):
            if entry in self.log:
                return self
            self.step()
        raise AssertionError(f"{entry} never happened")

    def finish(self):
        for _ in range(200):
            verdict = self.step().verdict
            if verdict.readiness is not Readiness.WORKING:
                return verdict.reason
        raise AssertionError("the run never ended")

    def change(self, **facts):
        self.facts = replace(self.facts, **facts)


@pytest.mark.parametrize(
    ("model", "log", "reason"),
    [
        (Model.of(), "Check Backup Deploy", "UpToDate"),
        (Model.of(pending=0, **RESTORING), "Check", "UpToDate"),
        (Model.of(backs_up=False), "Check Deploy", "UpToDate"),
        (Model.of(harmless=False), "Check Backup Rehearse Deploy", "UpToDate"),
        (Model.of(harmless=False, rehearse=False), "Check Backup Deploy", "UpToDate"),
        (Model.of(harmless=False, backs_up=False), "Check Deploy", "UpToDate"),
        (Model.of(harmless=False, **RESTORING), "Check Backup Rehearse Stop Backup Deploy Start", "UpToDate"),
        (Model.of({MigrationStep.REHEARSE: "failed"}, harmless=False, **RESTORING), "Check Backup Rehearse", "Boom"),
        (Model.of(rehearse=True, **RESTORING), "Check Backup Rehearse Stop Backup Deploy Start", "UpToDate"),
        (Model.of({MigrationStep.CHECK: "failed"}), "Check", "Boom"),
        (Model.of({MigrationStep.CHECK: "stuck"}), "Check", "PodWaiting"),
        (Model.of(backup=Phase.FAILED, **RESTORING), "Check Stop Backup Start", "BackupFailed"),
        (Model.of({MigrationStep.REHEARSE: "failed"}, rehearse=True), "Check Backup Rehearse", "Boom"),
        (Model.of({MigrationStep.REHEARSE: "lost"}, rehearse=True), "Check Backup Rehearse", "JobFailed"),
        (Model.of({MigrationStep.DEPLOY: "failed"}), "Check Backup Deploy", "Boom"),
        (Model.of({MigrationStep.DEPLOY: "failed"}, selector=SHOP), "Check Stop Backup Deploy Start", "Boom"),
        (
            Model.of({MigrationStep.DEPLOY: "failed"}, **RESTORING),
            "Check Stop Backup Deploy Restore Start Inspect",
            "Boom",
        ),
        (Model.of({MigrationStep.DEPLOY: "untouched"}, **RESTORING), "Check Stop Backup Deploy Start", "Boom"),
        (Model.of({MigrationStep.DEPLOY: "lost"}), "Check Backup Deploy Inspect", "DeployInterrupted"),
        (Model.of({MigrationStep.DEPLOY: "unknown"}), "Check Backup Deploy Inspect", "DeployInterrupted"),
        (Model.of({MigrationStep.DEPLOY: "stuck"}), "Check Backup Deploy Inspect", "DeployInterrupted"),
        (Model.of({MigrationStep.DEPLOY: "lost"}, own_tool=True), "Check Backup Deploy", "DeployInterrupted"),
    ],
)
def test_steps_and_outcome(model, log, reason):
    assert model.finish() == reason
    assert " ".join(model.log) == log
    assert model.finish() == reason
    assert " ".join(model.log) == log, "a finished run is not repeated"


def test_a_deploy_that_finished_but_lost_its_result_is_ready():
    model = Model.of({MigrationStep.DEPLOY: "lost"}).until("Deploy")
    model.pending = 0
    assert model.finish() == "UpToDate"


def test_a_failed_restore_is_not_reported_as_restored():
    model = Model.of({MigrationStep.DEPLOY: "failed"}, restore=Phase.FAILED, **RESTORING)
    assert model.finish() == "Boom"
    assert not model.facts.run.restored


def test_a_change_cancels_a_rehearsal_but_not_a_deploy():
    model = Model.of(rehearse=True).until("Rehearse")
    model.change(revision="b")
    model.until("Deploy").change(revision="c")
    assert model.finish() == "UpToDate"
    assert model.log == ["Check", "Backup", "Rehearse", "Check", "Backup", "Rehearse", "Deploy"]
    assert model.finish() == "UpToDate"
    assert model.log[-1] == "Check"


def test_an_application_that_was_scaled_up_even_briefly_is_not_restored_over():
    model = Model.of({MigrationStep.DEPLOY: "stuck"}, **RESTORING).until("Deploy")
    model.replicas = 1
    model.step()
    model.replicas = 0
    model.outcomes = {MigrationStep.DEPLOY: "failed"}
    assert model.finish() == "Boom"
    assert "Restore" not in model.log


def test_an_application_that_is_scaled_up_before_the_deploy_stops_the_run():
    model = Model.of(**RESTORING).until("Backup")
    model.replicas = 1
    assert model.finish() == "ApplicationRestarted"
    assert "Deploy" not in model.log


def test_after_a_restore_by_hand_nothing_is_deployed_until_a_retry():
    model = Model.of()
    model.finish()
    model.pending = 2
    model.log = []
    model.change(restored_at=model.facts.now)
    assert (model.finish(), model.finish(), model.log) == ("DatabaseRestored", "DatabaseRestored", ["Check"])
    model.change(revision="retry")
    assert model.finish() == "UpToDate"


def test_nothing_starts_beside_an_obstacle_or_another_run():
    model = Model.of(obstacle=Verdict(Readiness.STALLED, "NoStore", ""))
    assert model.finish() == "NoStore"
    model.change(obstacle=None, operations=(Operation(MIGRATION, "other"),))
    assert [model.step().verdict.reason for _ in range(3)] == ["Checking", "AnotherMigration", "AnotherMigration"]
    assert model.log == []


def test_a_failure_ends_with_a_demotion_and_the_promotion_runs_again():
    model = Model.of({MigrationStep.DEPLOY: "failed"})
    assert model.finish() == "Boom"
    model.change(obstacle=Verdict.ready("ReplicaCluster", ""))
    assert [model.step().verdict.reason for _ in range(2)] == ["ReplicaCluster"] * 2
    model.outcomes.clear()
    model.change(obstacle=None)
    assert model.finish() == "UpToDate"


def test_a_promotion_does_not_repeat_a_deploy_that_was_restored():
    model = Model.of({MigrationStep.DEPLOY: "failed"}, **RESTORING)
    reason = model.finish()
    model.change(obstacle=Verdict.ready("ReplicaCluster", ""))
    assert model.step().verdict.reason == "ReplicaCluster"
    model.change(obstacle=None)
    assert model.finish() == reason
    assert model.log.count("Deploy") == 1


OUTCOMES = st.sampled_from(["ok", "ok", "failed", "untouched", "lost", "stuck", "unknown"])
ENDED = st.sampled_from([Phase.COMPLETE, Phase.COMPLETE, Phase.FAILED])


@given(
    outcomes=st.dictionaries(
        st.sampled_from([MigrationStep.REHEARSE, MigrationStep.DEPLOY, MigrationStep.INSPECT]), OUTCOMES
    ),
    backup=ENDED,
    restore=ENDED,
    changes=st.sets(st.integers(0, 30), max_size=3),
)
def test_every_run_ends_with_the_application_started_and_never_deploys_unprotected(outcomes, backup, restore, changes):
    model = Model.of(outcomes, backup=backup, restore=restore, rehearse=True, **RESTORING)
    for tick in range(31):
        if tick in changes:
            model.change(revision=str(tick))
        run = model.step().run
        assert not model.stopped or holds_application(run.step) or run.step is MigrationStep.START_APPLICATION
        assert not (model.stopped and run.step is MigrationStep.REHEARSE)
        if run.step in (MigrationStep.DEPLOY, MigrationStep.RESTORE):
            assert model.stopped
            assert backup is Phase.COMPLETE
            assert outcomes.get(MigrationStep.REHEARSE, "ok") == "ok"
    model.finish()
    assert (model.replicas, model.stopped) == (2, False)
