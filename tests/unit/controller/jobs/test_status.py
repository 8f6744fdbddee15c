"""What a Job and its pods say, as facts."""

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


def pod(name: str, created: str, *, said: str | None = None, waits: Any = None, unplaced: str = "") -> dict[str, Any]:
    status: dict[str, Any] = {}
    if said is not None:
        status["containerStatuses"] = [{"name": "backup", "state": {"terminated": {"exitCode": 0, "message": said}}}]
    if waits is not None:
        status["containerStatuses"] = [{"name": "backup", "state": {"waiting": waits}}]
    if unplaced:
        status["conditions"] = [{"type": "PodScheduled", "status": "False", "message": unplaced}]
    return {"metadata": {"name": name, "creationTimestamp": created}, "status": status}


def test_a_container_that_others_injected_says_nothing_of_the_job() -> None:
    found = pod("p", "2026-03-01T02:00:00Z", waits={"reason": "CrashLoopBackOff"})
    found["status"]["containerStatuses"][0]["name"] = "a-sidecar"
    looked = job_status(job(), [found], NOW).job
    assert looked is not None
    assert looked.waiting == ""


def test_the_last_word_of_an_injected_container_is_not_the_job_s() -> None:
    found = pod("p", "2026-03-01T02:00:00Z", said=BAD.to_json())
    theirs = {"name": "a-sidecar", "state": {"terminated": {"exitCode": 0, "message": GOOD.to_json()}}}
    found["status"]["containerStatuses"].insert(0, theirs)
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
def test_the_job_s_state(conditions: Any, state: JobState, reason: str) -> None:
    found = job_status(job(*conditions), [], NOW).job
    assert found is not None
    assert (found.state, found.reason) == (state, reason)


@pytest.mark.parametrize(
    ("name", "ended", "found"),
    [
        ("backup", {"exitCode": 137, "reason": "OOMKilled"}, True),
        ("backup", {"exitCode": 10, "reason": "OOMKilled"}, True),  # pg_dump alone was killed
        ("backup", {"exitCode": 137, "reason": "Error"}, False),  # by somebody
        ("a-sidecar", {"exitCode": 137, "reason": "OOMKilled"}, False),
    ],
)
def test_whether_the_last_pod_that_ended_lacked_memory(name: str, ended: Any, found: bool) -> None:
    one = pod("a", "2026-03-01T02:00:00Z")
    other = pod("b", "2026-03-01T02:01:00Z")
    one["status"]["containerStatuses"] = [{"name": name, "state": {"terminated": ended}}]
    after = pod("c", "2026-03-01T02:02:00Z", said=BAD.to_json())
    looked = [job_status(job(), pods, NOW).job for pods in ([one], [one, other], [one, after])]
    assert [facts is not None and facts.out_of_memory for facts in looked] == [found, found, False]


def test_the_newest_pod_that_left_a_result_counts() -> None:
    pods = [
        pod("a", "2026-03-01T02:00:00Z", said=BAD.to_json()),
        pod("b", "2026-03-01T02:01:00Z", said=GOOD.to_json()),
        pod("c", "2026-03-01T02:02:00Z", said="failed to start container: no such image"),
    ]
    assert job_status(job(), pods, NOW).report == GOOD
    assert job_status(job(), pods[:1], NOW).report == BAD
    assert job_status(job(), pods[2:], NOW).report is None


def test_what_a_restore_in_place_needs_at_least() -> None:
    """The files of a physical backup, all of them; databases may take less than a logical one says."""
    files = result.PhysicalResult(start_lsn="0/2000028", files=9, pages="passed", pages_checked=9, bad_pages=0)
    logical = replace(MADE, size=400, databases=(result.DatabaseResult(name="app", owner="app", size=800),))
    for made, least in ((logical, 100), (replace(logical, physical=files), 400)):
        found = job_status(
            job(), [pod("p", "2026-03-01T02:00:00Z", said=replace(GOOD, backup=made).to_json())], NOW
        ).result
        assert found is not None
        assert found.least == least


@pytest.mark.parametrize(
    ("waits", "unplaced", "says"),
    [
        ({"reason": "ImagePullBackOff", "message": "not found"}, "", "cannot start (ImagePullBackOff: not found)"),
        (None, "0/3 nodes are available", "cannot be scheduled (0/3 nodes are available)"),
    ],
)
def test_why_a_pod_does_not_run(waits: Any, unplaced: str, says: str) -> None:
    found = job_status(job(), [pod("p", "2026-03-01T02:00:00Z", waits=waits, unplaced=unplaced)], NOW).job
    assert found is not None
    assert says in found.waiting


@pytest.mark.parametrize(("created", "unusual"), [("2026-03-01T02:08:00Z", False), ("2026-03-01T02:07:59Z", True)])
def test_a_pod_that_waits_for_a_secret_or_a_volume_that_never_comes(created: str, unusual: bool) -> None:
    """For some time that is part of every start."""
    found = job_status(job(), [pod("p", created, waits={"reason": "ContainerCreating"})], NOW).job
    assert found is not None
    assert bool(found.waiting) == unusual
    assert not unusual or "kubectl describe pod p" in found.waiting


def test_a_suspended_job_is_seen_as_such() -> None:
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
def test_a_pod_that_no_node_ever_ends_is_found(deadline: str | None, phase: str, stuck: bool) -> None:
    one = pod("p", "2026-03-01T02:00:00Z")
    one["status"]["phase"] = phase
    if deadline:
        one["metadata"]["deletionTimestamp"] = deadline
    assert bool(job_status(job(), [one], NOW).stuck) is stuck


def test_a_job_without_a_pod_says_so() -> None:
    made = job()
    made["status"]["startTime"] = "2026-03-01T02:00:00Z"
    found = job_status(made, [], NOW).job
    assert found is not None
    assert "kubectl describe job job-1" in found.waiting
    assert found.pending == timedelta(0), "a drain may have sent its Pod away a moment ago"
    assert found.podless == datetime(2026, 3, 1, 2, tzinfo=UTC)
    made["status"]["startTime"] = "2026-03-01T02:09:50Z"
    found = job_status(made, [], NOW).job
    assert found is not None
    assert found.waiting == ""
