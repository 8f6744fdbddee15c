"""Gather the health facts of a DatabaseCluster from its status. Pure.

The operator repeats there the faults of everything that refers to the cluster. So one read suffices, also for a whole
fleet, and for a caller who may read nothing else.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from matriarch.decide.backup import recovery_point
from matriarch.decide.cluster.stale_status import LEASE_AHEAD
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.health.assessment import Addressee, HealthFacts, Node, assess, find_problems
from matriarch.decide.objects import Manifest, condition_of, parse_time, status_of
from matriarch.decide.restore.scheduled_jobs import held_jobs
from matriarch.reports.health import Assessment

NEXT_RUN_GRACE = timedelta(minutes=15)
"""How far the next scheduled run may be in the past. The operator advances it whenever it starts a run."""
PLANNED_OUTAGE_TIMEOUT = timedelta(minutes=10)
"""How long planned work may leave a cluster without a primary before that is critical."""
SWITCHOVER_REPORT_TIMEOUT = timedelta(minutes=1)

_PLANNED_OUTAGES = ("Creating", "SearchingStore", "Waking", "SwitchingOver")
_RESTARTS = ("Starting", "DoorClosed")
_NOT_REPORTED = Condition(ConditionType.READY, "False", "NotReported", "The operator has not reported a state yet.")
_MEMBER_BACKUP_TYPES = ("ArchivingWal", "WalContinuous", "StoreIntact")
_NOT_CONTINUOUS = ("NotEnabled", "ArchiveGivenUp")


def assess_cluster(cluster: Manifest, now: datetime) -> Assessment:
    backup = status_of(cluster).get("backup") or {}
    conditions = conditions_of(cluster) or [_NOT_REPORTED]
    if _is_outage_planned(cluster, now):  # Ready has the same message, as a warning.
        conditions = [condition for condition in conditions if condition.type != ConditionType.AVAILABLE]
    if is_switchover_ending(cluster, now):
        conditions = [condition for condition in conditions if condition.type != ConditionType.STATUS_CURRENT]
    is_sqlite = cluster.get("spec", {}).get("engine") == "sqlite"  # Available describes its only instance.
    facts = HealthFacts(
        now=now,
        conditions=(
            *conditions,
            *_missed_run(parse_time(backup.get("nextRun")), now),
            *_missing_schedule(cluster),
            *held_jobs(cluster),
        ),
        nodes=() if is_sqlite else nodes_of(cluster),
        addressee=Addressee(cluster=cluster["metadata"]["name"], namespace=cluster["metadata"].get("namespace")),
        recoverable_until=recoverable_until(cluster),
        is_continuous=_is_continuous(cluster),
        hibernated_at=_hibernated_at(cluster),
        restore_proved_at=parse_time(backup.get("restoreProvedAt")),
        store_checked_at=None if "bases" in backup else _last_check(backup),
    )
    return assess(facts)


def conditions_of(cluster: Manifest) -> list[Condition]:
    return [
        Condition(ConditionType(c["type"]), c.get("status", "Unknown"), c.get("reason", ""), c.get("message") or "")
        for c in status_of(cluster).get("conditions") or ()
    ]


def nodes_of(cluster: Manifest) -> tuple[Node, ...]:
    """Return the instances that should be running."""
    status = status_of(cluster)
    if condition_of(cluster, "Hibernated"):
        return ()
    replication = cluster.get("spec", {}).get("replication") or {}
    delayed = {replica["instance"] for replica in replication.get("delayed") or ()}
    nodes = []
    for instance in status.get("instanceStatuses") or ():
        if instance.get("plannedAbsence"):
            continue
        fault = (instance.get("message") or instance.get("state") or "unknown").rstrip(".")
        node = Node(
            name=instance["name"],
            is_replica=instance.get("role") != "primary" and instance["name"] != status.get("primary"),
            connected=instance.get("state") != "unreachable",
            fault=None if instance.get("ready") else fault,
            lag_bytes=instance.get("lagBytes"),
            lag_seconds=instance.get("lagSeconds"),
            delayed=instance["name"] in delayed,
        )
        nodes.append(node)
    return tuple(nodes)


def _is_outage_planned(cluster: Manifest, now: datetime) -> bool:
    """Return whether the cluster has no primary because of work that is still within its time."""
    available = condition_of(cluster, "Available")
    ready = condition_of(cluster, "Ready")
    # A rollout restarts the only instance in place.
    is_restart = available.get("reason") in _RESTARTS and "holdingSince" in status_of(cluster).get("rollout", {})
    if available.get("reason") not in _PLANNED_OUTAGES and not is_restart:
        return False
    # Available has been False throughout a hibernation, and Ready throughout a rollout.
    began = parse_time(max(available.get("lastTransitionTime", ""), ready.get("lastTransitionTime", "")) or None)
    return began is not None and now - began < PLANNED_OUTAGE_TIMEOUT


def is_switchover_ending(cluster: Manifest, now: datetime) -> bool:
    """Return whether the status is stale only because a switchover's target has just taken the Lease."""
    status = status_of(cluster)
    switchover = status.get("switchover") or {}
    started = parse_time(switchover.get("startedAt"))
    return (
        condition_of(cluster, "StatusCurrent").get("reason") == LEASE_AHEAD
        and switchover.get("state") == "running"
        and switchover.get("to") == status.get("primary")
        and started is not None
        and now - started < SWITCHOVER_REPORT_TIMEOUT
    )


