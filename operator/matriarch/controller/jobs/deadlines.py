"""Move the deadline of a Job whose work grows with the data. Pure.

Such a Job ends itself when it stops advancing (`common/stalls.py`), so its deadline is extended for as long as its Pod
runs. The deadline still ends a Job whose Pod does not start.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from matriarch.decide.objects import annotations_of, parse_time, status_of
from matriarch.kube.client import Object
from matriarch.resources.jobs.job import MAX_DEADLINE

_MARGIN = 3 * 3600  # seconds; a shorter outage of the controller does not end a Job


def extended_deadline(job: Object, pods: Iterable[Object], now: datetime) -> int | None:
    """Return the new `activeDeadlineSeconds`, or None to leave it as it is."""
    longest = annotations_of(job).get(MAX_DEADLINE, "")
    started = parse_time(status_of(job).get("startTime"))
    if not longest.isdecimal() or started is None or not any(map(_is_running, pods)):
        return None
    elapsed = int((now - started).total_seconds())
    deadline = job["spec"].get("activeDeadlineSeconds")
    if deadline is None or deadline >= min(int(longest), elapsed + _MARGIN):
        return None
    return min(int(longest), elapsed + 2 * _MARGIN)


def _is_running(pod: Object) -> bool:
    return status_of(pod).get("phase") == "Running"
