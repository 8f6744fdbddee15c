"""Decide the next step of a Migration.

A run checks the history, takes a backup, rehearses if needed, and deploys. If it must stop the application, it does so
after the rehearsal and once the store has accepted a write, and takes its last backup then. Every step before the
deploy leaves the database unchanged, so a newer revision can cut it short. Once the deploy's Job exists, the run is
finished first. Each step is recorded in the status before anything is done for it, so a restarted controller continues
where the previous one stopped.

With a physical backup, the work that grows with the database comes before the application stops; see `backups.py`.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from matriarch.common.plural import counted
from matriarch.decide.backup.store_probe import ProbePlan, plan_probe
from matriarch.decide.jobs import Phase, why_failed
from matriarch.decide.migration.advice import how_to_run_again, physical_rollback
from matriarch.decide.migration.backups import needs_catch_up
from matriarch.decide.migration.facts import Action, Failure, MigrationFacts, MigrationPlan, MigrationStep, Run
from matriarch.decide.migration.progress import COMMAND_SUCCEEDED, WAITING_FOR_LOCK
from matriarch.decide.migration.rehearsal import should_rehearse, without_rehearsal_advice
from matriarch.decide.operations.holder import BACKUP, MIGRATION, Operation, find_holder, waiting_for
from matriarch.decide.operations.states import OperationState
from matriarch.decide.restore.application import APPLICATION_STOP_TIMEOUT
from matriarch.decide.verdict import Verdict
from matriarch.decide.waits import WaitState, await_backup, await_job, stalled_backup

SUPERSEDED = "Superseded"
REPLICA_CLUSTER = "ReplicaCluster"
MISSING_APPLICATION = "MissingApplication"
INTERRUPTED = "DeployInterrupted"
"""The deploy's Job ended without a result, so only the database can tell what was applied."""

POLICY_TIMEOUT = timedelta(minutes=5)
STORE_TIMEOUT = timedelta(hours=24)
"""How long a run waits for its store. A release should not stop the application days after it was requested."""

_DESTRUCTIVE = "DestructiveMigration"
_UNCHANGED = "No migration was applied."
_READ_ONLY_STEPS = (
    MigrationStep.CHECK,
    MigrationStep.BASE_BACKUP,
    MigrationStep.CATCH_UP,
    MigrationStep.STOP_APPLICATION,
    MigrationStep.BACKUP,
    MigrationStep.REHEARSE,
)
_PROGRESS = {
    MigrationStep.CHECK: ("Checking", "Comparing the migrations with the database."),
    MigrationStep.BASE_BACKUP: ("BackingUp", "Backing up the cluster while the application runs."),
    MigrationStep.CATCH_UP: ("BackingUp", "Backing up the latest changes while the application runs."),
    MigrationStep.STOP_APPLICATION: ("StoppingApplication", "Stopping the application."),
    MigrationStep.BACKUP: ("BackingUp", "Backing up the database."),
    MigrationStep.REHEARSE: ("Rehearsing", "Running the migrations on a restored copy."),
    MigrationStep.DEPLOY: ("Deploying", "Applying the migrations."),
    MigrationStep.AWAIT_POLICIES: ("WaitingForPolicies", "Waiting for row security."),
    MigrationStep.RESTORE: ("Restoring", "The deploy failed; restoring the backup."),
    MigrationStep.START_APPLICATION: ("StartingApplication", "Starting the application."),
    MigrationStep.INSPECT: ("Inspecting", "Reading the migration history again."),
}


