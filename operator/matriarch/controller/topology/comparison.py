"""Run the comparisons and repairs of a multi-primary cluster, one at a time, and report them in `status.comparison`.

Each reconcile takes one step and records it in the status. The names of a run's Backups and Job follow from that
record, so a restarted controller finds them again. A repair holds the cluster's operation from its backups to its end.
"""

from __future__ import annotations

import copy
from dataclasses import asdict, replace

from pydantic import TypeAdapter
from pydantic.alias_generators import to_camel, to_snake

from matriarch.common.digests import short_digest
from matriarch.controller.backup import context as backup_context
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, create_if_absent, read_job
from matriarch.controller.jobs.status import ABSENT, JobStatus
from matriarch.controller.jobs.template import job_template
from matriarch.controller.schedule import cron
from matriarch.controller.topology.access import describe
from matriarch.controller.topology.journal import StoredJournal
from matriarch.controller.topology.view import TopologyView
from matriarch.controller.writes import report_part
from matriarch.decide.backup.outcome import backup_outcome
from matriarch.decide.cron import NEVER, CronFacts, plan_cron
from matriarch.decide.objects import parse_time, rfc3339, status_of, without_none
from matriarch.decide.topology.comparison import CONDITION, consistency
from matriarch.decide.topology.comparison_run import (
    ComparisonAction,
    ComparisonFacts,
    ComparisonPhase,
    ComparisonState,
    fail_comparison,
    next_run,
    plan_comparison,
)
from matriarch.jobs.comparison_spec import CompareTask, Comparison
from matriarch.kube.client import Object
from matriarch.resources.jobs.comparison_job import comparison_job, safety_backup
from matriarch.resources.names import COMPARE, REPAIR
from matriarch.resources.topology import member_cluster
from matriarch.topology.engine import Operation

_MAX_REQUEST_LENGTH = 100  # characters of an annotation that the status records
MANAGER = "matriarch-comparison"
DEFAULT_SCHEDULE = "0 3 * * *"
OPERATION = Operation("repair")
_RUN = TypeAdapter(ComparisonState)


async def reconcile_comparison(view: TopologyView, journal: StoredJournal, env: Env) -> None:
    """Start or advance a run, and write `status.comparison`.

    Its keys are `run` (the current or last ComparisonState), `result` (of the last comparison) and `lastScheduledAt`.
    """
    if view.mode != "multi-primary" or "engine" not in journal.state:
        return
    before = status_of(view.resource)
    status: Object = copy.deepcopy(before.get("comparison") or {})
    requests = await _read_requests(view, status.get("run") or {}, env)
    due, refusal = _scheduled(view, status)
    run = _RUN.validate_python({to_snake(k): v for k, v in status["run"].items()}) if status.get("run") else None
    now = view.now.replace(microsecond=0)

    if new := next_run(run, now, repair=requests.get(REPAIR), compare=requests.get(COMPARE), due=due):
        if run is not None and run.is_running:  # A repair replaces a comparison, whose result would be outdated.
            await env.kube.delete("Job", view.blueprint.namespace, _job_name(view, run))
        run = new
        if due and not new.is_repair:
            status["lastScheduledAt"] = due
    elif run is not None and run.is_running:
        try:
            run, job = await _advance(view, journal, run, env)
        except REFUSALS as error:
            run = fail_comparison(run, now, "ObjectRefused", f"Cannot create its Backup or Job: {error}").run
        else:
            _record_result(view, status, job)
    elif journal.operation == OPERATION:  # a repair has ended
        await journal.end()

    if run is not None:
        status["run"] = {to_camel(k): v for k, v in _RUN.dump_python(run, mode="json", exclude_none=True).items()}
    await _report(view, status, refusal, env)


async def _read_requests(view: TopologyView, run: Object, env: Env) -> dict[str, str]:
    """Return the new requests. Remove the one that has started, which a copy of the resource would repeat."""
    metadata = view.resource["metadata"]
    requests = {key: value for key, value in (metadata.get("annotations") or {}).items() if key in (COMPARE, REPAIR)}
    started = REPAIR if run.get("type") == "repair" else COMPARE
    if started in requests and requests[started][:_MAX_REQUEST_LENGTH] == run.get("request"):
        del requests[started]
        change = {"metadata": {"resourceVersion": metadata["resourceVersion"], "annotations": {started: None}}}
        await env.kube.patch("DatabaseCluster", metadata["namespace"], metadata["name"], change)
    return {key: value[:_MAX_REQUEST_LENGTH] for key, value in requests.items()}


