"""The Prometheus metrics of `matriarch serve`. Pure.

Their names and labels are those that the controller gives a cluster, so the same alert rules apply.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from matriarch.common.exposition import Metrics
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.reports.metrics import HELP
from matriarch.repository.names import parse_timestamp
from matriarch.serve.health import LocalState
from matriarch.serve.responses import NAMESPACE

_HELP = {**HELP, "matriarch_problems": "Entries in the list of problems, by severity."}


def collect(cluster: str, state: LocalState, *, is_backing_up: bool) -> Metrics:
    """An unknown value is omitted, so that alerts can tell it from a bad one."""
    metrics = Metrics()
    place = {"namespace": NAMESPACE, "cluster": cluster}

    def add(name: str, value: float, **labels: str) -> None:
        metrics.add(name, _HELP[name], value, place | labels)

    add("matriarch_cluster_new", 0)  # Alerts about availability need it.
    add("matriarch_backup_running", is_backing_up)
    for condition in state.conditions:
        add("matriarch_cluster_condition", 1, type=condition.type, status=condition.status, reason=condition.reason)
    for name, is_faulty in _faults(state.conditions):
        add(name, is_faulty)
    for name, time in _times(state):
        if time is not None:
            add(name, time.timestamp())
    if (loss := state.assessment.loss_seconds) is not None:
        add("matriarch_rpo_exposure_seconds", loss)
    for severity in ("critical", "warning"):
        count = sum(problem.severity == severity for problem in state.assessment.problems)
        add("matriarch_problems", count, severity=severity)
    return metrics


def _faults(conditions: tuple[Condition, ...]) -> Iterator[tuple[str, bool]]:
    faults = [condition for condition in conditions if condition.status == "False"]
    types = {condition.type for condition in faults}
    reasons = {condition.reason for condition in faults}
    if "NoStore" not in reasons:  # This server was asked only to monitor.
        yield "matriarch_backup_unhealthy", ConditionType.BACKUP_HEALTHY in types
    yield "matriarch_backup_key_gone", ConditionType.BACKUP_KEYS_PRESENT in types
    yield "matriarch_backup_store_lost", "BackupsLost" in reasons
    yield "matriarch_wal_archive_gap", "WalGap" in reasons
    # A drill that this machine could not complete proves nothing about the backup.
    yield "matriarch_drill_failed", ConditionType.RESTORABLE in types and "DrillNotCompleted" not in reasons


def _times(state: LocalState) -> Iterator[tuple[str, datetime | None]]:
    """As for a cluster, the last success and the last failure are those of any store."""
    successes = (
        parse_timestamp(manifest.body.finished) for store in state.stores for manifest in store.contents.good[:1]
    )
    yield "matriarch_backup_last_success_timestamp_seconds", max(successes, default=None)
    failures = filter(None, (store.failed_at for store in state.stores))
    yield "matriarch_backup_last_failure_timestamp_seconds", max(failures, default=None)
    proved = state.assessment.restore_proved_at
    yield "matriarch_drill_last_success_timestamp_seconds", datetime.fromisoformat(proved) if proved else None