def plan_migration(facts: MigrationFacts) -> MigrationPlan:
    """Return the run's next state, or a new run if the inputs have changed."""
    run = facts.run
    if run is None or run.step is None:
        return _idle(facts)
    if _is_before_deploy(facts, run) and (failure := _reason_to_stop(facts, run)) is not None:
        return _fail(facts, run, failure)
    if run.may_restore and run.step is MigrationStep.DEPLOY and _running(facts):
        run = replace(run, may_restore=False)
    match run.step:
        case MigrationStep.CHECK:
            return _check(facts, run)
        case MigrationStep.STOP_APPLICATION:
            return _stop_application(facts, run)
        case MigrationStep.BASE_BACKUP | MigrationStep.CATCH_UP | MigrationStep.BACKUP:
            return _backup(facts, run)
        case MigrationStep.REHEARSE:
            return _rehearse(facts, run)
        case MigrationStep.DEPLOY:
            return _deploy(facts, run)
        case MigrationStep.AWAIT_POLICIES:
            return _await_policies(facts, run)
        case MigrationStep.RESTORE:
            return _restore(facts, run)
        case MigrationStep.START_APPLICATION:
            return _start_application(facts, run)
        case _:
            return _inspect(facts, run)


def holds_application(step: str | None) -> bool:
    """Return whether a run in this step keeps the workloads stopped that it has scaled to zero."""
    return step in (
        MigrationStep.STOP_APPLICATION,
        MigrationStep.BACKUP,
        MigrationStep.REHEARSE,
        MigrationStep.DEPLOY,
        MigrationStep.AWAIT_POLICIES,
        MigrationStep.RESTORE,
    )


def asks_for_turn(run: Run) -> bool:
    """Return whether the run's step needs to know the cluster's other operations."""
    return run.step in (MigrationStep.CHECK, MigrationStep.DEPLOY) or (run.step is not None and run.is_preparing)


def awaits_application(run: Run | None) -> bool:
    """Return whether the run has ended because its selector matched no workload."""
    return run is not None and run.step is None and run.error is not None and run.error.reason == MISSING_APPLICATION


def _idle(facts: MigrationFacts) -> MigrationPlan:
    last = facts.run
    changed = last is None or last.revision != facts.revision or (last.error and last.error.reason == SUPERSEDED)
    # A Restore may have removed migrations. It may also have been meant to, so they are not deployed again unasked.
    restored = last is not None and not facts.own_tool and _restored_since(facts, last)
    if awaits_application(last) and facts.workloads and not restored:  # It was applied after the Migration.
        changed = True
    if last is not None and not changed and not restored:
        if last.error is not None and facts.obstacle is not None and facts.obstacle.reason == REPLICA_CLUSTER:
            return MigrationPlan(_after_demotion(last), facts.obstacle)
        return MigrationPlan(last, _final_verdict(facts, last))
    if facts.obstacle is not None:
        return MigrationPlan(last, facts.obstacle)
    if changed and facts.awaited_extensions is not None:
        return MigrationPlan(last, Verdict.working("WaitingForExtensions", facts.awaited_extensions))
    run = Run(
        number=last.number + 1 if last else 1,
        revision=facts.revision,
        started_at=facts.now,
        check_only=not changed,
        resolve=facts.resolve,
    )
    return _enter(facts, run, MigrationStep.CHECK)


def _after_demotion(failed: Run) -> Run:
    """The new primary may repair the failure, so a promotion starts another run."""
    if failed.check_only or failed.restored:  # A Restore has removed the migrations, which must not return unasked.
        return failed
    return replace(failed, error=Failure(SUPERSEDED, "The cluster has become a replica cluster."))


def _restored_since(facts: MigrationFacts, run: Run) -> bool:
    return facts.restored_at is not None and facts.restored_at > run.started_at


def _is_before_deploy(facts: MigrationFacts, run: Run) -> bool:
    return run.step in _READ_ONLY_STEPS or (run.step is MigrationStep.DEPLOY and facts.job is None and not run.created)


def _reason_to_stop(facts: MigrationFacts, run: Run) -> Failure | None:
    """Return why a run that has not changed the database must not continue."""
    if run.revision != facts.revision or not facts.cluster_exists:
        return Failure(SUPERSEDED, "The Migration or its cluster has changed.")
    if facts.refused is not None:
        return Failure("Refused", f"Step {run.step} was refused: {facts.refused} {_UNCHANGED}")
    if facts.restoring is not None or _restored_since(facts, run):
        return Failure("DatabaseRestored", f"A Restore of the cluster interrupted the run. {_UNCHANGED}")
    if run.selector is not None and run.step is not MigrationStep.STOP_APPLICATION and (running := _running(facts)):
        message = (
            f"{running} was scaled up while it had to stay stopped. Remove spec.replicas from its manifest in Git, "
            f"or pause whatever scales it. {_UNCHANGED}"
        )
        return Failure("ApplicationRestarted", message)
    if facts.awaited_extensions is not None and not run.check_only:  # The Database was applied after the Migration.
        return Failure(SUPERSEDED, facts.awaited_extensions)
    return None


