"""Ask the controller for a maintenance run, and read its report."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Sequence

from matriarch.cli.kubernetes.cluster import call, condition, get_cluster, poll
from matriarch.cli.kubernetes.kubeconfig import kubectl
from matriarch.cli.terminal import ProgressNotes
from matriarch.common.console import note, printable
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.maintenance.report import RunReport
from matriarch.decide.maintenance.tasks import DRY_RUN, REQUEST
from matriarch.kube.client import Kube, Object
from matriarch.kube.maintenance_reports import read_report

KIND = "MaintenanceSchedule"
POLL_SECONDS = 1.0
_WILL_RUN = (None, "Scheduled", "Suspended", "Running", "WaitingForCluster", "UnknownTask")  # reasons of Ready


def request_run(name: str, namespace: str | None, words: Sequence[str], timeout: float, *, dry_run: bool) -> RunReport:
    request = " ".join((str(time.time_ns() // 1000), *words, *([DRY_RUN] if dry_run else [])))

    async def work(kube: Kube, here: str) -> RunReport:
        async with _schedule(kube, here, name) as schedule:
            metadata = schedule["metadata"]
            await kube.patch(KIND, here, metadata["name"], {"metadata": {"annotations": {REQUEST: request}}})
            try:
                return await _wait(kube, here, metadata["name"], request, timeout)
            except BaseException:
                await _withdraw(kube, here, metadata["name"], request)
                raise

    return call(work, namespace, interrupted="a run that a MaintenanceSchedule has started continues")


def last_report(name: str, namespace: str | None) -> RunReport:
    async def work(kube: Kube, here: str) -> RunReport:
        schedule = await _find_schedule(kube, here, name) or {}
        if not (reports := (schedule.get("status") or {}).get("reports")):
            raise Refused(f"{name} has no maintenance report in namespace {here}.", reason="NotFound")
        return await read_report(kube, here, reports[0]["configMap"])

    return call(work, namespace, interrupted="nothing was changed")


async def _find_schedule(kube: Kube, namespace: str, name: str) -> Object | None:
    schedules = await kube.list(KIND, namespace)
    named = [schedule for schedule in schedules if schedule["metadata"]["name"] == name]
    matching = named or [schedule for schedule in schedules if schedule["spec"]["cluster"] == name]
    if len(matching) > 1:
        names = ", ".join(schedule["metadata"]["name"] for schedule in matching)
        raise Refused(f"Cluster {name} has several MaintenanceSchedules. Name one of them: {names}.", reason="BadSpec")
    return matching[0] if matching else None


@contextlib.asynccontextmanager
async def _schedule(kube: Kube, namespace: str, name: str) -> AsyncIterator[Object]:
    """Yield the schedule. A cluster without one gets a suspended schedule for the duration of the block."""
    if (existing := await _find_schedule(kube, namespace, name)) is not None:
        yield existing
        return
    await get_cluster(kube, namespace, name)
    note(f"{name} has no MaintenanceSchedule, so no clean-up is declared and the report is not kept")
    metadata = {"generateName": f"{name}-once-", "namespace": namespace}
    created = await kube.create({"kind": KIND, "metadata": metadata, "spec": {"cluster": name, "suspend": True}})
    try:
        yield created
    finally:
        await kube.delete(KIND, namespace, created["metadata"]["name"])


async def _wait(kube: Kube, namespace: str, name: str, request: str, timeout: float) -> RunReport:
    progress = ProgressNotes()
    await asyncio.sleep(POLL_SECONDS)  # Let the controller update Ready.
    async for schedule in poll(kube, KIND, namespace, name, timeout, POLL_SECONDS):
        status = schedule.get("status") or {}
        ready = condition(schedule, "Ready")
        for report in status.get("reports") or ():
            if report.get("request") == request:
                return await read_report(kube, namespace, report["configMap"])
        if request not in (status.get("handled"), _request_of(schedule)):
            raise Refused("Another request replaced this one before it started. Try again later.", reason="Conflict")
        if ready.get("reason") not in _WILL_RUN:
            raise Refused(printable(ready["message"]), reason=ready["reason"])
        if ready.get("reason") in ("Running", "WaitingForCluster"):
            progress.update(ready["message"])
    raise Unavailable(f"The run did not finish within {timeout:.0f} s. See `{kubectl()} get maint {name} -o wide`.")


async def _withdraw(kube: Kube, namespace: str, name: str, request: str) -> None:
    """Remove the request, so that it cannot start heavy work at an unexpected later time."""
    schedule = await kube.get(KIND, namespace, name)
    if schedule is not None and _request_of(schedule) == request:
        await kube.patch(KIND, namespace, name, {"metadata": {"annotations": {REQUEST: None}}})


def _request_of(schedule: Object) -> str | None:
    return (schedule["metadata"].get("annotations") or {}).get(REQUEST)
