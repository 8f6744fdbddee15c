"""The Import reconciler, and what it holds. The tests write the worker's reports."""

import json
from types import SimpleNamespace

import pytest

from matriarch.cli.kubernetes.cluster import render_status
from matriarch.controller import leader  # noqa: F401 - registers the reconcilers
from matriarch.controller.cluster import dependants
from matriarch.controller.major_upgrade.gather import _awaited_import
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.online_import.reconcile import CLEANUP_TIMEOUT
from matriarch.controller.operations import database_hold, import_hold
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import RECONCILERS
from matriarch.controller.role.reconcile import ROLES_OF_CLUSTER
from matriarch.controller.writes import apply_status
from matriarch.decide.operations.holder import DECLARATIONS, MIGRATION
from matriarch.jobs.import_spec import Report
from matriarch.kube import kinds
from tests.apiserver.backup_world import event_reasons, status_and_reason
from tests.apiserver.jobs.restores import create_cluster_with_backup
from tests.specs.api_manifests import manifest

URL = "postgresql://shop:hunter2@db.invalid/shop"


async def report_as_worker(imports, phase, writable="source"):
    _, request = await imports.exchange.read_task()
    status = {"phase": phase, "writable": writable, "retainedWalBytes": 5}
    await imports.exchange.write_report(
        Report(request=request.id, readiness="Ready", reason=phase, status=status, needs_cleanup=True)
    )
    return await imports.reconcile()


async def reason_of(imports, kind, name, reconciler=None):
    key = reconciler or Key(kind, imports.namespace, name)
    await RECONCILERS[key.kind](key, imports.world.env)
    return status_and_reason(await imports.get(kind, name), "Ready")[1]


@pytest.mark.core
async def test_the_life_of_an_import_between_clusters(imports, world):
    await imports.create()
    assert await imports.reconcile() == "MissingCluster"
    await imports.create_cluster("old", password="hunter2", pooler={}, bootstrap={"database": "shop"})
    await imports.create_cluster("orders", password="hunter3", pooler={})
    assert await imports.reconcile() == "WorkerUnavailable"
    forward = await imports.route("old")
    reverse_route = await imports.route("orders")
    assert (forward["database"], forward["passwords"]) == ("shop", {"app": "hunter3"})
    assert reverse_route["url"] == f"postgresql://app:hunter2@old-rw.{world.namespace}.svc/shop"
    deployment = await imports.get("Deployment", "shop-import")
    await world.create("Pod", "admitted", {**deployment["spec"]["template"]["spec"]})

    assert await report_as_worker(imports, "Following") == "Following"
    before = world.kube.changes
    await imports.reconcile()
    assert world.kube.changes == before
    assert METRICS.imports[world.namespace, "orders", "shop"]["matriarch_import_retained_wal_bytes"] == 5
    await dependants.reconcile_dependants(Key(dependants.KIND, world.namespace, "orders"), world.env)
    target = await imports.get("DatabaseCluster", "orders")
    assert "target of Import shop" in render_status(target, world.env.now())

    await imports.change(stage="CutOver")
    assert await imports.reconcile() == "Starting"  # the old report does not count
    assert await report_as_worker(imports, "CutOver", "target") == "CutOver"
    await imports.change(stage="Finished")
    await imports.reconcile()
    assert [await report_as_worker(imports, "Finished", "target"), await imports.reconcile()] == ["Finished"] * 2
    assert "hunter" not in json.dumps([deployment, target, await imports.get()])
    assert [await imports.get(kind, "shop-import") for kind in ("Secret", "Deployment")] == [None, None]
    assert [await imports.route("old"), await imports.route("orders")] == [forward, None]
    assert await import_hold(world.env, world.namespace, "old", MIGRATION)
    assert not await import_hold(world.env, world.namespace, "orders", MIGRATION)

    await imports.delete()
    await imports.create(stage="Finished")  # as a GitOps tool does
    assert (await imports.reconcile(), await imports.get("Deployment", "shop-import")) == ("Finished", None)


async def test_a_cutover_waits_for_a_rollout_and_a_rollback_does_not(imports, world):
    for name in ("old", "orders"):
        await imports.create_cluster(name)
    await imports.create()
    await imports.reconcile()
    await report_as_worker(imports, "Following")
    status = {"rollout": {"holdingSince": f"{world.env.now():%Y-%m-%dT%H:%M:%SZ}"}}
    await world.kube.patch("DatabaseCluster", world.namespace, "old", {"status": status}, subresource="status")
    await imports.change(stage="CutOver")
    assert (await imports.reconcile(), (await imports.exchange.read_task())[1].stage) == (
        "ClusterNotReady",
        "Following",
    )
    world.env.clock_offset.seconds = 601
    await imports.reconcile()
    world.env.clock_offset.seconds = 0
    assert await report_as_worker(imports, "CutOver", "target") == "CutOver"
    await imports.change(stage="RolledBack")
    assert (await imports.reconcile(), (await imports.exchange.read_task())[1].stage) == ("Starting", "RolledBack")


async def test_other_resources_wait(imports, world):
    for name in ("old", "orders"):
        await imports.create_cluster(name)
    await imports.create()
    await imports.reconcile()
    await report_as_worker(imports, "Following")
    await world.kube.create({"kind": "ConfigMap", "metadata": {"name": "sql", "namespace": world.namespace}})
    migration = {"source": {"configMap": {"name": "sql"}}, "backup": {"enabled": False}}
    held = set()
    for name in ("old", "orders"):
        for kind, spec in (
            ("Migration", migration),
            ("Database", {"name": "app"}),
            ("DatabaseRole", {}),
            ("MaintenanceSchedule", {}),
            ("SearchIndex", {}),
        ):
            await world.create(kind, name, {**manifest(kind)["spec"], **spec, "cluster": name})
            key = Key(ROLES_OF_CLUSTER, world.namespace, name) if kind == "DatabaseRole" else None
            if await reason_of(imports, kind, name, key) == "ImportInProgress":
                held.add((kind, name))
    both = {(kind, name) for kind in ("Migration", "Database", "DatabaseRole") for name in ("old", "orders")}
    assert held == both | {("MaintenanceSchedule", "orders"), ("SearchIndex", "orders")}