def _check(facts: MigrationFacts, run: Run) -> MigrationPlan:
    if facts.job is None and (waiting := _wait_for_turn(facts, run, beside_backups=True)) is not None:
        return waiting
    run = replace(run, created=True, harmless=facts.harmless)
    if (unfinished := _job_step(facts, run, "check")) is not None:
        failure = unfinished.step_failure  # The check reads only the text. A rehearsal shows what is really lost.
        if not (_rehearses(facts, run) and failure is not None and failure.reason == _DESTRUCTIVE):
            return unfinished
    if facts.pending == 0:
        return _enter(facts, run, MigrationStep.AWAIT_POLICIES) if facts.declares_policies else _finish(facts, run)
    if run.check_only:
        pending = "pending migrations" if facts.pending is None else counted(facts.pending, "pending migration")
        message = f"The database was restored, and has {pending} again."
        return _fail(facts, run, Failure("DatabaseRestored", message))
    if facts.selector is not None and not facts.workloads:
        message = f"applicationSelector matches no Deployment or StatefulSet in this namespace. {_UNCHANGED}"
        return _fail(facts, run, Failure(MISSING_APPLICATION, message))
    if (waiting := _wait_for_turn(facts, run, beside_backups=not facts.backs_up)) is not None:
        return waiting
    if facts.selector is None:
        return _enter(facts, run, MigrationStep.BACKUP if facts.backs_up else MigrationStep.DEPLOY)
    if facts.probe is not None and (probe := plan_probe(facts.probe)) is not None:
        return _wait_for_store(facts, run, probe)
    if facts.physical or _rehearses(facts, run):
        return _enter(facts, replace(run, early_backups=1), MigrationStep.BASE_BACKUP)
    return _enter_stop(facts, run)


def _wait_for_store(facts: MigrationFacts, run: Run, probe: ProbePlan) -> MigrationPlan:
    is_overdue = facts.now - run.started_at > STORE_TIMEOUT
    if is_overdue and probe.verdict.reason == OperationState.WAITING_FOR_STORE:
        return _fail(facts, run, Failure("BackupFailed", f"{probe.verdict.message} {_UNCHANGED}"))
    return MigrationPlan(run, probe.verdict, probe=probe)


def _enter_stop(facts: MigrationFacts, run: Run) -> MigrationPlan:
    run = replace(run, selector=facts.selector, may_restore=facts.restores)
    return _enter(facts, run, MigrationStep.STOP_APPLICATION)


def _stop_application(facts: MigrationFacts, run: Run) -> MigrationPlan:
    busy = ", ".join(str(w) for w in facts.workloads if w.replicas or w.there)
    if not busy:
        return _enter(facts, run, MigrationStep.BACKUP if facts.backs_up else MigrationStep.DEPLOY)
    if facts.now - (run.step_started_at or facts.now) > APPLICATION_STOP_TIMEOUT:
        message = f"{busy} did not stop within {_minutes(APPLICATION_STOP_TIMEOUT)}. {_UNCHANGED}"
        return _fail(facts, run, Failure("ApplicationDoesNotStop", message))
    return _stay_in_step(run, Action.STOP_APPLICATION, f"Waiting for {busy}.")


