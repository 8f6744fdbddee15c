"""The plan and the conditions of a SQLite cluster."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from matriarch.decide.cluster.facts import Claim, Pod
from matriarch.decide.sqlite.cluster import SqliteFacts, cluster_conditions, plan_cluster
from matriarch.decide.sqlite.report import Fault, Report

GIB = 1 << 30
CLAIM = Claim(uid="c", requested=GIB, capacity=GIB)
POD = Pod(uid="p", hash="h", running=True, ready=True)
REPORT = Report(version="3.55.0", size_bytes=4096, free_bytes=GIB // 2, total_bytes=GIB)
FULL = replace(REPORT, free_bytes=0)
HEALTHY = SqliteFacts(
    instance="notes-1", storage_bytes=GIB, pod_hash="h", established=True, claim=CLAIM, pod=POD, report=REPORT
)
ACTIONS = ("create_claim", "grow_claim", "create_pod", "delete_pod")
NOTHING = {"claim": None, "pod": None, "report": None}


@pytest.mark.parametrize(
    ("change", "reason", "actions", "available"),
    [
        ({}, "AllInstancesReady", (), True),
        ({"report": None}, "AllInstancesReady", (), True),
        (NOTHING | {"established": False}, "Creating", ("create_claim", "create_pod"), False),
        (NOTHING, "DataMissing", (), False),
        ({"pod": None, "report": None}, "Starting", ("create_pod",), False),
        ({"pod": replace(POD, finished=True, ready=False)}, "Starting", ("delete_pod",), False),
        ({"pod_hash": "new"}, "RollingUpdate", ("delete_pod",), True),
        ({"pod_hash": "new", "pod": replace(POD, terminating=True)}, "Starting", (), False),
        ({"pod_hash": "new", "claim": replace(CLAIM, terminating=True)}, "VolumeBeingDeleted", (), True),
        (NOTHING | {"established": False, "claim": replace(CLAIM, terminating=True)}, "Erasing", (), False),
        ({"storage_bytes": 2 * GIB}, "VolumeGrowing", ("grow_claim",), True),
        ({"report": FULL}, "VolumeFull", (), False),
        ({"report": FULL, "storage_bytes": 2 * GIB}, "VolumeGrowing", ("grow_claim",), False),
        ({"report": replace(REPORT, fault=Fault(reason="DatabaseCorrupt", message=""))}, "DatabaseCorrupt", (), False),
        ({"refusals": ("spec.pooler",), "pod_hash": "new"}, "InvalidSpec", (), True),
    ],
)
def test_plan(change: dict[str, Any], reason: str, actions: tuple[str, ...], available: bool) -> None:
    facts = replace(HEALTHY, **change)
    plan = plan_cluster(facts)
    assert (plan.verdict.reason, tuple(a for a in ACTIONS if getattr(plan, a))) == (reason, actions)
    assert {c.type: c.status for c in cluster_conditions(facts, plan.verdict)}["Available"] == str(available)


@pytest.mark.parametrize(
    ("change", "warnings"),
    [
        ({}, set()),
        ({"report": replace(REPORT, free_bytes=GIB // 20)}, {"VolumePressure"}),
        ({"report": replace(REPORT, replaced_files=("app.db.before-restore-1",))}, {"ReplacedDataKept"}),
        ({"storage_bytes": GIB // 2}, {"Advice"}),
        ({"ignored_annotations": ("matriarch.dev/switchover",)}, {"Advice"}),
    ],
)
def test_warnings_leave_the_cluster_ready(change: dict[str, Any], warnings: set[str]) -> None:
    facts = replace(HEALTHY, **change)
    true = {c.type for c in cluster_conditions(facts, plan_cluster(facts).verdict) if c.status == "True"}
    assert true == {"Ready", "Available", *warnings}
