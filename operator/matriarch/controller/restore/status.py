"""Build the status of a Restore: its steps and their times, and the results of the check and the verification."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from matriarch.api.restore import CheckedBackup, Restore
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.backup.context import creation_time
from matriarch.controller.backup.status import JOBS_OWN, one_shot_status
from matriarch.controller.restore.new_cluster import bootstrap_warning
from matriarch.controller.restore.physical import recovery_fields
from matriarch.decide.database.libraries import ExtensionUse, encode_uses
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import parse_time, rfc3339, status_of, without_none
from matriarch.decide.restore import later_writes
from matriarch.decide.restore.facts import STEPS, Mode, RestorePlan, RestoreStep, StepState
from matriarch.decide.sqlite.backup import is_sqlite_backup
from matriarch.decide.verdict import Verdict
from matriarch.jobs import result
from matriarch.jobs.litestream import ShippedResult
from matriarch.kube.client import Object


def restore_status(
    restore: Object,
    plan: RestorePlan,
    mode: Mode,
    *,
    now: datetime,
    job: str | None,
    safety: str | None,
    report: result.Result | None,
    gone: bool = False,
    scheduled_jobs: str = "",
) -> dict[str, Any]:
    """Return the whole status that the controller applies.

    `report` is the result of the step that ran before this plan. `gone` means that the source cluster no longer exists,
    so the new cluster cannot copy its spec.
    """
    previous = status_of(restore)
    status = {key: value for key, value in previous.items() if key not in JOBS_OWN}
    status.setdefault("startedAt", rfc3339(now))
    status["steps"] = _steps(previous.get("steps") or (), plan, mode, rfc3339(now))
    if plan.step is not None:
        status["step"] = str(plan.step)
    if plan.note_target is not None:
        status["targetUid"] = plan.note_target
    _record_job(status, plan, job)
    if safety is not None and plan.steps.get(RestoreStep.SAFETY) is not None:
        status["safetyBackup"] = safety

    if report is not None and report.ok:
        status |= _reported_fields(restore, report)
        if (missing := (report.recover or report).not_restored) and not mode.is_live:
            status["notRestored"] = missing
        is_new = mode in (Mode.NEW, Mode.RECOVER)
        name_warning = _bootstrap_warning(restore, status) if gone and is_new else ""
        _record_warnings(status["steps"], report, name_warning)

    verdict = _with_warning(plan, status["steps"])
    status.pop("scheduledJobs", None)
    if scheduled_jobs:
        status["scheduledJobs"] = scheduled_jobs
        if plan.phase is Phase.COMPLETE:
            verdict = replace(verdict, message=f"{verdict.message} {scheduled_jobs}")
    warnings = []
    if plan.phase is Phase.COMPLETE and not mode.is_live:
        reached = f"{describe_end(status)} {status.get('notRestored', '')}".strip()
        verdict = replace(verdict, message=f"{verdict.message} {reached}".strip())
        warnings = [later_writes.condition(reached)] if "notRestored" in status else []
        status["rtoSeconds"] = round((now - creation_time(restore)).total_seconds())
        taken_at = parse_time((status.get("checked") or {}).get("takenAt"))
        # Without a recovery target, the RPO is the backup's age.
        if taken_at is not None and "rpoSeconds" not in status:
            status["rpoSeconds"] = max(0, round((creation_time(restore) - taken_at).total_seconds()))
    return status | one_shot_status(restore, plan.phase, verdict, now, *warnings)


def describe_end(status: Mapping[str, Any]) -> str:
    """Return a sentence with the time of the restored data."""
    recovered = status.get("recovered") or {}
    if last_commit := recovered.get("lastCommit"):
        return f"The last recovered commit is from {last_commit}."
    time = recovered.get("time") or (status.get("checked") or {}).get("takenAt")
    return f"The data is from {time}." if time else ""


def _record_job(status: dict[str, Any], plan: RestorePlan, job: str | None) -> None:
    """Set `job` and `attempt`, which describe the current step. They are cleared when the next step begins."""
    if plan.jobs_created:
        status["attempt"] = plan.jobs_created
    elif not plan.finished:
        status.pop("attempt", None)
    if plan.job_noted and job is not None:
        status["job"] = job
    elif not plan.finished:
        status.pop("job", None)


def _steps(previous: Any, plan: RestorePlan, mode: Mode, now: str) -> list[dict[str, Any]]:
    before = {step["name"]: step for step in previous}
    entries = []
    for name in STEPS[mode]:
        state = plan.steps.get(name, StepState.PENDING)
        step: dict[str, Any] = {**before.get(str(name), {}), "name": str(name), "state": str(state)}
        if state is not StepState.PENDING:
            step.setdefault("startedAt", now)
        if name is plan.step and plan.lift:
            # the cluster's startup timeout counts from when the hold is lifted, however late that is
            step["startedAt"] = now
        if state in (StepState.DONE, StepState.FAILED):
            step.setdefault("finishedAt", now)
        if name is plan.step and plan.message:
            step["message"] = plan.message[:MAX_STATUS_TEXT]
        elif state is StepState.DONE and before.get(name, {}).get("state") != StepState.DONE:
            step.pop("message", None)
            if plan.remark:
                step["message"] = plan.remark
        entries.append(step)
    return entries


def _record_warnings(steps: list[dict[str, Any]], report: result.Result, verify_warning: str) -> None:
    """Store the warnings of a successful Job in the message of its step."""
    step_name = RestoreStep.VERIFY if report.task == "verify" else RestoreStep.RESTORE
    messages = list(report.warnings)
    if step_name is RestoreStep.VERIFY:
        messages.append(verify_warning)
    warnings = " ".join(filter(None, messages))
    for step in steps:
        if step["name"] == step_name and warnings:
            step["message"] = warnings[:MAX_STATUS_TEXT]


def _with_warning(plan: RestorePlan, steps: list[dict[str, Any]]) -> Verdict:
    """Append the restore step's warnings to the final verdict, where a user who waits for completion will see them."""
    message = next((step.get("message") for step in steps if step["name"] == RestoreStep.RESTORE), None)
    if plan.phase is not Phase.COMPLETE or not message:
        return plan.verdict
    return replace(plan.verdict, message=f"{plan.verdict.message} {message}")