def _backup(facts: MigrationFacts, run: Run) -> MigrationPlan:
    backup = facts.backup
    awaited = await_backup(facts.backup)
    if awaited.state is WaitState.ABSENT:
        return _stay_in_step(run, Action.CREATE_BACKUP)
    if awaited.state is WaitState.RUNNING:
        stalled = stalled_backup(backup, run.step_started_at, facts.now, facts.stall_timeout)
        if stalled is not None and run.selector is not None:  # The application is stopped.
            return _fail(facts, run, Failure("BackupFailed", f"{stalled} {_UNCHANGED}"))
        return _stay_in_step(run, detail=awaited.message)
    if awaited.state is not WaitState.SUCCEEDED:
        return _fail(facts, run, Failure("BackupFailed", f"{awaited.message} {_UNCHANGED}"))
    if facts.restores and not facts.restores_one_database and backup.databases > 1:
        message = (
            f"The cluster has {backup.databases} databases, and onFailure: restore would also discard writes to the "
            f"others. Use onFailure: keep, or a Migration with spec.database and a logical backup. {_UNCHANGED}"
        )
        return _fail(facts, run, Failure("OtherDatabases", message))
    is_first_backup = run.step is MigrationStep.BASE_BACKUP or run.early_backups is None
    if _rehearses(facts, run) and is_first_backup:
        return _enter(facts, run, MigrationStep.REHEARSE)
    return _approach_deploy(facts, run)


def _rehearse(facts: MigrationFacts, run: Run) -> MigrationPlan:
    unfinished = _job_step(facts, run, "rehearsal")
    if unfinished is None:
        return _approach_deploy(facts, run)
    failure = unfinished.step_failure
    if failure is None or failure.reason == _DESTRUCTIVE:
        return unfinished
    return _fail(facts, run, _with_note(failure, without_rehearsal_advice("rehearse: false")))


def _rehearses(facts: MigrationFacts, run: Run) -> bool:
    return should_rehearse(facts.rehearse, backs_up=facts.backs_up, is_harmless=run.harmless)


def _approach_deploy(facts: MigrationFacts, run: Run) -> MigrationPlan:
    """Continue after a good backup or rehearsal."""
    if not run.is_preparing:
        return _enter(facts, run, MigrationStep.DEPLOY)
    # A long step lets restarts in. The application must not be stopped while the run waits for one.
    if (waiting := _wait_for_turn(facts, run, beside_backups=False)) is not None:
        return waiting
    assert run.early_backups is not None
    if facts.physical and needs_catch_up(facts.backup, run.early_backups, facts.now):
        return _enter(facts, replace(run, early_backups=run.early_backups + 1), MigrationStep.CATCH_UP)
    return _enter_stop(facts, run)


def _deploy(facts: MigrationFacts, run: Run) -> MigrationPlan:
    job = facts.job
    result = facts.result
    if job is None and not run.created:
        if facts.other_operation is not None:
            return MigrationPlan(
                run, waiting_for(f"the cluster's operation {facts.other_operation}", "ClusterNotReady")
            )
        return _wait_for_turn(facts, run, beside_backups=True) or _stay_in_step(run, Action.CREATE_JOB)
    run = replace(run, created=True)
    state = await_job(job, result, "deploy", facts.now, needs_result=True).state
    if job is not None and state in (WaitState.RUNNING, WaitState.NOT_STARTED):
        ends = state is WaitState.NOT_STARTED or facts.data_replaced  # its next Pod would change the restored data
        if ends:
            return _stay_in_step(run, Action.DELETE_JOB, job.waiting or _follow(job.name))
        return _follow_job(facts, run, job.waiting or _follow(job.name))
    if state is WaitState.SUCCEEDED:
        return _after_changes(facts, run)
    if facts.job_has_pods:
        return _stay_in_step(run, detail="Waiting for the Pod of the deploy to stop.")
    if facts.data_replaced:
        return _fail(facts, run, Failure("DatabaseRestored", f"Restore {facts.restoring} interrupted the deploy."))
    if result is None or facts.pending is None:
        cause = why_failed(job, result, "deploy")[1] if job else "The Job of the deploy was deleted or did not start."
        failure = Failure(INTERRUPTED, f"{cause} Some statements may have been applied.")
    else:
        failure = Failure(result.reason, result.message)
    if facts.backup.is_physical and not facts.untouched and not run.may_restore:
        failure = _with_note(failure, physical_rollback(facts.backup.name))
    if facts.untouched or run.selector is None:
        return _fail(facts, run, failure)
    if run.may_restore:
        return replace(_enter(facts, replace(run, error=failure), MigrationStep.RESTORE), step_failure=failure)
    if facts.restores:
        note = "The backup was not restored, because the application was scaled up and may have written since."
        failure = _with_note(failure, note)
    return replace(_after_changes(facts, replace(run, error=failure)), step_failure=failure)


