"""Read a cluster's insights from the monitor's plain port, which never sends query text."""

from __future__ import annotations

import re

from matriarch.common.errors import Unavailable
from matriarch.controller.env import Env
from matriarch.controller.monitor_client import find_monitor
from matriarch.decide.maintenance.reviews import HISTORY_SECONDS, Insights
from matriarch.kube.client import Object
from matriarch.reports.insights import History, Report

REPORT_TIMEOUT = 25.0  # seconds; all requests together must fit into one reconcile
_ERRORS = re.compile(rb'^matriarch_query_errors_total\{[^}]*class="(\w+)"[^}]*\} (\d+)', re.MULTILINE)


async def read_insights(env: Env, cluster: Object) -> Insights:
    """Raises Unavailable."""
    monitor = await find_monitor(env, cluster)
    with env.worker_slots.waiting():
        return Insights(
            report=await monitor.read(Report, "/v1/report", REPORT_TIMEOUT),
            history=await monitor.read(History, f"/v1/history?seconds={HISTORY_SECONDS}"),
            primary=monitor.pod,
            error_classes={name.decode(): int(n) for name, n in _ERRORS.findall(await monitor.get("/metrics"))},
        )


async def read_free_bytes(env: Env, cluster: Object) -> int | None:
    """Return the least free space that any instance has had lately, or None if that is not known."""
    try:
        monitor = await find_monitor(env, cluster)
        with env.worker_slots.waiting():
            points = (await monitor.read(History, "/v1/history?seconds=600")).points
    except Unavailable:
        return None
    return min((p.volume_bytes - (p.volume_used_bytes or 0) for p in points if p.volume_bytes), default=None)
