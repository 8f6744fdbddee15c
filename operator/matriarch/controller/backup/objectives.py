"""Compare a cluster's recovery objectives (RPO and RTO) with the state of its backups, WAL archive and drills."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from matriarch.api.cluster.objectives import seconds
from matriarch.controller.backup import archive_bases
from matriarch.controller.backup.context import BackupContext, shipped_until, stores_with_losses
from matriarch.controller.schedule.drill_status import latest
from matriarch.decide.backup.objectives import Compliance, DrillMeasurement, ObjectiveFacts, check_objectives
from matriarch.decide.backup.recovery_point import covering_backup, obstacle
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import parse_time, rfc3339, status_of, without_none
from matriarch.decide.restore import wal_gaps
from matriarch.kube.client import Object


@dataclass(frozen=True, slots=True)
class ObjectivesStatus:
    """The conditions, the value of `status.objectives`, and the gauges by metric name."""

    conditions: tuple[Condition, ...]
    status: dict[str, Any] | None
    figures: dict[str, float]


def evaluate_objectives(context: BackupContext, facts: ObjectiveFacts | None = None) -> ObjectivesStatus:
    """Evaluate the objectives. Pure."""
    if context.hibernates:  # nothing is written, so the age of the backups measures no risk
        return ObjectivesStatus((), None, {})
    facts = facts or objective_facts(context)
    rpo = facts.rpo
    rto = facts.rto
    if rpo is None and rto is None:
        return ObjectivesStatus((), None, {})
    compliance = check_objectives(facts)
    gauges = {"matriarch_objectives_missed": float(compliance.status == "False")}
    if rpo is not None:
        gauges["matriarch_objective_rpo_seconds"] = float(rpo)
    if rto is not None:
        gauges["matriarch_objective_rto_seconds"] = float(rto)
    return ObjectivesStatus(
        (Condition(ConditionType.OBJECTIVES_MET, compliance.status, compliance.reason, compliance.message),),
        _status(compliance, rpo, rto),
        gauges,
    )


def _status(found: Compliance, rpo: int | None, rto: int | None) -> dict[str, Any]:
    drill = found.drill
    fields = {
        "rpoSeconds": rpo,
        "rtoSeconds": rto,
        "measuredRpoSeconds": None if drill is None or drill.rpo is None else round(drill.rpo),
        "measuredRtoSeconds": None if drill is None or drill.rto is None else round(drill.rto),
        "measuredAt": rfc3339(drill.finished) if drill is not None else None,
        "schedule": drill.schedule if drill is not None else None,
    }
    return without_none(fields)


def objective_facts(context: BackupContext) -> ObjectiveFacts:
    objectives = None
    archive = None
    conditions = {}
    if context.cluster is not None:
        objectives = context.cluster.spec.objectives
        archive = context.cluster.status.wal_archive
        conditions = {condition.type: condition.status for condition in context.cluster.status.conditions}

    lost_stores = stores_with_losses(context)
    has_gap = conditions.get(wal_gaps.TYPE) == "False"
    drills = [_drill_measurement(schedule) for schedule in context.schedules]
    schedules_with_drills = [schedule for schedule in context.schedules if "drill" in schedule["spec"]]
    return ObjectiveFacts(
        now=context.now,
        rpo=seconds(objectives.rpo) if objectives and objectives.rpo else None,
        rto=seconds(objectives.rto) if objectives and objectives.rto else None,
        covered_until=_start_of_newest_backup(context, lost_stores),
        archive=has_gap or _has_base_backup(context, lost_stores),
        archive_works=conditions.get("ArchivingWal") == "True" and not has_gap,
        archive_waits=(archive.oldest_pending_seconds or 0) if archive else 0,
        drills=tuple(drill for drill in drills if drill is not None),
        has_unrestorable=any(backup.is_unrestorable for backup in context.own),
        lost=min(lost_stores, default=None),
        schedule=_first_name(context.schedules),
        drill_schedule=_first_name(schedules_with_drills),
        shipped_until=shipped_until(context),
        obstacle=obstacle(status_of(context.cluster_object)),
    )


def _start_of_newest_backup(context: BackupContext, lost_stores: set[str]) -> datetime | None:
    newest = covering_backup(context.own, lost_stores)
    return newest.started_at if newest is not None else None


def _has_base_backup(context: BackupContext, lost_stores: set[str]) -> bool:
    bases = archive_bases.find(context)
    return bases is not None and bool(bases["backups"]) and bases["store"] not in lost_stores


def _first_name(schedules: Iterable[Object]) -> str | None:
    return min((schedule["metadata"]["name"] for schedule in schedules), default=None)


def _drill_measurement(schedule: Object) -> DrillMeasurement | None:
    last = latest(status_of(schedule), asked="drill" in schedule["spec"])
    finished = parse_time((last or {}).get("finishedAt"))
    if last is None or finished is None:
        return None
    return DrillMeasurement(
        schedule=schedule["metadata"]["name"],
        finished=finished,
        passed=last.get("result") == "Passed",
        rto=last.get("rtoSeconds"),
        rpo=last.get("rpoSeconds"),
    )