def _after_changes(facts: MigrationFacts, run: Run) -> MigrationPlan:
    if facts.declares_policies:
        return _enter(facts, run, MigrationStep.AWAIT_POLICIES)
    return _finish_run(facts, run)


def _await_policies(facts: MigrationFacts, run: Run) -> MigrationPlan:
    """The application stays stopped even after the timeout, because it would show every tenant's rows."""
    if facts.awaited_policies is None:
        return _finish_run(facts, run)
    if facts.now - (run.step_started_at or facts.now) <= POLICY_TIMEOUT:
        return _stay_in_step(run, detail=facts.awaited_policies)
    if run.revision != facts.revision:  # The next run may add what the policies need.
        return _fail(facts, run, run.error or Failure(SUPERSEDED, facts.awaited_policies))
    message = f"{facts.awaited_policies} Correct the Database, and the Migration continues."
    if run.selector is not None:
        message += " The application stays stopped. A change of the Migration starts it without these policies."
    return MigrationPlan(run, Verdict.stalled("PoliciesNotApplied", message))


def _restore(facts: MigrationFacts, run: Run) -> MigrationPlan:
    assert run.error is not None
    restore = facts.restore
    if restore.phase is Phase.COMPLETE:
        restored = "whole cluster" if facts.backup.is_physical else "database"
        note = f"The {restored} was then restored from Backup {facts.backup.name}, so nothing of this deploy remains."
        return _finish_run(facts, replace(run, restored=True, error=_with_note(run.error, note)))
    if restore.phase is Phase.FAILED:
        cause = f"Restore {restore.name} failed: {restore.message}"
    elif restore.phase is not None:
        return _stay_in_step(replace(run, created=True), detail=restore.message)
    elif run.created:
        cause = f"Restore {restore.name} was deleted before it finished."
    elif running := _running(facts):
        cause = f"The backup was not restored, because {running} was scaled up and may have written since."
    elif facts.refused is not None:
        cause = f"Kubernetes refused the Restore: {facts.refused}"
    else:
        return _stay_in_step(run, Action.CREATE_RESTORE)
    plan = _finish_run(facts, replace(run, error=_with_note(run.error, cause)))
    return replace(plan, step_failure=Failure("RestoreFailed", cause))


def _start_application(facts: MigrationFacts, run: Run) -> MigrationPlan:
    if any(w.stopped_by == facts.uid for w in facts.workloads):
        return _stay_in_step(run, Action.START_APPLICATION, facts.refused or "")
    return _conclude(facts, run)


def _inspect(facts: MigrationFacts, run: Run) -> MigrationPlan:
    assert run.error is not None
    job = facts.job
    result = facts.result
    if run.revision != facts.revision or not facts.cluster_exists or facts.refused is not None:
        return _finish(facts, run)
    if job is None:
        return _stay_in_step(run, Action.CREATE_JOB)
    if await_job(job, result, "inspection", facts.now).state is WaitState.RUNNING:
        return _follow_job(facts, run, job.waiting)
    if run.restored or result is None:
        return _finish(facts, run)
    if result.ok and facts.pending == 0:  # the deploy had finished, and only its result was lost
        return _finish(facts, replace(run, error=None))
    return _finish(facts, replace(run, error=_with_note(run.error, result.message)))


def _job_step(facts: MigrationFacts, run: Run, what: str) -> MigrationPlan | None:
    """Run a Job that can safely be repeated. Return None once it has succeeded."""
    if facts.job is None:
        return _stay_in_step(run, Action.CREATE_JOB)
    job = await_job(facts.job, facts.result, what, facts.now, needs_result=True)
    if job.state is WaitState.RUNNING:
        return _follow_job(facts, run, job.message or _follow(facts.job.name))
    if job.state is WaitState.SUCCEEDED:
        return None
    return _fail(facts, run, Failure(job.reason, job.message if facts.result else f"{job.message} {_UNCHANGED}"))


