"""The MaintenanceSchedule reconciler against a real API server. The tests finish its Jobs by hand."""

import json

import pytest
from cryptography import x509

from matriarch.common import pki
from matriarch.jobs.maintenance_spec import CLEANUP_CERTIFICATE, RESULTS_KEY
from matriarch.jobs.result import Result
from matriarch.postgres.temporary_login import CLEANUP_LOGIN
from tests.apiserver.backup_world import status_and_reason, task_of
from tests.apiserver.maintenance.schedules import KIND, reconcile, request_maintenance

ON_REQUEST = {"cluster": "orders", "suspend": True}


async def object_names(world, kind):
    found = await world.kube.list(kind, world.namespace, {"matriarch.dev/job": "maintain"})
    return {obj["metadata"]["name"] for obj in found}


@pytest.mark.parametrize(
    ("cluster", "spec", "reason"),
    [
        ({"replication": {"mode": "multi-primary"}}, {}, "UnsupportedTopology"),
        ({}, {"window": {"timeZone": "Berlin"}}, "InvalidWindow"),
    ],
)
async def test_a_schedule_that_cannot_run_is_stalled(world, cluster, spec, reason):
    await world.create_cluster(**cluster)
    await world.create(KIND, "care", {"cluster": "orders", **spec})
    assert status_and_reason(await request_maintenance(world, "1"), "Stalled") == ("True", reason)
    assert await world.jobs() == []


@pytest.mark.core
async def test_a_failed_job_is_reported_and_loses_its_access(world):
    await world.create_cluster()
    await world.create_ca_secret("orders")
    await world.create(KIND, "care", {**ON_REQUEST, "cleanup": [{"table": "a$$b", "column": "expires"}]})
    await request_maintenance(world, "1 cleanup")
    (job,) = await world.jobs()
    assert task_of(job).maintain.cleanups[0].table == "a$$b"
    assert "$" not in json.dumps(job["spec"]["template"]["spec"]["containers"][0]["env"])
    assert await object_names(world, "Secret") == await object_names(world, "Role") == {job["metadata"]["name"]}
    await world.fail_job(job, Result(ok=False, task="maintain", reason="BadSpec", message="Too old."))
    found = await reconcile(world)
    assert status_and_reason(found, "Maintained") == ("False", "TaskFailed")
    assert (
        await object_names(world, "Secret")
        == await object_names(world, "Role")
        == await object_names(world, "RoleBinding")
        == set()
    )
    assert await reconcile(world) == found  # It neither runs again nor writes.


@pytest.mark.core
async def test_the_job_gets_what_a_rule_states_and_a_certificate_for_row_security(world):
    await world.create_cluster()
    await world.create_ca_secret("orders")
    rule = {"table": "log", "column": "at"}
    stated = {**rule, "olderThanDays": 0, "unit": "seconds", "timeZone": "Asia/Tokyo"}
    await world.create(KIND, "care", {**ON_REQUEST, "cleanup": [rule, stated]})
    await request_maintenance(world, "1 cleanup")
    (job,) = await world.jobs()
    received = [
        (cleanup.older_than_days, cleanup.unit, cleanup.time_zone) for cleanup in task_of(job).maintain.cleanups
    ]
    assert received == [(None, None, None), (0, "seconds", "Asia/Tokyo")]
    secret = await world.kube.get("Secret", world.namespace, job["metadata"]["name"])
    certificate = x509.load_pem_x509_certificate(pki.text(secret, CLEANUP_CERTIFICATE).encode())
    assert f"CN={CLEANUP_LOGIN}" in certificate.subject.rfc4514_string()


async def test_a_restore_stops_the_job_and_its_work_so_far_is_reported(world):
    await world.create_cluster()
    await world.create_ca_secret("orders")
    await world.create(KIND, "care", ON_REQUEST)
    name = (await request_maintenance(world, "1 cleanup analyze"))["status"]["active"]["job"]
    saved = json.dumps([{"name": "cleanup", "outcome": "unfinished", "gains": {"rowsDeleted": 7}}])
    await world.kube.patch("ConfigMap", world.namespace, name, {"data": {RESULTS_KEY: saved}})
    await world.create("Restore", "back", {"source": {"backup": {"name": "b"}}, "target": {"cluster": "orders"}})
    await reconcile(world)
    assert status_and_reason(await reconcile(world), "Ready") == ("True", "WaitingForCluster")
    report = json.loads((await world.kube.get("ConfigMap", world.namespace, name))["data"]["report.json"])
    assert (report["result"], report["gains"], await world.jobs()) == ("Unfinished", {"rowsDeleted": 7}, [])


async def test_old_reports_are_deleted_except_the_latest_of_each_task(world):
    await world.create_cluster()
    await world.create(KIND, "care", {**ON_REQUEST, "keepReports": 2})
    for words in ("1 documentation", "2 updates", "3 updates", "4 updates"):
        found = await request_maintenance(world, words)
    reports = found["status"]["reports"]
    assert [report["request"][0] for report in reports] == ["4", "3", "1"]
    assert await object_names(world, "ConfigMap") == {report["configMap"] for report in reports}
