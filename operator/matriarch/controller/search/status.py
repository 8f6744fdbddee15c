"""Turn what a reconcile observed into the status, the Events and the metrics of a SearchIndex."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta

from matriarch.api.search import RECOPY, SearchIndex
from matriarch.controller.cluster import dependants
from matriarch.controller.env import Env
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.writes import apply_status
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, common_status, readiness_conditions
from matriarch.decide.objects import rfc3339, status_of, without_none
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.resources import search
from matriarch.search.config import STREAMING, Report
from matriarch.sql.replication import LogicalSlot

MIB = 1 << 20
# These export no lag, and so raise no alert.
_INTENDED_STOPS = ("Suspended", "ClusterHibernated", "ClusterIsReplica", "ImportInProgress")


@dataclass(slots=True)
class Observed:
    obstacle: Verdict | None = None
    report: Report = field(default_factory=Report)
    slot_name: str | None = None
    slot: LogicalSlot | None = None
    dropped: LogicalSlot | None = None  # the slot that this reconcile dropped

    @property
    def is_blocked(self) -> bool:
        """Whether the obstacle lasts, so that the worker is stopped."""
        return self.obstacle is not None and self.obstacle.reason not in ("ClusterUnavailable", "DatabaseBusy")


async def report(env: Env, found: Object, observed: Observed) -> Verdict:
    index = SearchIndex.model_validate(found)
    previous = status_of(found)
    now = env.now().replace(microsecond=0)
    verdict = _verdict(index, observed)
    status = next_status(found, observed, now)
    place = index.metadata.namespace, index.spec.cluster, index.metadata.name
    METRICS.search_indexes[place] = search_gauges(status, verdict.reason, observed.slot, now)
    if status != previous:
        await apply_status(env, found, status, if_same="uid")
        before = {(condition.type, condition.reason) for condition in index.status.conditions}
        for condition in status["conditions"]:
            is_warning = condition["type"] in ("Stalled", "SlotDropped", "DocumentsRejected", "LossyMapping")
            if is_warning and (condition["type"], condition["reason"]) not in before:
                await env.recorder.record(found, condition["reason"], condition["message"], kind="Warning")
    dependants.notify(env, found, status)
    return verdict


def next_status(resource: Object, observed: Observed, now: datetime) -> Object:
    """Return the whole status. Pure."""
    index = SearchIndex.model_validate(resource)
    verdict = _verdict(index, observed)
    worker = observed.report
    slot = observed.slot
    if worker.lag_seconds is not None and verdict.reason == STREAMING:
        since = rfc3339(now - timedelta(seconds=worker.lag_seconds)) if worker.lag_seconds else None
    elif verdict.reason == "ClusterIsReplica":
        since = None  # Otherwise a promotion would report the whole time as a replica cluster as lag.
    else:
        since = index.status.behind_since or rfc3339(now)
    rejected = index.status.rejected_documents if worker.rejected is None else worker.rejected
    desired = readiness_conditions(verdict) + _warnings(index, observed, verdict, rejected or 0)
    progress = {"rows": worker.copied_rows} | (
        {"estimatedRows": worker.estimated_rows} if worker.estimated_rows else {}
    )
    phase = verdict.reason if verdict.reason in ("Streaming", "Copying", "Suspended") else verdict.readiness
    status = {
        **common_status(resource, phase, desired, now),
        "slot": observed.slot_name or index.status.slot,
        "progress": None if worker.copied_rows is None else progress,
        "lagSeconds": None if observed.is_blocked or index.spec.suspend else _seconds_since(since, now),
        "behindSince": since,
        "lagBytes": slot and slot.lag_bytes // MIB * MIB,
        "retainedWalBytes": slot and slot.retained_bytes // MIB * MIB,
        "rejectedDocuments": rejected,
    }
    return without_none(status)


def search_gauges(status: Object, reason: str, slot: LogicalSlot | None, now: datetime) -> dict[str, float]:
    gauges: dict[str, float] = {}
    if reason not in _INTENDED_STOPS:
        gauges["matriarch_search_lag_seconds"] = _seconds_since(status.get("behindSince"), now)
    if slot is not None:
        gauges["matriarch_search_lag_bytes"] = slot.lag_bytes
        gauges["matriarch_search_retained_wal_bytes"] = slot.retained_bytes
    if "rejectedDocuments" in status:
        gauges["matriarch_search_rejected_documents"] = status["rejectedDocuments"]
    return gauges


def _seconds_since(time: str | None, now: datetime) -> int:
    return max(0, int((now - datetime.fromisoformat(time)).total_seconds())) if time else 0


def _verdict(index: SearchIndex, observed: Observed) -> Verdict:
    worker = observed.report
    if observed.obstacle and observed.obstacle.reason == "ClusterHibernated" and _was_ready(index):
        return Verdict.ready("ClusterHibernated", f"Streaming resumes when {index.spec.cluster} wakes up.")
    if observed.obstacle and observed.obstacle.reason == "ClusterIsReplica":
        return Verdict.ready("ClusterIsReplica", observed.obstacle.message)  # GitOps tools would wait for a promotion.
    if observed.obstacle:
        return observed.obstacle
    if index.spec.suspend:
        return Verdict.ready("Suspended", "spec.suspend has stopped the worker and dropped the slot.")
    if worker.reason == STREAMING and observed.slot is None:  # the worker has not noticed it yet
        return Verdict.working("Starting", "Waiting for a new slot and copy.")
    readiness = Readiness.READY if worker.reason == STREAMING else Readiness.WORKING
    return Verdict(Readiness.STALLED if worker.stalled else readiness, worker.reason, worker.message)


def _was_ready(index: SearchIndex) -> bool:
    is_current = index.status.observed_generation == index.metadata.generation  # a deletion raises the generation too
    return is_current and any(
        (condition.type, condition.status) == ("Ready", "True") for condition in index.status.conditions
    )


def _warnings(index: SearchIndex, observed: Observed, verdict: Verdict, rejected: int) -> list[Condition]:
    warnings = []
    if observed.dropped:
        reason = "WalCapExceeded"
        cause = f"it retained {observed.dropped.retained_bytes // MIB} MiB (maxRetainedWal)"
        if observed.dropped.is_lost:
            reason = "SlotInvalidated"
            cause = "PostgreSQL invalidated it at the cluster's own limit for slots"
        message = f"The slot was dropped because {cause}. The index is outdated until a new copy has finished."
        warnings.append(Condition(ConditionType.SLOT_DROPPED, "True", reason, message))
    elif verdict.reason != STREAMING:
        warnings += _previous(index, ConditionType.SLOT_DROPPED)
    if observed.report.lossy_fields is None:
        warnings += _previous(index, ConditionType.LOSSY_MAPPING)
    elif observed.report.lossy_fields:
        message = (
            f"Searches can miss rows, because {observed.report.lossy_fields}. To rebuild the index, set another "
            f"target.index, or delete {index.spec.target.index} in the engine. To keep a type, put it in "
            "target.mappings."
        )
        warnings.append(Condition(ConditionType.LOSSY_MAPPING, "True", "FieldTypesDiffer", message))
    if rejected:
        message = (
            f"{rejected} rows are missing or outdated. `kubectl logs deployment/{search.name(index.metadata.name)}` "
            f"shows their IDs and causes. Correct the rows, or the mapping and then set the annotation {RECOPY}."
        )
        warnings.append(Condition(ConditionType.DOCUMENTS_REJECTED, "True", "RowsLeftOut", message))
    return warnings


def _previous(index: SearchIndex, kind: ConditionType) -> list[Condition]:
    return [Condition(kind, c.status, c.reason, c.message) for c in index.status.conditions if c.type == kind]
