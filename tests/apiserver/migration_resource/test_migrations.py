"""The Migration reconciler against a real API server. The tests finish its Jobs by hand."""

import contextlib
import json
from dataclasses import replace
from unittest import mock

import pytest

from matriarch.common import pki
from matriarch.controller import sql
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.controller.restore import application as workloads
from matriarch.decide.database.contents import extension_subject
from matriarch.jobs.migration_spec import SEARCH_INDEXES_VARIABLE
from matriarch.postgres.config.pgbouncer import SCHEMA_REVISION
from matriarch.postgres.temporary_login import TOOL_LOGIN
from tests.apiserver.backup_world import status_and_reason, task_of
from tests.apiserver.migration_resource.application import RESTORING, application_replicas
from tests.apiserver.migration_resource.driver import IMAGE, migration_result, reconcile_until, start_migration
from tests.specs.api_manifests import REPLICA


async def test_a_run_survives_a_controller_crash_after_every_write(world):
    await start_migration(world, **RESTORING)
    check = migration_result(2, harmless=False)  # as from an image of 0.7
    found = await reconcile_until(world, "UpToDate", migration_result(0), check=check, crash=True)

    tasks = [(job["metadata"]["name"].split("-")[1], task_of(job)) for job in await world.jobs()]
    assert [name for name, _ in tasks if name != "tend"] == ["backup", "backup", "check", "deploy", "probe", "rehearse"]
    assert not any(task.backup.incremental_only for name, task in tasks if name == "backup")
    steps = " ".join(step["name"] for step in found["status"]["steps"])
    assert steps == "Check BaseBackup Rehearse StopApplication Backup Deploy StartApplication"
    jobs = dict(tasks)
    assert jobs["backup"].server.prefer == "primary-only"
    assert jobs["rehearse"].rehearse.options.source_digest == jobs["deploy"].migrate.options.source_digest == "d1"
    assert {step["state"] for step in found["status"]["steps"]} == {"done"}
    assert await application_replicas(world) == 2


async def test_a_rehearsal_that_cannot_run_never_stops_the_application(world):
    await start_migration(world, **RESTORING)
    check = migration_result(2, harmless=False)
    failed = await reconcile_until(world, "NoRoom", check=check, rehearsal=migration_result(2, "NoRoom"))
    assert [step["name"] for step in failed["status"]["steps"]] == ["Check", "BaseBackup", "Rehearse"]
    assert "rehearse: false" in failed["status"]["run"]["error"]["message"]

    await world.kube.patch("Migration", world.namespace, "shop", {"spec": {"rehearse": False}})
    status = (await reconcile_until(world, "UpToDate", migration_result(0), check=check))["status"]
    assert "Rehearse" not in [step["name"] for step in status["steps"]]


async def test_a_migration_is_ready_on_a_replica_cluster_and_runs_after_its_promotion(world):
    await start_migration(world, backup={"enabled": False})
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"replica": REPLICA}})
    assert status_and_reason(await world.reconcile("Migration", "shop"), "Ready") == ("True", "ReplicaCluster")
    assert await world.jobs() == []
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"replica": {"enabled": False}}})
    await reconcile_until(world, "UpToDate", migration_result(0))


async def test_a_demoted_cluster_does_not_keep_a_failure(world):
    await start_migration(world, backup={"enabled": False})
    await reconcile_until(world, "MigrationFailed", migration_result(0, "MigrationFailed"))
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"replica": REPLICA}})
    found = await reconcile_until(world, "ReplicaCluster")
    assert [condition["type"] for condition in found["status"]["conditions"]] == ["Ready"]
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"replica": {"enabled": False}}})
    await reconcile_until(world, "UpToDate", migration_result(0))


@pytest.mark.parametrize("failure", [None, "MigrationFailed"])  # The files before a failed one stay applied.
async def test_a_deploy_is_announced_to_the_poolers(world, failure):
    async def annotations():
        return (await world.kube.get("ConfigMap", world.namespace, "orders-pooler"))["metadata"].get("annotations", {})

    await start_migration(world, backup={"enabled": False})
    await world.create("ConfigMap", "orders-pooler", data={})
    await reconcile_until(world, "Deploying")
    assert SCHEMA_REVISION not in await annotations()
    await reconcile_until(world, failure or "UpToDate", migration_result(0, failure))
    assert SCHEMA_REVISION in await annotations()


