"""Repeat the faults of the resources that refer to a cluster, its Import and its running release, as conditions.

`matriarch status`, the dashboard and the alerts read only the cluster. This reconciler runs only while there is
such a condition. It then polls, because a deleted resource no longer names its cluster.
"""

from __future__ import annotations

from contextlib import suppress

from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.writes import report_part
from matriarch.decide.cluster.dependants import (
    REPEATED_TYPES,
    drill_fault,
    maintenance_fault,
    merge_faults,
    migration_fault,
    missing_database,
    protection_fault,
    running_release,
    search_fault,
    stalled_database,
    stalled_role,
)
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import condition_of
from matriarch.decide.online_import import holds
from matriarch.kube.client import Object
from matriarch.kube.errors import NotFound
from matriarch.kube.listing import list_if_installed

KIND = "DependantsOfCluster"
MANAGER = "matriarch-dependants"
INTERVAL = 30.0  # seconds

_FAULTS = {
    "Database": (missing_database, stalled_database, protection_fault),
    "DatabaseRole": (stalled_role,),
    "MaintenanceSchedule": (maintenance_fault,),
    "BackupSchedule": (drill_fault,),
    "Migration": (migration_fault, running_release),
    "SearchIndex": (search_fault,),
}


def notify(env: Env, dependant: Object, new_status: Object) -> None:
    """Queue the dependant's cluster if it has a fault, or had one. Call this after its status has been written."""
    finders = _FAULTS[dependant["kind"]]
    before = [find_fault(dependant) for find_fault in finders]
    after = [find_fault({**dependant, "status": new_status}) for find_fault in finders]
    if any(before) or any(after):
        key = Key(KIND, dependant["metadata"]["namespace"], dependant["spec"]["cluster"])
        env.queue.add_after(key, INTERVAL if before == after else 0)


def wake(env: Env, cluster: Object) -> None:
    """Resume polling after a restart of the controller."""
    if any(condition_of(cluster, kind) for kind in REPEATED_TYPES):
        env.queue.add_after(Key(KIND, cluster["metadata"]["namespace"], cluster["metadata"]["name"]), INTERVAL)


@reconciles(KIND)
async def reconcile_dependants(key: Key, env: Env) -> float | None:
    cluster = await env.kube.get("DatabaseCluster", key.namespace, key.name)
    if cluster is None or "deletionTimestamp" in cluster["metadata"]:
        return None
    faults: list[Condition] = []
    for kind, finders in _FAULTS.items():
        with suppress(NotFound):  # the kind's CRD is not installed
            own = [obj for obj in await env.kube.list(kind, key.namespace) if obj["spec"]["cluster"] == key.name]
            for find_fault in finders:
                faults += merge_faults(filter(None, map(find_fault, own)))
    faults += holds.cluster_condition(await list_if_installed(env.kube, "Import", key.namespace), key.name)
    await report_part(env, cluster, MANAGER, REPEATED_TYPES, faults)
    return INTERVAL if faults else None
