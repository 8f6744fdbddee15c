"""Mark the lag in a cluster's status as old. An idle cluster, or one of a large fleet, is not updated for minutes."""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.cli.terminal import ago
from matriarch.kube.client import Object

_CURRENT = timedelta(minutes=1)


def lag_age(status: Object, now: datetime) -> str:
    """Return the text to put after a lag, which is empty if the lag is current."""
    reported = status.get("reportedAt")
    return f" (as of {ago(reported, now)})" if reported and now - datetime.fromisoformat(reported) > _CURRENT else ""
