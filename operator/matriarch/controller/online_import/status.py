"""Write the status, events and metrics of an Import."""

from __future__ import annotations

from datetime import datetime

from matriarch.api.online_import import DEFAULT_WAL_CAP, Import
from matriarch.common.text_limits import MAX_SHORT_TEXT
from matriarch.common.units import quantity
from matriarch.controller.cluster import dependants
from matriarch.controller.env import Env
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.online_import.clusters import cluster_names
from matriarch.controller.writes import apply_status, record_verdict
from matriarch.decide.conditions import common_status, readiness_conditions
from matriarch.decide.online_import.stages import PROGRESSING, RETRY
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.jobs.import_spec import Report, Request
from matriarch.kube.client import Object
from matriarch.resources.online_import import IMPORT_OF

REPORT_EXPIRY = 90.0  # seconds


def worker_verdict(name: str, report: Report | None, request: Request, now: datetime) -> Verdict:
    if report is None or now.timestamp() - report.time > REPORT_EXPIRY:
        message = f"Waiting for the worker. If this lasts, see `kubectl describe pod -l {IMPORT_OF}={name}`."
        return Verdict.working("WorkerUnavailable", message)
    if report.request != request.id:
        return Verdict.working(OperationState.STARTING, "Waiting for the worker to take up the request.")
    return Verdict(Readiness(report.readiness), report.reason, report.message)


async def write_status(env: Env, manifest: Object, verdict: Verdict, fields: Object) -> None:
    resource = Import.model_validate(manifest)
    previous = manifest.get("status") or {}
    metadata = resource.metadata
    status = fields | common_status(
        manifest, fields.get("phase", "NotStarted"), readiness_conditions(verdict), env.now()
    )
    if RETRY in metadata.annotations:
        status["observedRetry"] = metadata.annotations[RETRY][:MAX_SHORT_TEXT]
    METRICS.imports[metadata.namespace, resource.spec.cluster, metadata.name] = import_gauges(
        status, verdict, resource.spec.max_retained_wal
    )
    if status == previous:
        return
    await apply_status(env, manifest, status, if_same="uid")
    if status["conditions"] != previous.get("conditions"):
        notify_clusters(env, resource)
    is_new = verdict.reason not in {condition.reason for condition in resource.status.conditions}
    if is_new and verdict.readiness is not Readiness.WORKING:
        await record_verdict(env, manifest, verdict)


def notify_clusters(env: Env, resource: Import) -> None:
    for name in cluster_names(resource).values():
        env.enqueue(dependants.KIND, resource.metadata.namespace, name)


def import_gauges(status: Object, verdict: Verdict, wal_cap: str | None) -> dict[str, float]:
    if status["phase"] == "Finished":
        return {}
    is_blocked = verdict.readiness is not Readiness.READY and verdict.reason not in PROGRESSING
    limit = status.get("retainedWalLimitBytes") or quantity(wal_cap or DEFAULT_WAL_CAP)
    gauges = {
        "matriarch_import_blocked": is_blocked,
        "matriarch_import_lag_bytes": status.get("lagBytes"),
        "matriarch_import_retained_wal_bytes": status.get("retainedWalBytes"),
        "matriarch_import_retained_wal_limit_bytes": limit,
    }
    return {name: float(value) for name, value in gauges.items() if value is not None}
