"""Read everything that the next decision about a MaintenanceSchedule needs."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date, datetime

from matriarch.api.cluster.topology import has_members
from matriarch.api.maintenance import MaintenanceSchedule
from matriarch.api.model import refusals
from matriarch.common.errors import Refused
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.backup import context
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.controller.maintenance.windows import window_of
from matriarch.controller.operations import import_hold, list_for_cluster
from matriarch.decide.maintenance.plan import SETUP_WAIT, ScheduleFacts
from matriarch.decide.maintenance.tasks import DEFAULT_PERIODS, REQUEST
from matriarch.decide.maintenance.window import Window
from matriarch.decide.objects import condition_of
from matriarch.decide.operations.holder import MAINTENANCE, Operation, find_holder
from matriarch.decide.operations.resources import operations_of
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.resources.jobs.job import job_name


@dataclass(frozen=True, slots=True, kw_only=True)
class Gathered:
    found: Object
    schedule: MaintenanceSchedule
    cluster: BackupContext
    window: Window | None
    """None if it is invalid."""
    interruption: Verdict | None
    """Why no run may start or continue."""

    @property
    def periods(self) -> dict[str, str]:
        return {**DEFAULT_PERIODS, **{task.name: task.every for task in self.schedule.spec.tasks or ()}}

    def run_name(self, number: int) -> str:
        """Return the name of a run's report, and of its Job, certificate and Role."""
        return job_name(self.cluster.name, "maintain", self.schedule.metadata.uid[:6], number)


async def gather(found: Object, env: Env) -> Gathered:
    schedule = MaintenanceSchedule.model_validate(found)
    cluster = await context.gather(schedule.metadata.namespace, schedule.spec.cluster, env)
    try:
        window = window_of(schedule.spec)
        interruption = await _interruption(schedule, cluster, env)
    except Refused as error:
        window = None
        interruption = Verdict.stalled(error.reason, str(error))
    return Gathered(found=found, schedule=schedule, cluster=cluster, window=window, interruption=interruption)


async def schedule_facts(gathered: Gathered, window: Window, env: Env) -> ScheduleFacts:
    schedule = gathered.schedule
    status = gathered.schedule.status
    cluster = gathered.cluster.cluster
    request = schedule.metadata.annotations.get(REQUEST, "")[:MAX_STATUS_TEXT]
    return ScheduleFacts(
        now=gathered.cluster.now,
        window=window,
        periods=gathered.periods,
        completed={task.name: date.fromisoformat(task.completed_on) for task in status.tasks if task.completed_on},
        last_window=date.fromisoformat(status.last_window) if status.last_window else None,
        request=request if request not in ("", status.handled) else None,
        suspended=bool(schedule.spec.suspend),
        obstacle=gathered.interruption or await _obstacle(schedule, gathered.cluster, env),
        restarts_pending=bool(cluster and cluster.status.rollout and cluster.status.rollout.outdated),
        setup_pending=await _is_being_set_up(gathered.cluster, env),
    )


async def _is_being_set_up(cluster: BackupContext, env: Env) -> bool:
    if cluster.cluster is None:
        return False
    if cluster.now - datetime.fromisoformat(cluster.cluster.metadata.creation_timestamp) > SETUP_WAIT:
        return False
    if cluster.open or condition_of(cluster.cluster_object, "Ready").get("status") == "False":
        return True
    for kind in ("Migration", "Database"):  # A Database's extension can restart the instances.
        for resource in await list_for_cluster(env, kind, cluster.namespace, cluster.name):
            if condition_of(resource, "Ready").get("status") != "True":
                return True
    return False


async def _interruption(schedule: MaintenanceSchedule, cluster: BackupContext, env: Env) -> Verdict | None:
    name = cluster.name
    if invalid := refusals(schedule.spec, "spec"):
        return Verdict.stalled("InvalidSpec", "; ".join(invalid))
    if cluster.cluster_object is None:
        return Verdict.working("MissingCluster", f"There is no DatabaseCluster {name} in this namespace.")
    if has_members(cluster.cluster_object):
        members = ((cluster.cluster_object.get("status") or {}).get("topology") or {}).get("members") or ()
        message = (
            f"DatabaseCluster {name} is multi-primary or sharded, and has no instances of its own to maintain. A "
            f"schedule can name one of its members instead: {', '.join(m['cluster'] for m in members) or 'none yet'}."
        )
        return Verdict.stalled("UnsupportedTopology", message)
    if cluster.hibernates:
        return Verdict.ready("ClusterHibernated", f"DatabaseCluster {name} is hibernated.")
    if held := await import_hold(env, cluster.namespace, name, MAINTENANCE):
        return Verdict.ready(held.reason, held.message)
    return _blocking_verdict(
        schedule, cluster, [*cluster.restores, *await list_for_cluster(env, "Migration", cluster.namespace, name)]
    )


async def _obstacle(schedule: MaintenanceSchedule, cluster: BackupContext, env: Env) -> Verdict | None:
    """Return why no run can start. A run that has started continues, for example through a failover."""
    assert cluster.cluster is not None
    available = next(
        (condition for condition in cluster.cluster.status.conditions if condition.type == "Available"), None
    )
    if available is not None and available.reason == "ReplicaCluster":
        message = f"DatabaseCluster {cluster.name} is a replica cluster. Maintenance starts after its promotion."
        return Verdict.ready("ReplicaCluster", message)
    if available is None or available.status != "True":
        return _waiting(f"DatabaseCluster {cluster.name} to accept writes")
    return _blocking_verdict(
        schedule, cluster, await list_for_cluster(env, "MaintenanceSchedule", cluster.namespace, cluster.name)
    )


def _blocking_verdict(schedule: MaintenanceSchedule, cluster: BackupContext, others: list[Object]) -> Verdict | None:
    holder = find_holder(
        Operation(MAINTENANCE, schedule.metadata.name, cluster.now), operations_of(others, cluster.now)
    )
    return _waiting(str(holder)) if holder is not None else None


def _waiting(what: str) -> Verdict:
    return Verdict.ready("WaitingForCluster", f"Waiting for {what}.")
