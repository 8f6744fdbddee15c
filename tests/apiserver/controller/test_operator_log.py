"""The operator logs when its work starts and ends. `conftest.py` checks every test's log for Python objects."""

from __future__ import annotations

import pytest

from matriarch.common.reasons import Reason
from matriarch.decide.cluster.actions import CreatePod, KeepPasswords
from tests.apiserver.backup_world import failed_result
from tests.apiserver.cluster_world import cluster_world
from tests.apiserver.jobs.restores import create_cluster_with_backup
from tests.apiserver.migration_resource.driver import migration_result, reconcile_until, start_migration
from tests.plain_logs import with_python_objects

__all__ = ["cluster_world"]


async def logged_reasons(world, caplog, kind):
    """Return the reasons of the kind's Events, in the order in which the log has their sentences."""
    reasons = {}
    for event in await world.kube.list("Event", world.namespace):
        about = event["involvedObject"]
        if about["kind"] == kind:
            reasons[f"{kind} {world.namespace}/{about['name']}: {event['message']}"] = event["reason"]
    return [reasons[line] for line in caplog.messages if line in reasons]


async def test_backup_and_restore_log_their_start_and_end(world, caplog):
    await create_cluster_with_backup(world)
    assert await logged_reasons(world, caplog, "Backup") == ["BackupStarted", "BackupComplete"]

    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    await world.fail_job(job, failed_result("verify", Reason.WRONG_KEY, "The backup has another key."))
    await world.reconcile("Restore", "back")
    assert await logged_reasons(world, caplog, "Restore") == ["RestoreStarted", "StepBegins", "WrongKey"]


async def test_migration_logs_its_steps(world, caplog):
    await start_migration(world)
    await reconcile_until(world, "UpToDate", migration_result(0))
    assert await logged_reasons(world, caplog, "Migration") == ["Checking", "BackingUp", "Deploying", "UpToDate"]


async def test_new_cluster_logs_sentences(cluster_world, caplog):
    await cluster_world.create()
    await cluster_world.reconcile(3)
    lines = [line for line in caplog.messages if line.startswith("DatabaseCluster ")]
    assert any("orders-1" in line for line in lines)
    assert all(line.endswith(".") for line in lines)


async def test_repeated_event_is_logged_once(world, caplog):
    cluster = await world.create_cluster()
    for _ in range(3):
        await world.env.recorder.record(cluster, "FailedOver", "Failed over.", kind="Warning")
    assert await logged_reasons(world, caplog, "DatabaseCluster") == ["FailedOver"]


@pytest.mark.parametrize(
    "value", [KeepPasswords(), CreatePod("a"), ["a"], ("a",), {"a": 1}, OSError("a"), Reason.SUSPECT]
)
def test_guard_recognizes_python_objects(value):
    assert with_python_objects([f"orders: {value!r}"])
