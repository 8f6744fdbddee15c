"""The Database reconciler against a real API server, in the states in which it needs no PostgreSQL."""

import json

import pytest

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.database.availability import not_writable
from matriarch.controller.database.libraries import record_extensions
from matriarch.controller.database.reconcile import FINALIZER, reconcile_database
from matriarch.controller.database.status import report
from matriarch.controller.queue import Key
from matriarch.decide.conditions import Condition
from matriarch.decide.database.contents import WAITING_FOR_RESTART
from matriarch.decide.database.libraries import PRELOADED_FOR
from matriarch.decide.database.plan import stalled, waiting
from matriarch.decide.database.report import Outcome
from matriarch.resources import names
from matriarch.resources.config import KEY, PRELOAD
from tests.apiserver.backup_world import status_and_reason
from tests.apiserver.cluster_world import cluster_world
from tests.specs.api_manifests import REPLICA, SQLITE, manifest

__all__ = ["cluster_world"]


async def create(world, kind, name, spec, **metadata):
    resource = manifest(kind, spec, name)
    return await world.kube.create({**resource, "metadata": {"name": name, "namespace": world.namespace, **metadata}})


async def reconcile(world, name):
    await reconcile_database(Key("Database", world.namespace, name), world.env)
    return await world.get("Database", name)


async def published_config(world):
    await world.reconcile(3)
    return json.loads((await world.get("ConfigMap", names.config(world.name)))["data"][KEY])


@pytest.mark.parametrize(
    ("cluster", "state", "reason"),
    [
        (None, "Reconciling", "MissingCluster"),
        ({}, "Reconciling", "ClusterNotReady"),
        ({"hibernate": True}, "Reconciling", "ClusterHibernated"),
        ({"replica": REPLICA}, "Ready", "ClusterIsReplica"),
        (SQLITE, "Stalled", "UnsupportedCluster"),
        ({"replication": {"mode": "master-master"}}, "Stalled", "UnsupportedCluster"),
    ],
)
async def test_a_cluster_that_cannot_be_written_to_is_reported_once(cluster_world, cluster, state, reason):
    if cluster is not None:
        await create(cluster_world, "DatabaseCluster", "orders", cluster)
    await create(cluster_world, "Database", "shop", {})
    assert status_and_reason(await reconcile(cluster_world, "shop"), state) == ("True", reason)
    writes = cluster_world.kube.changes
    await reconcile(cluster_world, "shop")
    assert cluster_world.kube.changes == writes


async def test_a_stalled_database_lists_the_extensions_that_wait_for_a_restart(cluster_world):
    world = cluster_world
    await create(world, "Database", "shop", {})
    typo = stalled("extension typo", "ExtensionUnavailable", "")
    cron = waiting("extension pg_cron", WAITING_FOR_RESTART, "")
    for pending, expected in (([typo, cron], [cron.subject]), ([typo], None)):
        await report(world.env, await world.get("Database", "shop"), Outcome(complete=True, pending=pending))
        assert (await world.get("Database", "shop"))["status"].get("waitingForRestart") == expected


async def test_a_warning_is_a_condition_and_one_event_until_it_ends(cluster_world, monkeypatch):
    world = cluster_world
    warning = Condition("CronJobsSeeRows", "False", "FilteredByPolicy", "purge sets no tenant.")
    recorded = []

    async def record(self, resource, reason, message, *, kind):
        recorded.append((kind, reason))

    async def reported(*warnings):
        await report(world.env, await world.get("Database", "shop"), Outcome(complete=True, warnings=list(warnings)))
        return await world.get("Database", "shop")

    monkeypatch.setattr(type(world.env.recorder), "record", record)
    await create(world, "Database", "shop", {})
    for _ in range(2):
        found = await reported(warning)
        assert status_and_reason(found, "CronJobsSeeRows") == ("False", "FilteredByPolicy")
        assert status_and_reason(found, "Ready") == ("True", "Applied")
    assert recorded == [("Warning", "FilteredByPolicy")]
    assert [condition["type"] for condition in (await reported())["status"]["conditions"]] == ["Ready"]