async def test_the_check_learns_the_search_indexes_of_its_database(world):
    await start_migration(world, backup={"enabled": False})
    index = {"cluster": "orders", "table": "a$$b", "target": {"url": "https://search", "index": "items"}}
    await world.create("SearchIndex", "items", index)
    await world.create("SearchIndex", "elsewhere", {**index, "database": "other"})
    await world.reconcile("Migration", "shop")
    (job,) = await world.jobs()
    variables = {entry["name"]: entry.get("value") for entry in job["spec"]["template"]["spec"]["containers"][0]["env"]}
    text = variables[SEARCH_INDEXES_VARIABLE]
    assert ([(entry["name"], entry["table"]) for entry in json.loads(text)], "$" in text) == (
        [("items", "a$$b")],
        False,
    )


async def test_the_application_stays_stopped_until_the_migration_is_deleted(world):
    await start_migration(world, **RESTORING)
    await reconcile_until(world, "Deploying")
    await workloads.restart_workloads(world.env, None)  # as in the periodic resync
    assert await application_replicas(world) == 0

    await world.kube.delete("Migration", world.namespace, "shop")
    world.env.queue.add(Key("Migration", world.namespace, "shop"))
    await world.run()
    assert await application_replicas(world) == 2


async def test_a_migration_continues_when_its_application_is_applied_later(world):
    await start_migration(world, applicationSelector={"matchLabels": {"app": "late"}})
    stalled = await reconcile_until(world, "MissingApplication")
    assert status_and_reason(stalled, "Stalled") == ("True", "MissingApplication")
    assert (await world.reconcile("Migration", "shop"))["status"] == stalled["status"]

    await world.kube.patch("Deployment", world.namespace, "works", {"metadata": {"labels": {"app": "late"}}})
    await reconcile_until(world, "UpToDate", migration_result(0))
    assert await application_replicas(world) == 2


async def test_a_failure_sets_the_metric_and_waits_for_a_retry(world):
    await start_migration(world, backup={"enabled": False})
    failed = await reconcile_until(world, "LockTimeout", migration_result(1, "LockTimeout"))
    assert status_and_reason(failed, "Stalled") == ("True", "LockTimeout")
    gauges = METRICS.migrations[world.namespace, "orders", "shop"]
    assert gauges == {"matriarch_migration_failed": 1, "matriarch_migration_pending": 1}
    assert (await world.reconcile("Migration", "shop"))["status"] == failed["status"]

    await world.kube.patch(
        "Migration", world.namespace, "shop", {"metadata": {"annotations": {"matriarch.dev/retry": "1"}}}
    )
    assert (await reconcile_until(world, "UpToDate", migration_result(0)))["status"]["run"]["number"] == 2
    assert METRICS.migrations[world.namespace, "orders", "shop"]["matriarch_migration_failed"] == 0


async def test_an_edited_config_map_starts_a_run(world):
    await start_migration(world, source={"configMap": {"name": "files"}}, backup={"enabled": False})
    await reconcile_until(world, "MissingConfigMap")
    metadata = {"name": "files", "namespace": world.namespace}
    await world.kube.create({"kind": "ConfigMap", "metadata": metadata, "data": {"1_a.sql": ""}})
    await reconcile_until(world, "UpToDate", migration_result(0))
    await world.kube.patch("ConfigMap", world.namespace, "files", {"data": {"2_b.sql": ""}})
    assert (await reconcile_until(world, "Checking"))["status"]["run"]["number"] == 2


async def test_a_second_migration_waits_for_the_first(world):
    await start_migration(world, backup={"enabled": False})
    await reconcile_until(world, "Deploying")
    await world.create("Migration", "another", IMAGE)
    assert status_and_reason(await world.reconcile("Migration", "another"), "Ready") == ("False", "AnotherMigration")


async def test_the_users_command_gets_its_secrets_only_for_the_deploy_and_runs_once(world):
    variable = {"name": "KEY", "value": "copy", "secretKeyRef": {"name": "app-key", "key": "key"}}
    await start_migration(world, tool="command", command=["echo", "$(HOME)"], env=[variable], rehearse=True)
    await reconcile_until(world, "CommandSucceeded", migration_result(0))

    jobs = {job["metadata"]["name"].split("-")[1]: job["spec"] for job in await world.jobs()}
    assert [name for name, spec in jobs.items() if "app-key" in str(spec)] == ["deploy"]
    assert (jobs["deploy"]["backoffLimit"], jobs["deploy"].get("podFailurePolicy")) == (0, None)
    pod = jobs["rehearse"]["template"]["spec"]
    (tool,) = pod["initContainers"]
    assert {mount["name"] for mount in tool["volumeMounts"]} == {"exchange", "tool-tmp"}
    assert (tool["command"][-1], pod["automountServiceAccountToken"]) == ("$$(HOME)", False)