def _follow_job(facts: MigrationFacts, run: Run, detail: str) -> MigrationPlan:
    if facts.lock_wait is not None:
        return MigrationPlan(run, Verdict.working(WAITING_FOR_LOCK, facts.lock_wait))
    return _stay_in_step(run, detail=detail)


def _fail(facts: MigrationFacts, run: Run, failure: Failure) -> MigrationPlan:
    return replace(_finish_run(facts, replace(run, error=failure)), step_failure=failure)


def _finish_run(facts: MigrationFacts, run: Run) -> MigrationPlan:
    return _enter(facts, run, MigrationStep.START_APPLICATION) if run.selector is not None else _conclude(facts, run)


def _conclude(facts: MigrationFacts, run: Run) -> MigrationPlan:
    history_unknown = run.restored or (run.error is not None and run.error.reason == INTERRUPTED)
    return _enter(facts, run, MigrationStep.INSPECT) if history_unknown and not facts.own_tool else _finish(facts, run)


def _enter(facts: MigrationFacts, run: Run, step: MigrationStep) -> MigrationPlan:
    return _stay_in_step(replace(run, step=step, step_started_at=facts.now, created=False))


def _finish(facts: MigrationFacts, run: Run) -> MigrationPlan:
    run = replace(run, step=None, step_started_at=None, created=False, finished_at=facts.now)
    return MigrationPlan(run, _final_verdict(facts, run))


def _final_verdict(facts: MigrationFacts, run: Run) -> Verdict:
    if run.error is None and facts.own_tool:
        message = "The command succeeded. Only its own tool can tell which migrations the database has now."
        return Verdict.ready(COMMAND_SUCCEEDED, message)
    if run.error is None:
        return Verdict.ready("UpToDate", "All migrations are applied.")
    if run.error.reason == SUPERSEDED:
        return Verdict.working(SUPERSEDED, run.error.message)
    if run.error.reason == MISSING_APPLICATION:
        next_step = "The Migration continues once the application exists. Otherwise correct or remove the selector."
        return Verdict.stalled(MISSING_APPLICATION, f"{run.error.message} {next_step}")
    failed = next(iter(facts.failed_migrations), None)
    next_step = how_to_run_again(run.error.reason, failed, is_rolled_back=failed in facts.rolled_back)
    return Verdict.stalled(run.error.reason, f"{run.error.message} {next_step}".strip())


def _stay_in_step(run: Run, action: Action | None = None, detail: str = "") -> MigrationPlan:
    assert run.step is not None
    reason, message = _PROGRESS[run.step]
    return MigrationPlan(run, Verdict.working(reason, f"{message} {detail}".strip()), action)


def _wait_for_turn(facts: MigrationFacts, run: Run, *, beside_backups: bool) -> MigrationPlan | None:
    """A run queues before and after its check. It asks again before the deploy, since a long step lets restarts in."""
    queued_at = run.started_at if run.step is MigrationStep.CHECK else None
    own = Operation(MIGRATION, facts.name, queued_at, frozenset({BACKUP} if beside_backups else ()))
    if (holder := find_holder(own, facts.operations)) is None:
        return None
    reason = {MIGRATION: "AnotherMigration", BACKUP: "BackupInProgress"}.get(holder.kind, "ClusterNotReady")
    return MigrationPlan(run, waiting_for(holder, reason))


def _running(facts: MigrationFacts) -> str:
    """Return the selected workloads that are scaled up, as text."""
    return ", ".join(str(w) for w in facts.workloads if w.replicas)


def _with_note(failure: Failure, note: str) -> Failure:
    return Failure(failure.reason, f"{failure.message} {note}")


def _follow(job: str) -> str:
    return f"Follow it with `kubectl logs -f job/{job}`."


def _minutes(span: timedelta) -> str:
    return f"{span // timedelta(minutes=1)} minutes"