def _bootstrap_warning(restore: Object, status: Mapping[str, Any]) -> str:
    if not status.get("backupName") or is_sqlite_backup(status["backupName"]):  # shipped changes have no name
        return ""
    return bootstrap_warning(Restore.model_validate(restore), CheckedBackup.model_validate(status.get("checked") or {}))


def _data_time(backup: result.BackupResult) -> str:
    """Return the time of the backup's data: the start of a logical backup, or the end of a physical one."""
    return rfc3339(backup.started if backup.physical is None else backup.finished)


def _application_database(databases: Iterable[result.DatabaseResult]) -> result.DatabaseResult | None:
    """Guess the application's database: the default `app` if the backup has it, otherwise the largest."""
    databases = tuple(database for database in databases if database.name != "postgres")
    default = next((database for database in databases if database.name == database.owner == "app"), None)
    return default or max(databases, key=lambda database: database.size, default=None)


def _preloaded_for(restore: Object, backup: result.BackupResult) -> str | None:
    renamed = {"postgres": restore["spec"]["target"].get("postgresTablesInto") or "postgres_restored"}
    uses: list[ExtensionUse] = []
    for database in backup.databases:
        restored_name = renamed.get(database.name, database.name)
        uses += [ExtensionUse(extension, restored_name, database.owner) for extension in database.preloads]
    return encode_uses(uses)


def _shipped_fields(restore: Object, task: str, shipped: ShippedResult) -> Mapping[str, Any]:
    reached = datetime.fromisoformat(shipped.time)
    if task == "verify":
        folder = {"folder": shipped.folder} if shipped.folder else {}
        return {
            "location": shipped.location,
            "checked": {"takenAt": rfc3339(reached), "sizeBytes": shipped.size, **folder},
        }
    time = restore["spec"]["recoveryTarget"].get("time")
    target = datetime.fromisoformat(time) if time else creation_time(restore)
    return {
        "recovered": {"time": rfc3339(reached), "sizeBytes": shipped.size},
        "verification": {"tables": shipped.tables, "rows": shipped.rows},
        "rpoSeconds": max(0, round((target - reached).total_seconds())),
    }


def _reported_fields(restore: Object, report: result.Result) -> Mapping[str, Any]:
    if report.shipped is not None:
        return _shipped_fields(restore, report.task, report.shipped)
    if report.task == "recover" and report.recover is not None:
        return recovery_fields(Restore.model_validate(restore), report.recover)
    if report.task == "verify" and report.backup is not None:
        backup = report.backup
        if selected := restore["spec"].get("database"):
            backup = replace(backup, databases=tuple(d for d in backup.databases if d.name == selected))
        application = _application_database(backup.databases)
        checked = {
            "manifestSha256": backup.manifest_sha256,
            "takenAt": _data_time(backup),
            "postgresVersion": backup.server_version,
            "sizeBytes": backup.size,
            "database": application.name if application else None,
            "owner": application.owner if application else None,
            "folder": backup.folder,
            "preloadedFor": _preloaded_for(restore, backup),
        }
        if is_sqlite_backup(backup.name):
            checked |= dict.fromkeys(("postgresVersion", "database", "owner"))
        return {
            "backupName": backup.name,
            "location": backup.location,
            "checked": without_none(checked),
        }
    if report.task == "restore" and report.restore is not None:
        restored = report.restore
        return {
            "verification": {
                "tables": restored.tables,
                "rows": restored.rows,
                "differing": [],
                "amcheck": "ok" if restored.amcheck else "not run",
            }
        }
    return {}
