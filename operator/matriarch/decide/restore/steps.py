"""Helpers that all steps of a Restore share: finishing, continuing or failing a step, and running it as a Job."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from matriarch.common.reasons import Reason
from matriarch.decide.jobs import MAX_JOBS, REQUEUE_DELAY, Phase
from matriarch.decide.restore.cache import cache_timeout_warning, stale_cache_warning
from matriarch.decide.restore.facts import STEPS, Mode, RestoreFacts, RestorePlan, RestoreStep, StepState, Workload
from matriarch.decide.verdict import Verdict
from matriarch.decide.waits import WaitState, await_job, delay_verdict

READY_TIMEOUT = timedelta(minutes=30)
"""How long a cluster may take to become ready."""

IMMEDIATELY = timedelta(0)


def is_overdue(facts: RestoreFacts, limit: timedelta) -> bool:
    """Return whether the current step has been running for longer than `limit`."""
    return facts.step_started is not None and facts.now - facts.step_started > limit


def target_lost(facts: RestoreFacts, step: RestoreStep) -> RestorePlan | None:
    """Fail the Restore if its cluster was deleted or recreated, so that it never writes to another cluster."""
    if facts.target is not None and facts.target.uid == facts.target_uid and not facts.target.deleting:
        return None
    outcome = "Nothing was restored"
    if facts.work.noted and not facts.work.suspended and facts.mode in (Mode.NEW, Mode.IN_PLACE):
        outcome = "Loading the backup into it was aborted"
    message = (
        f"DatabaseCluster {facts.target_name} was deleted after this Restore started. {outcome}; create a new Restore."
    )
    return failed(facts, step, "TargetDeleted", message)


def unknown_outcome_message(facts: RestoreFacts) -> str:
    """Return the sentence that applies when a logical restore ended without reporting how far it got."""
    if facts.mode is Mode.UNDO:
        return "An undo is applied completely or not at all, and it is safe to run it again."
    return (
        f"Data is switched in one step at the end, so {facts.target_name} holds either all of the backup or "
        "none of it: check which. The restore is not repeated."
    )


def plan_job_step(facts: RestoreFacts, step: RestoreStep, what: str, *, after: str, repeatable: bool) -> RestorePlan:
    """Plan a step that one Job carries out. `repeatable` means that running the Job a second time is harmless."""
    work = facts.work
    job = facts.work.job
    reason = "Verifying" if step is RestoreStep.VERIFY else "Restoring"
    working = Verdict.working(reason, f"The {what} Job is running.")
    if work.result is not None and work.result.ok and work.noted:
        return done(facts, step)
    if not work.noted:
        if job is None and facts.source is not None:
            return failed(facts, step, facts.source.reason, f"{facts.source.message} {after}")
        if job is None:
            return in_progress(
                facts, step, working, make_job=step, jobs_created=max(1, work.made), again=timedelta(seconds=2)
            )
        return in_progress(facts, step, working, jobs_created=work.made, job_noted=True, again=IMMEDIATELY)
    awaited = await_job(job, work.result, what, facts.now, start_within=None)
    if job is None or (awaited.state is WaitState.SUCCEEDED and work.result is None):
        if repeatable and work.made < MAX_JOBS:
            retry = Verdict.working("Retrying", f"The {what} Job is gone without a result and is being recreated.")
            return in_progress(facts, step, retry, jobs_created=work.made + 1, again=IMMEDIATELY)
        if not repeatable and job is not None:
            return done(facts, step)  # the Job succeeded, and only the counts from its comparison are lost
        outcome = after if repeatable else unknown_outcome_message(facts)
        return failed(facts, step, "JobVanished", f"The {what} Job is gone without a result. {outcome}")
    if awaited.state is WaitState.SUCCEEDED:
        return done(facts, step)
    if awaited.state is WaitState.FAILED:
        outcome = after if repeatable or work.result is not None else unknown_outcome_message(facts)
        return failed(facts, step, awaited.reason, f"{awaited.message} {outcome}".rstrip())
    if work.suspended:
        return in_progress(facts, step, working, jobs_created=work.made, job_noted=True, resume_job=True)
    working = delay_verdict(job, work.result, what) or working
    return in_progress(facts, step, working, jobs_created=work.made, job_noted=True)


def suspect(facts: RestoreFacts) -> str:
    """Return a warning if the safety backup has bad pages, or an empty string.

    The Restore continues, because bad pages are a reason to restore and the replaced data is kept.
    """
    if facts.safety is None or facts.safety.defect is None or facts.safety.defect.reason != Reason.SUSPECT:
        return ""
    return (
        f"Pages of the safety backup {facts.safety_name} failed their checksum, so no Restore will use it. To "
        "roll back, use the replaced data that is kept on the volume, or `matriarch restore --to-directory … "
        "--accept-suspect`."
    )


def complete(facts: RestoreFacts) -> RestorePlan:
    compared = "row counts and hashes" if facts.sqlite is None else "row counts"
    message = f"Restored into {facts.target_name} and verified: the {compared} of all tables match the backup."
    if facts.sqlite is not None and facts.sqlite.shipped:
        message = f"Restored into {facts.target_name} and checked; status.recovered.time shows the point reached."
    if facts.mode.is_live:
        result = facts.work.result
        message = " ".join((result.message, *result.warnings)) if result else "The Job succeeded; its result is lost."
        if facts.has_cache:
            message = f"{message} {stale_cache_warning(facts.target_name)}"
    if facts.mode is Mode.RECOVER:
        message = (
            f"Restored into {facts.target_name}, which accepts writes; status.recovered shows the point that "
            "recovery reached."
        )
    if facts.mode is Mode.REPLACE:
        where = facts.hold.begins if facts.hold is not None else "the volume"
        message = (
            f"Restored in place: {facts.target_name} accepts writes, and status.recovered shows the point "
            f"that recovery reached. The replaced data is kept on {where} until you confirm that it is no "
            "longer needed; see the cluster's conditions. If the cluster has a store, a Backup follows. New writes "
            "cannot be restored until the cluster's condition BackupHealthy is True."
        )
        if warning := suspect(facts):
            message = f"{message} {warning}"
        if facts.left:
            message = (
                f"{message} Earlier backups and WAL remain in the folder {facts.left} of the backup stores, "
                "where retention does not apply: delete it when they are no longer needed."
            )
    if facts.is_emptying_cache:
        message = f"{message} {cache_timeout_warning(facts.target_name)}"
    return RestorePlan(
        phase=Phase.COMPLETE,
        verdict=Verdict.ready("Complete", message),
        steps=facts.steps,
        finished=True,
    )


def done(facts: RestoreFacts, step: RestoreStep, note_target: str | None = None, remark: str = "") -> RestorePlan:
    steps = {**facts.steps, step: StepState.DONE}
    following = next((s for s in STEPS[facts.mode] if steps.get(s) is not StepState.DONE), None)
    if following is not None:
        steps[following] = StepState.RUNNING
    else:
        return complete(replace(facts, steps=steps))
    return RestorePlan(
        phase=Phase.RUNNING,
        verdict=Verdict.working("Running", f"Step {step} is done; starting step {following}."),
        steps=steps,
        step=following,
        remark=remark,
        note_target=note_target or facts.target_uid,
        requeue=IMMEDIATELY,
    )


def in_progress(
    facts: RestoreFacts,
    step: RestoreStep,
    verdict: Verdict,
    *,
    phase: Phase = Phase.RUNNING,
    create_cluster: bool = False,
    create_safety: bool = False,
    make_job: RestoreStep | None = None,
    resume_job: bool = False,
    suspend: str = "",
    lift: bool = False,
    scale: tuple[Workload, ...] = (),
    start: bool = False,
    jobs_created: int = 0,
    job_noted: bool = False,
    again: timedelta = REQUEUE_DELAY,
) -> RestorePlan:
    return RestorePlan(
        phase=phase,
        verdict=verdict,
        steps={**facts.steps, step: StepState.RUNNING},
        step=step,
        message=verdict.message,
        note_target=facts.target_uid,
        jobs_created=jobs_created,
        job_noted=job_noted,
        create_cluster=create_cluster,
        create_safety=create_safety,
        make_job=make_job,
        resume_job=resume_job,
        suspend=suspend,
        lift=lift,
        scale=scale,
        start=start,
        requeue=again,
    )


def failed(facts: RestoreFacts, step: RestoreStep, reason: str, message: str) -> RestorePlan:
    return RestorePlan(
        phase=Phase.FAILED,
        verdict=Verdict.stalled(reason, message),
        steps={**facts.steps, step: StepState.FAILED},
        step=step,
        message=message,
        note_target=facts.target_uid,
        jobs_created=facts.work.made,
        job_noted=facts.work.noted,
        finished=True,
    )
