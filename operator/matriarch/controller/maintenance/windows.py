"""Read the maintenance windows of a cluster, for reconcilers whose work should wait for one."""

from __future__ import annotations

import contextlib
from datetime import datetime

from matriarch.api.maintenance import MaintenanceScheduleSpec, MaintenanceWindow
from matriarch.common.errors import Refused
from matriarch.decide.maintenance.window import Window, closed_until, parse_window
from matriarch.kube.client import Kube
from matriarch.kube.listing import list_if_installed


def window_of(spec: MaintenanceScheduleSpec) -> Window:
    """Raises Refused (InvalidWindow)."""
    window = spec.window or MaintenanceWindow()
    return parse_window(window.start, window.hours, window.time_zone, window.days)


async def read_windows(kube: Kube, namespace: str, cluster: str, *, holding_restarts: bool = False) -> list[Window]:
    """Return the valid windows of the cluster's schedules, or only of those with `holdRestarts`."""
    schedules = await list_if_installed(kube, "MaintenanceSchedule", namespace)
    windows = []
    for spec in (MaintenanceScheduleSpec.model_validate(schedule["spec"]) for schedule in schedules):
        if spec.cluster == cluster and (spec.hold_restarts or not holding_restarts):
            with contextlib.suppress(Refused):
                windows.append(window_of(spec))
    return windows


async def restarts_held_until(kube: Kube, namespace: str, cluster: str, now: datetime) -> datetime | None:
    return closed_until(await read_windows(kube, namespace, cluster, holding_restarts=True), now)
