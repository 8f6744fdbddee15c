"""Test the drill's Job, and how its result appears in the status, metrics and alerts."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql.drill.programs import ProgramFailedError, run_program
from matriarch.backup.postgresql.drill.settings import last_log_error, settings
from matriarch.backup.postgresql.recovery import source
from matriarch.cli.commands.backups.drill import find_drill_record
from matriarch.common.reasons import Reason
from matriarch.controller.metrics.registry import Metrics
from matriarch.controller.schedule.drill_status import drill_gauges
from matriarch.decide.backup.record import verified_backup_ids
from matriarch.jobs.drill_spec import DrillQuery, DrillResult, DrillTask
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec
from matriarch.postgres.config.catalogue_17 import PARAMETERS
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec
from matriarch.resources.jobs.drill_job import FOLDER, DrillJobTemplate, DrillVolume, drill_job
from tests.support.metric_samples import sample_values
from tests.unit.support.sample_jobs import JOB_TEMPLATE

DRILL = DrillJobTemplate(timeout=600, volume=DrillVolume(size="5Gi", needed=1 << 30))


def pod(drill: DrillJobTemplate = DRILL, **overrides: Any) -> dict[str, Any]:
    found: dict[str, Any] = drill_job(replace(JOB_TEMPLATE, tls=None, **overrides), drill)["spec"]["template"]["spec"]
    return found


def test_pod_can_write_only_to_its_own_volume() -> None:
    pod_spec = pod(claim="orders-store-main")
    assert pod_spec["automountServiceAccountToken"] is False
    assert "serviceAccountName" not in pod_spec
    (container,) = pod_spec["containers"]
    writable = {m["mountPath"] for m in container["volumeMounts"] if not m.get("readOnly")}
    assert writable == {"/tmp", FOLDER}
    assert not any(m["name"] == "tls" for m in container["volumeMounts"]), "no database credentials"
    assert container["securityContext"]["readOnlyRootFilesystem"] is True


def test_job_has_deadline_and_retry_limit() -> None:
    spec = drill_job(JOB_TEMPLATE, DRILL)["spec"]
    assert spec["activeDeadlineSeconds"] > DRILL.timeout
    assert 0 < spec["backoffLimit"] < 5
    assert spec["ttlSecondsAfterFinished"] > 3600, "the log must outlast a nightly run"
    # An instance that outgrows its node is evicted each time: such pods must count.
    assert [rule["action"] for rule in spec["podFailurePolicy"]["rules"]] == ["FailJob"]


def test_volume_is_ephemeral() -> None:
    (volume,) = [v for v in pod()["volumes"] if v["name"] == "drill"]
    assert volume["emptyDir"] == {"sizeLimit": "5Gi"}
    assert pod()["containers"][0]["resources"]["requests"]["ephemeral-storage"] == str(1 << 30)
    pod_spec = pod(DrillJobTemplate(timeout=1, volume=DrillVolume(size="5Gi", needed=1, storage_class="fast")))
    (volume,) = [v for v in pod_spec["volumes"] if v["name"] == "drill"]
    spec = volume["ephemeral"]["volumeClaimTemplate"]["spec"]
    assert (spec["storageClassName"], spec["resources"]["requests"]["storage"]) == ("fast", "5Gi")
    assert "ephemeral-storage" not in pod_spec["containers"][0]["resources"]["requests"]


@pytest.mark.parametrize(
    ("requests", "limits", "memory"),
    [
        ({}, {}, ("512Mi", "1Gi")),
        ({}, {"memory": "256Mi"}, (None, "256Mi")),
        ({"memory": "4Gi"}, {}, ("4Gi", None)),
        ({"memory": "2Gi"}, {"memory": "3Gi"}, ("2Gi", "3Gi")),
    ],
)
def test_default_resources_never_conflict_with_explicit_ones(
    requests: dict[str, str], limits: dict[str, str], memory: tuple[str | None, str | None]
) -> None:
    drill = DrillJobTemplate(timeout=1, volume=DRILL.volume, requests=requests, limits=limits)
    found = pod(drill)["containers"][0]["resources"]
    assert (found["requests"].get("memory"), found["limits"].get("memory")) == memory


def test_default_memory_limit_follows_other_jobs() -> None:
    """A large row needs more memory here than in other Jobs, because the server runs in the same container."""
    with_limit = DrillJobTemplate(timeout=1, volume=DRILL.volume, limits={"memory": "2Gi"})
    found = [pod(drill, memory=memory) for drill, memory in ((DRILL, "512Mi"), (DRILL, "4Gi"), (with_limit, "4Gi"))]
    assert [p["containers"][0]["resources"]["limits"]["memory"] for p in found] == ["1Gi", "4Gi", "2Gi"]


def test_task_round_trips_through_json() -> None:
    task = DrillTask(
        backup="b",
        method="physical",
        folder="/d",
        archive=True,
        archived_to="0/3000148",
        queries=(DrillQuery(name="q", sql="SELECT 'ä'", database="app", expect=""),),
    )
    cluster = ClusterIdentity(namespace="prod", name="orders", uid="u")
    spec = JobSpec(task="drill", cluster=cluster, store=StoreSpec(local=LocalStore(path="/x")), drill=task)
    assert JobSpec.from_json(spec.to_json()) == spec


def test_wal_is_fetched_at_the_rate_of_the_job(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    options: dict[str, Any] = {}
    monkeypatch.setattr(source, "WalRepository", lambda *_, **given: options.update(given))
    spec = JobSpec(
        task="drill",
        cluster=ClusterIdentity(namespace="prod", name="orders", uid="u"),
        store=StoreSpec(local=LocalStore(path=str(tmp_path))),
        drill=DrillTask(backup="b", method="physical", folder="/d"),
        max_rate=5 << 20,
    )
    source.RecoverySource.of_job(Job(spec), "/d", allow_unencrypted=True).open_wal(7)
    assert options["after_get"].rate == 5 << 20


def test_every_setting_is_known_to_postgresql() -> None:
    parameter_names = {row.partition("|")[0] for row in PARAMETERS.splitlines()}
    assert set(settings("/s", 0)) <= parameter_names


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        ("", "no output"),
        ("LOG:  starting\nLOG:  database system is shut down\n", "LOG:  database system is shut down"),
        (
            'FATAL:  the database system is starting up\nFATAL:  could not restore file "x"\nLOG:  bye\n',
            'FATAL:  could not restore file "x"',
        ),
        (
            "FATAL:  the database system is not accepting connections\nDETAIL:  It is off.\nPANIC:  WAL is odd\n",
            "PANIC:  WAL is odd",
        ),
    ],
)
def test_last_relevant_error_is_extracted_from_log(log: str, expected: str) -> None:
    assert last_log_error(log) == expected


GOOD = {
    "result": "Passed",
    "finishedAt": "2026-11-25T00:00:10Z",
    "downloadSeconds": 3.5,
    "replaySeconds": 9.0,
    "checkSeconds": 2.0,
    "rtoSeconds": 12.5,
    "rpoSeconds": 41.0,
}
FAILED = {"result": "Failed", "reason": "WalMissing", "finishedAt": "2026-11-26T00:00:10Z"}


def test_schedule_exports_drill_metrics() -> None:
    assert drill_gauges({}, asked=False, overdue=False) == {}, "no drill was asked for"
    found = drill_gauges({"lastDrill": FAILED, "drills": [FAILED, GOOD]}, asked=True, overdue=True)
    metrics = Metrics(schedules={("prod", "orders", "nightly"): found})
    exported = sample_values(metrics.text({}, {}), namespace="prod", cluster="orders", schedule="nightly")
    expected = {
        "failed": 1,
        "overdue": 1,
        "last_success_timestamp_seconds": 1795564810,
        "download_seconds": 3.5,
        "replay_seconds": 9,
        "check_seconds": 2,
        "rto_seconds": 12.5,
        "rpo_seconds": 41,
    }
    assert {f"matriarch_drill_{name}": value for name, value in expected.items()}.items() <= exported.items()
    metrics.forget_schedule("prod", "nightly")
    assert "nightly" not in metrics.text({}, {})


def test_long_result_fits_termination_message() -> None:
    drill = DrillResult(
        backup_id="i",
        backup_name="b",
        started="2026-11-25T00:00:10.000Z",
        download=1.0,
        replay=1.0,
        checks=1.0,
        size=1,
        databases=1,
        tables=1,
        queries=0,
        newest_transaction="2026-11-25T00:00:00.000Z",
        age=10.0,
    )
    text = Result(ok=True, task="drill", reason=Reason.COMPLETED, message="ä" * 9000, drill=drill).to_json()
    assert len(text.encode()) <= 4096
    assert Result.from_json(text).drill == drill


def test_the_command_waits_for_its_own_drill() -> None:
    before = {"status": {"drill": {"handled": "1"}, "lastDrill": GOOD}}
    assert find_drill_record(before, "2") is None
    running = {"status": {"drill": {"handled": "2", "active": {"job": "j"}}, "lastDrill": GOOD}}
    assert find_drill_record(running, "2") is None
    assert find_drill_record({"status": {"drill": {"handled": "2"}, "lastDrill": FAILED}}, "2") == FAILED
    assert find_drill_record({}, "2") is None


def test_passed_drill_marks_backup_verified_for_retention() -> None:
    drills = [{"result": "Passed", "backupId": "a"}, {"result": "Failed", "backupId": "b"}, {"result": "Passed"}]
    assert verified_backup_ids([], [], [{"status": {"drills": drills}}, {}, {"status": {}}]) == {"a"}


@pytest.mark.parametrize(
    ("program_timeout", "caller_timeout", "error"), [(0.1, 30, ProgramFailedError), (30, 0.1, TimeoutError)]
)
def test_a_program_and_its_children_end_with_a_timeout_or_a_cancellation(
    tmp_path: Path, program_timeout: float, caller_timeout: float, error: type[Exception]
) -> None:
    program = run_program("sh", "-c", "(sleep 10; touch ran) & wait", cwd=tmp_path, timeout=program_timeout)
    with pytest.raises(error):
        asyncio.run(asyncio.wait_for(program, caller_timeout))  # also waits for the thread that reads the output
    assert not (tmp_path / "ran").exists()