async def test_no_restore_or_upgrade_replaces_a_side(imports, world):
    await create_cluster_with_backup(world)
    await imports.create()
    spec = {"source": {"backup": {"name": "good"}}, "target": {"cluster": "orders"}, "inPlace": {"confirm": "orders"}}
    await world.create("Restore", "back", spec)
    assert status_and_reason(await world.reconcile("Restore", "back"), "Stalled") == ("True", "ImportInProgress")
    blueprint = SimpleNamespace(name="orders", namespace=world.namespace, defaults=SimpleNamespace(version="17"))
    view = SimpleNamespace(blueprint=blueprint)
    assert [bool(await _awaited_import(view, version, None, world.env)) for version in ("17", "18")] == [False, True]


async def test_unsafe_imports_get_no_worker(imports, world):
    for name, spec in {"orders": {}, "old": {}, "owned": {"bootstrap": {"owner": "shop"}}, "spare": {}}.items():
        await imports.create_cluster(name, **spec)
    await world.create("DatabaseCluster", "file", {"engine": "sqlite", "storage": {"size": "1Gi"}})
    await world.create("Secret", "url", stringData={"uri": URL})
    await imports.create()
    await imports.reconcile()
    for reason, spec in (
        ("Conflict", {}),
        ("UnsupportedCluster", {"source": {"cluster": "file"}}),
        ("OwnerDiffers", {"source": {"cluster": "owned"}}),
        ("SecretMissing", {"source": {"secretName": "url", "key": "DATABASE_URL"}}),
        ("SecretRefused", {"source": {"secretName": "old-superuser"}}),
        ("SecretRefused", {"source": {"secretName": "url"}, "passwords": {"secretName": "shop-import"}}),
    ):
        await imports.create("second", cluster="spare", **spec)
        assert (await imports.reconcile("second"), await imports.get("Deployment", "second-import")) == (reason, None)
        await imports.delete(name="second")
        assert await imports.reconcile("second") is None


async def test_deletion_waits_for_the_worker_but_not_for_ever(imports, world):
    await imports.create_cluster("orders")
    await world.create("Secret", "url", stringData={"uri": URL})
    await imports.create(source={"secretName": "url"})
    await imports.reconcile()
    await report_as_worker(imports, "Following")
    for kind, name in (("Secret", "url"), ("DatabaseCluster", "orders"), ("Import", "shop")):
        await imports.delete(kind, name)
    assert await imports.reconcile() == "MissingCluster"
    config, request = await imports.exchange.read_task()
    assert (config.source.url, request.stage, request.deleted_sides) == (URL, "Deleted", ("target",))
    world.env.clock_offset.seconds += CLEANUP_TIMEOUT + 1
    assert await imports.reconcile() is None
    assert "CleanupIncomplete" in event_reasons(await world.kube.list("Event", world.namespace))


async def test_nothing_is_held_without_the_crd(world, monkeypatch):
    monkeypatch.setitem(kinds.KINDS, "Import", kinds.Kind("Import", kinds.GROUP, kinds.VERSION, "uninstalled"))
    assert await import_hold(world.env, world.namespace, "orders", MIGRATION) is None


async def test_import_of_a_further_database_waits_for_it_and_then_holds_it(imports, world):
    await imports.create_cluster("orders", pooler={})
    await world.create("Secret", "old-wiki", stringData={"uri": URL})
    await imports.create(database="wiki", source={"secretName": "old-wiki"})
    assert await imports.reconcile() == "DatabaseMissing"
    await world.create("Database", "wiki", {"cluster": "orders"})
    assert await imports.reconcile() == "DatabaseMissing"
    assert not await import_hold(world.env, world.namespace, "orders", DECLARATIONS)

    await imports.mark_database_ready("wiki")
    assert await imports.reconcile() == "WorkerUnavailable"
    config, _ = await imports.exchange.read_task()
    route = await imports.route("orders")
    assert config.target.url.endswith("/wiki")
    assert not config.owner
    assert (route["database"], route["owner"]) == ("wiki", "shop")
    assert await reason_of(imports, "Database", "wiki") == "ImportInProgress"
    assert not await database_hold(world.env, world.namespace, "orders", "blog")


@pytest.mark.parametrize(("kind", "name"), [("Database", "app"), ("DatabaseRole", "reports")])
async def test_applied_resource_stays_ready_during_an_import_until_its_spec_changes(imports, world, kind, name):
    for cluster in ("old", "orders"):
        await imports.create_cluster(cluster)
    await world.create(kind, name, {"cluster": "orders", "name": name})
    applied = {"phase": "Ready", "appliedGeneration": 1}
    await apply_status(world.env, await imports.get(kind, name), applied, if_same="uid")
    await imports.create()
    await imports.reconcile()
    await report_as_worker(imports, "Following")
    key = Key(ROLES_OF_CLUSTER, world.namespace, "orders") if kind == "DatabaseRole" else None

    async def readiness():
        await reason_of(imports, kind, name, key)
        return status_and_reason(await imports.get(kind, name), "Ready")

    for _ in range(2):
        assert await readiness() == ("True", "ImportInProgress")
    await world.kube.patch(kind, world.namespace, name, {"spec": {"deletionPolicy": "Delete"}})
    assert await readiness() == ("False", "ImportInProgress")