def _scheduled(view: TopologyView, status: Object) -> tuple[str | None, str | None]:
    """Return the scheduled time that is due, and why the schedule is invalid."""
    line = view.multi_primary.compare_schedule or DEFAULT_SCHEDULE
    fires, refusal = (NEVER, None) if line.strip().lower() == "never" else cron.read(line, None, view.now)
    facts = CronFacts(
        now=view.now,
        fires=fires,
        refusal=refusal,
        suspended=bool(view.blueprint.cluster.spec.hibernate),
        since=parse_time(view.resource["metadata"]["creationTimestamp"]),
        resumed=None,
        last_run=parse_time(status.get("lastScheduledAt")),
    )
    due = plan_cron(facts).due
    return rfc3339(due), refusal


async def _advance(
    view: TopologyView, journal: StoredJournal, run: ComparisonState, env: Env
) -> tuple[ComparisonState, JobStatus]:
    """Take the run's next step. Return its new state, and the Job on which that is based."""
    blueprint = view.blueprint
    name = _job_name(view, run)
    writers = tuple(writer for writer, state in journal.members.items() if state != "Removed")
    backups = [
        safety_backup(blueprint.namespace, member_cluster(blueprint.name, writer), _run_id(view, run))
        for writer in writers
    ]
    job = ABSENT
    outcomes = []
    if run.phase is ComparisonPhase.RUNNING:
        job = await read_job(env, blueprint.namespace, name, blueprint.cluster.metadata.uid, view.now)
    else:
        outcomes = [backup_outcome(n, await env.kube.get("Backup", blueprint.namespace, n)) for n in run.backups or ()]

    facts = ComparisonFacts(
        now=view.now.replace(microsecond=0),
        writers=writers,
        unavailable=tuple(w for w in writers if not view.member_facts(w, journal.members[w]).available),
        other_operation=journal.operation.type if journal.operation and journal.operation != OPERATION else None,
        backup_names=tuple(backup["metadata"]["name"] for backup in backups),
        backups=tuple(outcomes),
        job_name=name,
        job=job.job,
        result=job.result,
    )
    plan = plan_comparison(run, facts)

    await clean_up(env, job, delete=plan.action is ComparisonAction.DELETE_JOB)
    if plan.action is ComparisonAction.BACK_UP:
        if not await journal.begin(OPERATION):
            return run, job
        for backup in backups:
            await create_if_absent(env, backup)
    elif plan.action is ComparisonAction.CREATE_JOB:
        task = CompareTask(topology=describe(view, journal), repair_from=run.source)
        context = await backup_context.gather(blueprint.namespace, blueprint.name, env)
        template = job_template(env, context, None, task, name=name, owner=view.resource)
        await create_if_absent(env, comparison_job(replace(template, account=None)))
    return plan.run, job


def _record_result(view: TopologyView, status: Object, job: JobStatus) -> None:
    """Update `status["result"]` from a Job that has ended."""
    if job.active or job.report is None:
        return
    if job.report.comparison is not None:
        status["result"] = {"comparedAt": rfc3339(view.now), **_result_fields(job.report.comparison)}
    elif job.report.ok:
        status.pop("result", None)  # It was from before the repair.


def _result_fields(comparison: Comparison) -> Object:
    return {
        "tables": comparison.tables,
        "divergentTables": comparison.divergent_tables,
        "divergentRows": comparison.divergent_rows,
        "orphanedRows": comparison.orphaned_rows,
        "findings": [without_none(asdict(finding)) for finding in comparison.findings],
    }


def _run_id(view: TopologyView, run: ComparisonState) -> str:
    identity = f"{view.blueprint.cluster.metadata.uid} {run.request} {rfc3339(run.started_at)}"
    return short_digest(identity, length=10)


def _job_name(view: TopologyView, run: ComparisonState) -> str:
    return f"{view.blueprint.name}-{run.type}-{_run_id(view, run)}"


async def _report(view: TopologyView, status: Object, refusal: str | None, env: Env) -> None:
    """Write the status and its condition, and record an Event if a run has just finished."""
    resource = view.resource
    before = status_of(view.resource)
    desired = consistency(view.blueprint.name, status, refusal)
    if not await report_part(env, resource, MANAGER, [CONDITION], filter(None, [desired]), comparison=status):
        return
    run = status.get("run") or {}
    if "finishedAt" in run and run != (before.get("comparison") or {}).get("run"):
        is_good = run["phase"] == "Complete" and desired is not None and desired.status == "True"
        message = f"{run['message']} {desired.message}" if desired and run["phase"] == "Complete" else run["message"]
        await env.recorder.record(resource, run["reason"], message, kind="Normal" if is_good else "Warning")