def _hibernated_at(cluster: Manifest) -> datetime | None:
    hibernated = condition_of(cluster, "Hibernated")
    return parse_time(hibernated.get("lastTransitionTime")) if hibernated.get("status") == "True" else None


def _missed_run(next_run: datetime | None, now: datetime) -> Iterator[Condition]:
    """A stopped operator leaves every condition as it was, so only the clock reveals that backups have stopped."""
    if next_run is not None and next_run + NEXT_RUN_GRACE < now:
        message = f"The backup of {next_run:%Y-%m-%dT%H:%M:%SZ} has not started: check that the operator is running."
        yield Condition(ConditionType.BACKUP_HEALTHY, "False", "Overdue", message)


def _missing_schedule(cluster: Manifest) -> Iterator[Condition]:
    is_by_hand = condition_of(cluster, "BackupHealthy").get("reason") == "BackedUpByHand"
    if is_by_hand and not condition_of(cluster, "Hibernated"):
        message = "No further backup is scheduled: each BackupSchedule is suspended, or there is none."
        yield Condition(ConditionType.BACKUP_HEALTHY, "False", "NotScheduled", message)


def _last_check(backup: Manifest) -> datetime | None:
    """Return when a Job last checked the store that has the newest backup."""
    stores = backup.get("stores") or ()
    return next((parse_time(store.get("lookedAt")) for store in stores if store["name"] == backup.get("store")), None)


def recoverable_until(cluster: Manifest) -> datetime | None:
    """Return `status.recoverableUntil` as it will be once its reconciler has seen the newest state of the backups."""
    status = status_of(cluster)
    continuous_until = status.get("recoverableUntil") if _is_continuous(cluster) else None
    return parse_time(recovery_point.of_cluster(status, continuous_until))


def _is_continuous(cluster: Manifest) -> bool:
    for kind in ("ArchivingWal", "Shipping"):
        if (condition := condition_of(cluster, kind)) and condition.get("reason") not in _NOT_CONTINUOUS:
            return True
    status = status_of(cluster)
    has_no_such_condition = "topology" in status or bool(condition_of(cluster, "Hibernated"))
    backed_up_until = (status.get("backup") or {}).get("coveredUntil", "")
    return has_no_such_condition and status.get("recoverableUntil", "") > backed_up_until


def member_backup_fault(members: Iterable[Manifest]) -> Condition | None:
    """Return a parent's BackupHealthy condition if the archive or the store of one of its members has a fault."""
    for member in members:
        conditions = [condition for condition in conditions_of(member) if condition.type in _MEMBER_BACKUP_TYPES]
        for problem in find_problems(conditions):
            if problem.reason == "EarlierBackupDamaged":  # A good backup has followed, so the member is protected.
                continue
            message = f"Member {member['metadata']['name']}: {problem.message}"
            return Condition(ConditionType.BACKUP_HEALTHY, "False", "MemberUnprotected", message)
    return None
