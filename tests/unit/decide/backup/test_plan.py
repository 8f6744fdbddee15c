"""The lifecycle of a Backup, including missing dependencies, competing operations and crashes."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.health import HealthFacts, backup_health
from matriarch.decide.backup.plan import BackupFacts, ClusterFacts, plan_backup, refused
from matriarch.decide.jobs import MAX_JOBS, JobDependency, JobFacts, JobState, Phase, Result
from matriarch.decide.operations.holder import BACKUP, RESTORE, Operation
from matriarch.decide.verdict import Readiness, Verdict
from tests.unit.decide.backup.samples import (
    CLUSTER,
    DAY,
    HOUR,
    MINUTE,
    NO_MEMBER,
    NOW,
    SECRET,
    facts,
    job_facts,
    running_facts,
)

NO_STORE = Verdict(Readiness.STALLED, "NoStore", "The cluster has no store: set spec.backup.stores.")
CLAIM = JobDependency(
    kind="PersistentVolumeClaim", name="orders-backups", holds="the backups of store local", found=frozenset()
)


def test_backup_id_is_recorded_before_the_job_is_created() -> None:
    first = plan_backup(facts())
    assert first.begin
    assert not first.make_job
    assert first.requeue == timedelta(0)
    second = plan_backup(running_facts(job_seen=False))
    assert second.make_job
    assert not second.begin
    assert second.jobs_created == 1


@pytest.mark.parametrize(
    ("given", "reason", "fragment"),
    [
        pytest.param({"cluster": None}, "MissingCluster", "no DatabaseCluster orders", id="cluster"),
        pytest.param(
            {"needs": (replace(SECRET, found=None),)}, "MissingSecret", "Secret s3 does not exist", id="secret"
        ),
        pytest.param(
            {"needs": (replace(SECRET, found=frozenset({"ACCESS_KEY_ID"})),)},
            "MissingSecretKey",
            "Secret s3 has no SECRET_ACCESS_KEY",
            id="key of a secret",
        ),
        pytest.param(
            {"needs": (SECRET, replace(SECRET, name="key", problem="Secret key holds no 32 bytes of base64."))},
            "InvalidSecret",
            "no 32 bytes",
            id="content of a secret",
        ),
        pytest.param(
            {"needs": (replace(CLAIM, found=None),)}, "MissingClaim", "orders-backups does not exist", id="claim"
        ),
        pytest.param(
            {"cluster": replace(CLUSTER, ready_instances=0)}, "ClusterNotReady", "No instance", id="no instance"
        ),
        pytest.param(
            {"holder": Operation(RESTORE, "r1")},
            "RestoreInProgress",
            "Restore r1",
            id="restore in place",
        ),
    ],
)
def test_missing_dependency_is_reported_and_awaited_until_a_timeout(given: Any, reason: str, fragment: str) -> None:
    plan = plan_backup(facts(**given))
    assert (plan.phase, plan.verdict.readiness, plan.verdict.reason) == (Phase.PENDING, Readiness.WORKING, reason)
    assert fragment in plan.verdict.message
    assert plan.requeue
    assert not plan.begin
    assert not plan.make_job

    start_field, timeout = ("created", 24 * HOUR) if reason == "RestoreInProgress" else ("lacks_since", HOUR)
    assert plan_backup(facts(**given, **{start_field: NOW - timeout})).phase is Phase.PENDING
    late = plan_backup(facts(**given, **{start_field: NOW - timeout - MINUTE}))
    assert (late.phase, late.verdict.readiness, late.verdict.reason) == (Phase.FAILED, Readiness.STALLED, reason)


@pytest.mark.parametrize(
    ("cluster", "reason"),
    [(replace(CLUSTER, refusal=NO_STORE), "NoStore"), (replace(CLUSTER, deleting=True), "ClusterDeleted")],
)
def test_permanent_problem_fails_immediately(cluster: ClusterFacts, reason: str) -> None:
    plan = plan_backup(facts(cluster=cluster))
    assert (plan.phase, plan.verdict.reason, plan.finished) == (Phase.FAILED, reason, True)


def test_recreated_backup_resource_does_not_run_again() -> None:
    plan = plan_backup(facts(cluster=None, again=Verdict(Readiness.STALLED, "Recreated", "It was made before.")))
    assert (plan.phase, plan.verdict.reason, plan.finished) == (Phase.FAILED, "Recreated", True)


def test_job_is_not_retried_after_the_cluster_was_deleted() -> None:
    result = Result(ok=False, reason="SourceUnavailable")
    plan = plan_backup(running_facts(cluster=None, job=job_facts(), result=result))
    assert (plan.phase, plan.verdict.reason, plan.drop_job) == (Phase.FAILED, "ClusterDeleted", True)
    first = plan_backup(running_facts(cluster=None, job=job_facts()))
    assert first.phase is Phase.RUNNING, "its Pod may be about to finish"
    assert plan_backup(running_facts(cluster=None, job=job_facts(), result=Result(ok=True))).phase is Phase.COMPLETE


def test_queued_backup_times_out() -> None:
    assert plan_backup(facts(holder=Operation(BACKUP, "a"))).verdict.reason == "Queued"
    plan = plan_backup(facts(holder=Operation(BACKUP, "a"), created=NOW - 25 * HOUR))
    assert (plan.phase, plan.verdict.reason) == (Phase.FAILED, "NeverStarted")


def test_dependency_timeout_does_not_include_time_in_the_queue() -> None:
    late = facts(created=NOW - 5 * HOUR, needs=(replace(SECRET, found=None),))
    first = plan_backup(late)
    assert (first.phase, first.lacks_since) == (Phase.PENDING, NOW)
    later = replace(late, lacks_since=NOW, now=NOW + HOUR + MINUTE)
    assert plan_backup(later).phase is Phase.FAILED
    clock_ahead = plan_backup(replace(later, lacks_since=NOW + 400 * DAY))
    assert clock_ahead.lacks_since == later.now, "a timestamp from the future is reset"


RECONCILE_INTERVAL = 15 * MINUTE
RECONCILES_PAST_TIMEOUT = 26 * HOUR // RECONCILE_INTERVAL  # a Backup waits for at most 25 hours
OBSTACLES: list[dict[str, Any]] = [
    {"needs": (replace(SECRET, found=None),)},
    {"cluster": replace(CLUSTER, ready_instances=0)},
    {"holder": Operation(RESTORE, "r1")},
    {"holder": Operation(BACKUP, "a")},
]


@given(st.lists(st.sampled_from(OBSTACLES), min_size=RECONCILES_PAST_TIMEOUT, max_size=RECONCILES_PAST_TIMEOUT))
def test_alternating_obstacles_still_time_out(obstacles: list[dict[str, Any]]) -> None:
    lacks_since = None
    for number, obstacle in enumerate(obstacles):
        plan = plan_backup(facts(**obstacle, now=NOW + number * RECONCILE_INTERVAL, lacks_since=lacks_since))
        if plan.phase is Phase.FAILED:
            return
        lacks_since = plan.lacks_since
    pytest.fail("it waited for more than a day and an hour")


@pytest.mark.parametrize(
    ("given", "phase", "reason"),
    [
        pytest.param({"job": job_facts()}, Phase.RUNNING, "Running", id="running"),
        pytest.param(
            {"job": job_facts(), "job_seen": False}, Phase.RUNNING, "Running", id="running, seen for the first time"
        ),
        pytest.param(
            {"job": job_facts(waiting="The image cannot be pulled.")}, Phase.RUNNING, "PodWaiting", id="no pod yet"
        ),
        pytest.param(
            {"job": job_facts(), "result": Result(ok=False, reason="StoreUnavailable")},
            Phase.RUNNING,
            "Retrying",
            id="retry",
        ),
        pytest.param(
            {"job": job_facts(JobState.SUCCEEDED), "result": Result(ok=True)}, Phase.COMPLETE, "Complete", id="complete"
        ),
        pytest.param({"result": Result(ok=True)}, Phase.COMPLETE, "Complete", id="complete, its Job cleaned up"),
        pytest.param(
            {"job": job_facts(JobState.FAILED, reason="BackoffLimitExceeded"), "result": Result(ok=True)},
            Phase.COMPLETE,
            "Complete",
            id="complete, its pod killed before it could exit",
        ),
        pytest.param(
            {
                "job": job_facts(JobState.FAILED),
                "result": Result(ok=False, reason="MissingBucket", message="There is none."),
            },
            Phase.FAILED,
            "MissingBucket",
            id="failed with a result",
        ),
        pytest.param(
            {"job": job_facts(JobState.FAILED, reason="BackoffLimitExceeded")},
            Phase.FAILED,
            "BackoffLimitExceeded",
            id="killed",
        ),
        pytest.param(
            {"job": job_facts(JobState.FAILED, reason="DeadlineExceeded")},
            Phase.FAILED,
            "DeadlineExceeded",
            id="too slow",
        ),
        pytest.param({"job": job_facts(out_of_memory=True)}, Phase.RUNNING, "Retrying", id="out of memory once"),
        pytest.param(
            {"job": job_facts(JobState.FAILED, out_of_memory=True), "result": Result(ok=False, reason="DumpFailed")},
            Phase.FAILED,
            "OutOfMemory",
            id="out of memory every time",
        ),
        pytest.param({"job": job_facts(JobState.SUCCEEDED)}, Phase.RUNNING, "Retrying", id="succeeded, result lost"),
        pytest.param({}, Phase.RUNNING, "Retrying", id="vanished"),
        pytest.param({"jobs_created": MAX_JOBS}, Phase.FAILED, "JobVanished", id="vanished once too often"),
        pytest.param(
            {"job": job_facts(JobState.SUCCEEDED), "jobs_created": MAX_JOBS},
            Phase.FAILED,
            "JobVanished",
            id="result lost on every attempt",
        ),
        pytest.param(
            {"cluster": None, "job": job_facts()}, Phase.RUNNING, "Running", id="the cluster was deleted meanwhile"
        ),
    ],
)
def test_job_state_and_result_determine_the_phase(given: Any, phase: Phase, reason: str) -> None:
    plan = plan_backup(running_facts(**given))
    assert (plan.phase, plan.verdict.reason) == (phase, reason)
    assert plan.finished == phase.over
    assert plan.verdict.message.endswith((".", "Unavailable"))


def test_refused_job_blocks_the_queue_for_at_most_an_hour() -> None:
    first = refused(running_facts(job_seen=False), "exceeded quota.")
    assert (first.phase, first.verdict.reason, first.lacks_since) == (Phase.RUNNING, "JobRefused", NOW)
    last = refused(running_facts(job_seen=False, lacks_since=NOW - HOUR - MINUTE), "exceeded quota.")
    assert (last.phase, last.verdict.reason, last.finished) == (Phase.FAILED, "JobRefused", True)
    assert "exceeded quota." in last.verdict.message

    # The same limit applies while no instance is available for a physical backup.
    no_member = {"physical": True, "job_seen": False, "cluster": replace(CLUSTER, no_member=NO_MEMBER)}
    assert plan_backup(running_facts(**no_member)).lacks_since == NOW
    assert plan_backup(running_facts(**no_member, lacks_since=NOW - 2 * HOUR)).verdict == replace(
        NO_MEMBER, readiness=Readiness.STALLED
    )


def test_no_physical_backup_begins_without_a_member() -> None:
    snapshot = facts(physical=True, cluster=replace(CLUSTER, no_member=NO_MEMBER))
    assert plan_backup(snapshot).verdict.reason == "NoMember"
    assert not plan_backup(snapshot).begin
    assert plan_backup(replace(snapshot, lacks_since=NOW - 2 * HOUR)).phase is Phase.FAILED


def test_finished_backup_cannot_be_planned_again() -> None:
    for phase in (Phase.COMPLETE, Phase.FAILED):
        with pytest.raises(ValueError, match="has finished"):
            plan_backup(running_facts(phase=phase))


# Interruptions: a simulation in which any component can crash at any time.


@dataclass
class World:
    """A Backup's status, Jobs and store. Each step imitates a real component, which may crash first."""

    phase: Phase | None = None
    backup_id: str | None = None
    jobs_created: int = 0
    job_seen: bool = False
    jobs: dict[int, JobState] = field(default_factory=dict)  # by Job number
    jobs_ever_created: set[int] = field(default_factory=set)
    result: Result | None = None
    store: dict[str, int] = field(default_factory=dict)
    """File name to how many manifests were written under it."""
    ids_chosen: int = 0

    def facts(self) -> BackupFacts:
        state = self.jobs.get(self.jobs_created)
        return facts(
            phase=self.phase,
            backup_id=self.backup_id,
            jobs_created=self.jobs_created,
            job_seen=self.job_seen,
            job=JobFacts(name=f"job-{self.jobs_created}", state=state) if state else None,
            result=self.result,
        )

    def reconcile(self, *, crashes_after_status: bool) -> None:
        """Act as the controller: write the plan to the status, and then create its Job."""
        if self.phase is not None and self.phase.over:
            return
        plan = plan_backup(self.facts())
        if plan.begin:
            assert self.backup_id is None, "a second name was chosen"
            self.ids_chosen += 1
            self.backup_id = f"file-{self.ids_chosen}"
        self.phase = plan.phase
        self.jobs_created = plan.jobs_created
        self.job_seen = plan.job_seen
        if plan.make_job and not crashes_after_status:
            self.jobs.setdefault(plan.jobs_created, JobState.ACTIVE)
            self.jobs_ever_created.add(plan.jobs_created)

    def end_job(self, event: str) -> None:
        """End the newest active Job as `event` describes."""
        active = [n for n, state in self.jobs.items() if state is JobState.ACTIVE]
        if not active or self.backup_id is None:
            return
        number = active[-1]
        if event in ("succeeds", "killed after the manifest", "succeeds without a result"):
            self.store.setdefault(self.backup_id, 1)  # a second run finds the manifest and only reports
            if event == "succeeds":
                self.result = Result(ok=True)
            self.jobs[number] = JobState.FAILED if event == "killed after the manifest" else JobState.SUCCEEDED
        elif event == "fails":
            self.result = Result(ok=False, reason="StoreUnavailable", message="S3 does not answer.")
            self.jobs[number] = JobState.FAILED

    def delete_job(self) -> None:
        self.jobs.pop(self.jobs_created, None)


