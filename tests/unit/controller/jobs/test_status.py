"""Facts derived from the status of a Job and its Pods."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from matriarch.common import reasons
from matriarch.controller.jobs.status import job_status
from matriarch.decide.jobs import JobState
from matriarch.jobs import result
from tests.unit.support.sample_jobs import MADE

NOW = datetime(2026, 3, 1, 2, 10, tzinfo=UTC)
GOOD = result.Result(ok=True, task="backup", reason=reasons.Reason.COMPLETED, message="ok")
BAD = result.Result(ok=False, task="backup", reason=reasons.Reason.STORE_UNAVAILABLE, message="S3 does not answer.")


def job(*conditions: tuple[str, str], **spec: Any) -> dict[str, Any]:
    status = {"conditions": [{"type": t, "status": "True", "reason": r} for t, r in conditions]}
    return {"metadata": {"name": "job-1"}, "spec": spec, "status": status}


def pod(
    name: str, created: str, *, termination: str | None = None, waits: Any = None, unschedulable: str = ""
) -> dict[str, Any]:
    status: dict[str, Any] = {}
    if termination is not None:
        status["containerStatuses"] = [
            {"name": "backup", "state": {"terminated": {"exitCode": 0, "message": termination}}}
        ]
    if waits is not None:
        status["containerStatuses"] = [{"name": "backup", "state": {"waiting": waits}}]
    if unschedulable:
        status["conditions"] = [{"type": "PodScheduled", "status": "False", "message": unschedulable}]
    return {"metadata": {"name": name, "creationTimestamp": created}, "status": status}


def test_waiting_sidecar_is_ignored() -> None:
    found = pod("p", "2026-03-01T02:00:00Z", waits={"reason": "CrashLoopBackOff"})
    found["status"]["containerStatuses"][0]["name"] = "a-sidecar"
    observed = job_status(job(), [found], NOW).job
    assert observed is not None
    assert observed.waiting == ""


def test_termination_message_of_sidecar_is_ignored() -> None:
    found = pod("p", "2026-03-01T02:00:00Z", termination=BAD.to_json())
    sidecar = {"name": "a-sidecar", "state": {"terminated": {"exitCode": 0, "message": GOOD.to_json()}}}
    found["status"]["containerStatuses"].insert(0, sidecar)
    assert job_status(job(), [found], NOW).report == BAD


@pytest.mark.parametrize(
    ("conditions", "state", "reason"),
    [
        ((), JobState.ACTIVE, ""),
        ((("SuccessCriteriaMet", "x"), ("Complete", "x")), JobState.SUCCEEDED, ""),
        ((("FailureTarget", "PodFailurePolicy"),), JobState.ACTIVE, ""),
        ((("FailureTarget", "x"), ("Failed", "BackoffLimitExceeded")), JobState.FAILED, "BackoffLimitExceeded"),
        ((("Suspended", "JobSuspended"),), JobState.ACTIVE, ""),
    ],
)
def test_job_state_follows_conditions(conditions: Any, state: JobState, reason: str) -> None:
    found = job_status(job(*conditions), [], NOW).job
    assert found is not None
    assert (found.state, found.reason) == (state, reason)


@pytest.mark.parametrize(
    ("name", "ended", "found"),
    [
        ("backup", {"exitCode": 137, "reason": "OOMKilled"}, True),
        ("backup", {"exitCode": 10, "reason": "OOMKilled"}, True),  # pg_dump alone was killed
        ("backup", {"exitCode": 137, "reason": "Error"}, False),  # killed for another reason
        ("a-sidecar", {"exitCode": 137, "reason": "OOMKilled"}, False),
    ],
)
def test_out_of_memory_comes_from_last_terminated_pod(name: str, ended: Any, found: bool) -> None:
    first = pod("a", "2026-03-01T02:00:00Z")
    other = pod("b", "2026-03-01T02:01:00Z")
    first["status"]["containerStatuses"] = [{"name": name, "state": {"terminated": ended}}]
    after = pod("c", "2026-03-01T02:02:00Z", termination=BAD.to_json())
    observed = [job_status(job(), pods, NOW).job for pods in ([first], [first, other], [first, after])]
    assert [facts is not None and facts.out_of_memory for facts in observed] == [found, found, False]


def test_the_newest_pod_that_left_a_result_counts() -> None:
    pods = [
        pod("a", "2026-03-01T02:00:00Z", termination=BAD.to_json()),
        pod("b", "2026-03-01T02:01:00Z", termination=GOOD.to_json()),
        pod("c", "2026-03-01T02:02:00Z", termination="failed to start container: no such image"),
    ]
    assert job_status(job(), pods, NOW).report == GOOD
    assert job_status(job(), pods[:1], NOW).report == BAD
    assert job_status(job(), pods[2:], NOW).report is None


def test_minimum_space_for_restore_in_place() -> None:
    """A physical backup needs its full size. Restored databases may be smaller than a logical backup records."""
    files = result.PhysicalResult(start_lsn="0/2000028", files=9, pages="passed", pages_checked=9, bad_pages=0)
    logical = replace(MADE, size=400, databases=(result.DatabaseResult(name="app", owner="app", size=800),))
    for backup, least in ((logical, 100), (replace(logical, physical=files), 400)):
        found = job_status(
            job(), [pod("p", "2026-03-01T02:00:00Z", termination=replace(GOOD, backup=backup).to_json())], NOW
        ).result
        assert found is not None
        assert found.least == least


@pytest.mark.parametrize(
    ("waits", "unschedulable", "message"),
    [
        ({"reason": "ImagePullBackOff", "message": "not found"}, "", "cannot start (ImagePullBackOff: not found)"),
        (None, "0/3 nodes are available", "cannot be scheduled (0/3 nodes are available)"),
    ],
)
def test_reason_for_pending_pod_is_reported(waits: Any, unschedulable: str, message: str) -> None:
    found = job_status(job(), [pod("p", "2026-03-01T02:00:00Z", waits=waits, unschedulable=unschedulable)], NOW).job
    assert found is not None
    assert message in found.waiting


@pytest.mark.parametrize(("created", "unusual"), [("2026-03-01T02:08:00Z", False), ("2026-03-01T02:07:59Z", True)])
def test_long_container_creation_is_reported(created: str, unusual: bool) -> None:
    """A short ContainerCreating is normal. A long one suggests a missing Secret or volume."""
    found = job_status(job(), [pod("p", created, waits={"reason": "ContainerCreating"})], NOW).job
    assert found is not None
    assert bool(found.waiting) == unusual
    assert not unusual or "kubectl describe pod p" in found.waiting


def test_suspended_job_is_detected() -> None:
    assert job_status(job(suspend=True), [], NOW).suspended
    assert not job_status(job(suspend=False), [], NOW).suspended


@pytest.mark.parametrize(
    ("deadline", "phase", "stuck"),
    [
        (None, "Running", False),
        ("2026-03-01T02:09:30Z", "Running", False),
        ("2026-03-01T02:08:30Z", "Running", True),
        ("2026-03-01T02:08:30Z", "Pending", True),
        ("2026-03-01T02:08:30Z", "Failed", False),
    ],
)
def test_pod_stuck_in_termination_is_detected(deadline: str | None, phase: str, stuck: bool) -> None:
    first = pod("p", "2026-03-01T02:00:00Z")
    first["status"]["phase"] = phase
    if deadline:
        first["metadata"]["deletionTimestamp"] = deadline
    assert bool(job_status(job(), [first], NOW).stuck) is stuck


def test_job_without_pod_is_reported() -> None:
    manifest = job()
    manifest["status"]["startTime"] = "2026-03-01T02:00:00Z"
    found = job_status(manifest, [], NOW).job
    assert found is not None
    assert "kubectl describe job job-1" in found.waiting
    assert found.pending == timedelta(0), "a drain may have just evicted its Pod"
    assert found.podless == datetime(2026, 3, 1, 2, tzinfo=UTC)
    manifest["status"]["startTime"] = "2026-03-01T02:09:50Z"
    found = job_status(manifest, [], NOW).job
    assert found is not None
    assert found.waiting == ""