@pytest.mark.parametrize("database_first", [True, False])
async def test_a_migration_waits_for_the_extensions_of_its_database(world, database_first):
    async def install(version):
        status = {"status": {"extensions": {"vector": version}}}
        await world.kube.patch("Database", world.namespace, "app", status, subresource="status")

    await start_migration(world, backup={"enabled": False})
    if not database_first:
        await reconcile_until(world, "Checking")
    for name in ("app", "unrelated"):
        await world.create(
            "Database", name, {"cluster": "orders", "extensions": [{"name": "vector", "version": "0.8"}]}
        )
    await reconcile_until(world, "WaitingForExtensions")
    await install("0.7")
    assert status_and_reason(await world.reconcile("Migration", "shop"), "Ready") == ("False", "WaitingForExtensions")
    assert not [job for job in await world.jobs() if "deploy" in job["metadata"]["name"]]
    await install("0.8")
    await reconcile_until(world, "UpToDate", migration_result(0))
    await install("0.7")
    assert status_and_reason(await world.reconcile("Migration", "shop"), "Ready") == ("True", "UpToDate")


async def test_a_migration_waits_for_a_stalled_database_only_until_its_restart(world):
    async def stall(*waiting):
        ready = {"type": "Ready", "status": "False", "reason": "ExtensionUnavailable", "message": "No extension typo."}
        conditions = [ready | {"lastTransitionTime": "2026-01-01T00:00:00Z"}]
        status = {"status": {"phase": "Stalled", "observedGeneration": 1, "conditions": conditions}}
        status["status"]["waitingForRestart"] = [extension_subject(name) for name in waiting]
        await world.kube.patch("Database", world.namespace, "app", status, subresource="status")

    await start_migration(world, backup={"enabled": False})
    await world.create("Database", "app", {"cluster": "orders", "extensions": [{"name": "typo"}, {"name": "pg_cron"}]})
    await stall("pg_cron")
    await reconcile_until(world, "WaitingForExtensions")
    await stall()
    await reconcile_until(world, "UpToDate", migration_result(0))


@pytest.mark.parametrize("rolled_back", [(), ("2_prices",)])
async def test_a_failed_migration_advises_the_annotation_that_resolves_it(world, rolled_back):
    await start_migration(world, backup={"enabled": False})
    result = migration_result(1, "MigrationFailed", ("2_prices",))
    history = replace(result.migration.history, rolled_back=rolled_back)
    result = replace(result, migration=replace(result.migration, history=history))
    await reconcile_until(world, "MigrationFailed", result)
    found = await reconcile_until(world, "MigrationFailed")  # Now only the status has the history.
    (message,) = (each["message"] for each in found["status"]["conditions"] if each["type"] == "Stalled")
    assert "matriarch.dev/resolve=rolled-back/2_prices" in message
    assert "matriarch.dev/retry" not in message
    assert ("applied/2_prices" in message) == (not rolled_back)


@pytest.mark.parametrize("has_policies", [True, False])
async def test_the_users_command_has_a_login_only_during_the_deploy(world, monkeypatch, has_policies):
    """tests/migrations/test_command_tool.py runs the login's SQL on a real server."""
    connection = mock.AsyncMock(**{"fetchval.return_value": has_policies})
    monkeypatch.setattr(sql, "connect", lambda *_: contextlib.nullcontext(connection))
    variable = {"name": "DIRECT_URL", "secretKeyRef": {"name": "orders-app", "key": "uri"}}
    await start_migration(world, tool="command", command=["true"], env=[variable], backup={"enabled": False})
    metadata = {"name": "orders-app", "namespace": world.namespace}
    await world.kube.create({"kind": "Secret", "metadata": metadata, "stringData": {"username": "app"}})
    await reconcile_until(world, "Deploying")
    await world.reconcile("Migration", "shop")

    (job,) = (job for job in await world.jobs() if "deploy" in job["metadata"]["name"])
    name = job["metadata"]["name"]
    pod = job["spec"]["template"]["spec"]
    assert f"//{TOOL_LOGIN}:" in pki.text(await world.kube.get("Secret", world.namespace, name), "uri")
    assert name in [volume["secret"]["secretName"] for volume in pod["volumes"] if "secret" in volume]
    source = pod["initContainers"][0]["env"][-1]["valueFrom"]["secretKeyRef"]["name"]
    assert source == (name if has_policies else "orders-app")

    await reconcile_until(world, "CommandFailed", migration_result(1, "CommandFailed"))
    assert await world.kube.get("Secret", world.namespace, name) is None
    assert ["CREATE ROLE" in call.args[0] for call in connection.execute.await_args_list] == [True, False]