EVENTS = st.sampled_from(
    [
        "reconcile",
        "reconcile",
        "controller crashes",
        "succeeds",
        "fails",
        "killed after the manifest",
        "succeeds without a result",
        "delete job",
    ]
)


@given(st.lists(EVENTS, max_size=40))
def test_interrupted_backup_finishes_with_at_most_one_stored_backup(events: list[str]) -> None:
    world = World()
    for event in events:
        if event in ("reconcile", "controller crashes"):
            world.reconcile(crashes_after_status=event == "controller crashes")
        elif event == "delete job":
            world.delete_job()
        else:
            world.end_job(event)
        assert sum(state is JobState.ACTIVE for state in world.jobs.values()) <= 1, "two Jobs are active at once"

    # Without further faults the Backup ends. Three rounds are enough to create a Job, end it and read its result.
    for _ in range(3 * MAX_JOBS + 3):
        world.reconcile(crashes_after_status=False)
        world.end_job("succeeds")
    assert world.phase is not None
    assert world.phase.over, "it never ended"
    assert world.ids_chosen == 1
    assert len(world.store) <= 1
    assert len(world.jobs_ever_created) <= MAX_JOBS
    if world.phase is Phase.COMPLETE:
        assert world.store == {"file-1": 1}, "complete without a backup in the store"


