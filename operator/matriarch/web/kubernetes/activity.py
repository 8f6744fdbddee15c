"""List the running statements of all instances of a cluster, including those of its members, and cancel one."""

from __future__ import annotations

import asyncio
import time

from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.objects import status_of
from matriarch.kube.cancel_requests import request_cancel
from matriarch.kube.client import Kube, Object
from matriarch.reports.activity import ACTIVITY_PATH, Activity, Cancellation, oldest_first, sqlite_has_no_activity
from matriarch.reports.insights import SkippedCheck
from matriarch.resources.members import members, owner_of
from matriarch.web.kubernetes import clusters, lookup
from matriarch.web.kubernetes.monitors import MonitorReader, QueryTextAccess, query_text_access

INSTANCE_TIMEOUT = 15.0  # seconds

_Results = dict[str, Activity | MatriarchError]


async def list_activity(kube: Kube, monitors: MonitorReader, cluster: Object, *, with_text: bool = True) -> Activity:
    """An instance that cannot be read is listed as skipped. Raises MatriarchError if none can."""
    if cluster["spec"].get("engine") == "sqlite":
        raise sqlite_has_no_activity()
    namespace = cluster["metadata"]["namespace"]
    own_name = cluster["metadata"]["name"]

    async def read_member(name: str) -> _Results:
        try:
            member = cluster
            if name != own_name:
                member = await lookup.get_resource(kube, "DatabaseCluster", namespace, name)
            access = await query_text_access(kube, member) if with_text else None
        except MatriarchError as error:
            return {name: error}
        instances = [instance["name"] for instance in status_of(member).get("instanceStatuses") or ()]
        if not instances:
            return {name: Unavailable(f"{name} has no running instance.")}
        reads = [_read_instance(monitors, member, instance, access) for instance in instances]
        return dict(zip(instances, await asyncio.gather(*reads), strict=True))

    member_names = [member["cluster"] for member in members(cluster)] or [own_name]
    results: _Results = {}
    for member_results in await asyncio.gather(*map(read_member, member_names)):
        results |= member_results
    return _combine(results)


async def cancel(kube: Kube, monitors: MonitorReader, cluster: Object, statement_id: str) -> Cancellation:
    """The first check only gives a viewer a clear error. The API server decides when the request is written."""
    namespace = cluster["metadata"]["namespace"]
    name = owner_of(cluster, clusters.leader(cluster))
    if not await lookup.is_allowed(kube, "patch", "DatabaseCluster", namespace, name):
        message = f"Cancelling needs the permission to `patch` the DatabaseCluster {name} in the namespace {namespace}."
        raise Refused(message, reason="Forbidden")
    activity = await list_activity(kube, monitors, cluster, with_text=False)
    instance = activity.cancellable(statement_id).instance
    return await request_cancel(kube, await lookup.get_owner(kube, cluster, instance), instance, statement_id)


async def _read_instance(
    monitors: MonitorReader, cluster: Object, instance: str, access: QueryTextAccess | None
) -> Activity | MatriarchError:
    try:
        async with asyncio.timeout(INSTANCE_TIMEOUT):
            activity = await monitors.read(Activity, cluster, ACTIVITY_PATH, access, instance)
    except TimeoutError:
        message = f"The monitor of {instance} did not respond within {INSTANCE_TIMEOUT:g} s."
        return Unavailable(message, reason="MonitorUnavailable")
    except MatriarchError as error:
        return error
    return activity if access else activity.without_query_text()


def _combine(results: _Results) -> Activity:
    activities = [result for result in results.values() if isinstance(result, Activity)]
    errors = {name: result for name, result in results.items() if isinstance(result, MatriarchError)}
    if not activities:
        raise next(iter(errors.values()))
    skipped = [SkippedCheck("queries", f"the sessions on {name}", str(error)) for name, error in errors.items()]
    for activity in activities:
        skipped += activity.skipped
    statements = oldest_first(statement for activity in activities for statement in activity.statements)
    has_query_text = all(activity.has_query_text for activity in activities)
    return Activity(time.time(), statements, tuple(skipped), has_query_text)