@pytest.mark.core
async def test_the_cluster_preloads_what_is_declared_or_installed(cluster_world):
    await cluster_world.create(parameters={"cron.use_background_workers": "off"})
    await create(cluster_world, "Database", "jobs", {"extensions": [{"name": "pg_cron"}, {"name": "vector"}]})
    await create(cluster_world, "Database", "other", {"cluster": "other", "extensions": [{"name": "pgaudit"}]})
    document = await published_config(cluster_world)
    assert document["extensions_preload"] == [*PRELOAD, "pg_cron"]
    assert document["parameters"] == {
        "cron.database_name": "jobs",
        "cron.enable_superuser_jobs": "off",
        "cron.use_background_workers": "off",
        "max_worker_processes": "40",
    }

    await cluster_world.kube.delete("Database", cluster_world.namespace, "jobs")
    installed = json.dumps([{"extension": "timescaledb", "database": "metrics", "owner": "app"}])
    for value, libraries in ((installed, ["timescaledb"]), ("{not json", [])):
        patch = {"metadata": {"annotations": {PRELOADED_FOR: value}}}
        await cluster_world.kube.patch("DatabaseCluster", cluster_world.namespace, "orders", patch)
        assert (await published_config(cluster_world))["extensions_preload"] == [*PRELOAD, *libraries]


async def test_a_cluster_that_had_pg_cron_in_a_release_keeps_running_superuser_jobs(cluster_world):
    await cluster_world.create()
    await create(cluster_world, "Database", "jobs", {"extensions": [{"name": "pg_cron"}]})
    released = json.dumps([{"extension": "pg_cron", "database": "jobs", "owner": "app"}])
    patch = {"metadata": {"annotations": {PRELOADED_FOR: released}}}
    found = await cluster_world.kube.patch("DatabaseCluster", cluster_world.namespace, "orders", patch)
    cluster = DatabaseCluster.model_validate(found)
    await record_extensions(cluster_world.env, cluster, "jobs", "app", ["pg_cron", "pgaudit"])
    document = await published_config(cluster_world)
    assert document["extensions_preload"] == [*PRELOAD, "pg_cron", "pgaudit"]
    assert "cron.enable_superuser_jobs" not in document["parameters"]


@pytest.mark.parametrize(
    ("in_place", "running", "waits"),
    [
        (True, None, False),
        (True, "check", False),
        (True, "verify", False),
        (True, "base-backup", False),
        (True, "close-door", True),
        (False, "verify", True),
    ],
)
async def test_an_in_place_restore_suspends_a_database_only_once_clients_are_refused(
    cluster_world, in_place, running, waits
):
    await cluster_world.create()
    spec = {"source": {"backup": {"name": "nightly"}}, "target": {"cluster": "orders"}}
    await create(cluster_world, "Restore", "back", spec | ({"inPlace": {"confirm": "orders"}} if in_place else {}))
    if running:
        status = {"steps": [{"name": running, "state": "running"}, {"name": "restore", "state": "pending"}]}
        metadata = {"name": "back", "namespace": cluster_world.namespace}
        await cluster_world.kube.apply_status(
            {"kind": "Restore", "metadata": metadata, "status": status}, manager="test"
        )
    cluster = DatabaseCluster.model_validate(await cluster_world.get("DatabaseCluster", "orders"))
    assert ("Restore back" in (await not_writable(cluster, cluster_world.env)).message) == waits


async def test_deletion_waits_for_the_cluster_only_if_there_is_a_database_to_drop(cluster_world):
    await cluster_world.create(hibernate=True)
    kube = cluster_world.kube
    namespace = cluster_world.namespace
    for name in ("app", "shop"):
        await create(cluster_world, "Database", name, {"deletionPolicy": "Delete"}, finalizers=[FINALIZER])
        await kube.delete("Database", namespace, name)

    assert await reconcile(cluster_world, "app") is None
    assert status_and_reason(await reconcile(cluster_world, "shop"), "Ready") == ("False", "ClusterHibernated")
    await kube.patch("Database", namespace, "shop", {"spec": {"deletionPolicy": "Retain"}})
    assert await reconcile(cluster_world, "shop") is None