# Health of the cluster's backups


def test_health_warns_of_data_loss_without_a_wal_archive() -> None:
    inputs = {
        "configured": True,
        "now": NOW,
        "last_success": NOW - HOUR,
        "last_failure": None,
        "due": {},
        "succeeded": {},
    }
    for archives, warns in ((False, True), (True, False), (None, False)):
        _, _, message = backup_health(HealthFacts(**inputs, archives=archives))
        assert ("would be lost" in message) == warns


def health(**overrides: Any) -> tuple[str, str]:
    """Return the condition's status and reason. By default, the nightly backup succeeded an hour ago."""
    fields: dict[str, Any] = {
        "configured": True,
        "now": NOW,
        "last_success": NOW - HOUR,
        "last_failure": None,
        "due": {"nightly": NOW - 3 * HOUR},
    }
    fields |= overrides
    fields.setdefault("succeeded", dict.fromkeys(fields["due"], fields["last_success"]))
    status, reason, message = backup_health(HealthFacts(**fields))
    assert message
    return status, reason


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, ("True", "BackedUp")),
        ({"due": {}}, ("True", "BackedUpByHand")),
        ({"configured": False}, ("False", "NotConfigured")),
        ({"last_failure": NOW - MINUTE}, ("False", "LastBackupFailed")),
        ({"last_failure": NOW - 2 * HOUR}, ("True", "BackedUp")),
        ({"last_success": None, "last_failure": NOW}, ("False", "LastBackupFailed")),
        ({"last_success": NOW - DAY}, ("False", "Overdue")),
        ({"last_success": None, "replaced": True}, ("False", "DataReplaced")),
        ({"last_suspect": NOW}, ("False", "LastBackupSuspect")),
        ({"last_suspect": NOW - 2 * HOUR}, ("True", "BackedUp")),
        ({"last_suspect": NOW, "last_success": None}, ("False", "LastBackupSuspect")),
        ({"last_success": NOW - DAY, "due": {"nightly": NOW - HOUR}}, ("True", "BackedUp")),
        ({"last_success": NOW - 3 * DAY, "due": {"weekly": NOW - 5 * DAY}}, ("True", "BackedUp")),
        ({"last_success": None}, ("False", "Overdue")),
        (
            {"due": {"nightly": NOW - 10 * HOUR}, "succeeded": {"hourly": NOW, "nightly": NOW - DAY}},
            ("False", "Overdue"),
        ),
        ({"due": {"nightly": NOW - 10 * HOUR}, "succeeded": {"nightly": NOW - 9 * HOUR}}, ("True", "BackedUp")),
        ({"last_success": None, "due": {"nightly": NOW - HOUR}}, ("Unknown", "NoBackupYet")),
        ({"last_success": None, "due": {}}, ("False", "NoBackup")),
        ({"last_success": None, "due": {"weekly": None}}, ("Unknown", "NoBackupYet")),
        ({"broken": {"weekly": "It is odd."}}, ("False", "InvalidSchedule")),
        ({"last_success": None, "due": {}, "broken": {"weekly": "It is odd."}}, ("False", "InvalidSchedule")),
        ({"last_success": NOW - DAY, "broken": {"weekly": "It is odd."}}, ("False", "Overdue")),
    ],
)
def test_backup_health_status_and_reason(given: Any, expected: tuple[str, str]) -> None:
    assert health(**given) == expected
