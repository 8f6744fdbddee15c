"""Customization on a real API server: metadata, Services, sidecars, quotas, storage classes and hibernation."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.controller.metrics.cluster import cluster_gauges
from matriarch.controller.metrics.registry import METRICS
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Invalid
from matriarch.resources import names
from matriarch.resources.metadata import KINDS
from tests.apiserver import recovery_world, sqlite_world
from tests.apiserver.backup_world import World, start_backup
from tests.apiserver.cluster_world import SPEC, ClusterWorld, cluster_world

__all__ = ["cluster_world"]

POSTGRESQL: Object = {"instances": 2, "pooler": {"instances": 1}}
SQLITE: Object = {"engine": "sqlite", "version": None, "instances": None}
ENGINES = pytest.mark.parametrize("engine", [POSTGRESQL, SQLITE], ids=["postgresql", "sqlite"])
LIMITED = {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"cpu": "1", "memory": "512Mi"}}
SIDECAR = {"name": "logs", "image": "logs:1", "volumeMounts": [{"name": "tmp", "mountPath": "/config"}]}
VOLUME = {"name": "tmp", "configMap": {"name": "files"}}


async def existing_object(world: ClusterWorld, kind: str, name: str) -> Object:
    found = await world.get(kind, name)
    assert found is not None, f"{kind} {name} does not exist"
    return found


async def create_quota(kube: Kube, namespace: str, cpu: str = "16") -> None:
    """Create a ResourceQuota, with the status that its controller would write."""
    hard = {"requests.cpu": "4", "limits.cpu": cpu, "requests.memory": "4Gi", "limits.memory": "8Gi"}
    path = f"/api/v1/namespaces/{namespace}/resourcequotas"
    created = await kube._call("POST", path, body={"metadata": {"name": "team"}, "spec": {"hard": hard}}, timeout=None)
    created["status"] = {"hard": hard, "used": dict.fromkeys(hard, "0")}
    await kube._call("PUT", f"{path}/team/status", body=created, timeout=None)


async def start_pooler_pod(world: ClusterWorld) -> None:
    """Create a Pod from the pooler's template, as its ReplicaSet would."""
    if (deployment := await world.get("Deployment", "orders-pooler-rw")) is not None:
        template = deployment["spec"]["template"]
        metadata = {**template["metadata"], "name": "pooler", "namespace": world.namespace}
        await world.kube.create({"kind": "Pod", "metadata": metadata, "spec": template["spec"]})


async def customizable_objects(world: ClusterWorld) -> list[Object]:
    return [obj for kind in KINDS for obj in await world.kube.list(kind, world.namespace)]


@ENGINES
async def test_metadata_follows_the_spec_and_restarts_nothing(cluster_world: ClusterWorld, engine: Object) -> None:
    world = cluster_world
    await world.create(**engine, metadata=[{"labels": {"team": "a", "old": "1"}, "annotations": {"x.io/cost": "7"}}])
    await world.reconcile()
    await start_pooler_pod(world)
    for obj in await customizable_objects(world):  # from their creation on, for admission policies that require labels
        assert obj["metadata"]["labels"]["team"] == "a", obj["metadata"]["name"]
        assert obj["metadata"]["annotations"]["x.io/cost"] == "7"
        await world.kube.patch(
            obj["kind"], world.namespace, obj["metadata"]["name"], {"metadata": {"labels": {"by": "hand"}}}
        )
    await world.reconcile()
    before = {obj["metadata"]["uid"] for obj in await customizable_objects(world)}

    await world.change(metadata=[{"labels": {"team": "b"}}, {"kinds": ["Pod"], "labels": {"team": "c"}}])
    await world.reconcile()
    for obj in await customizable_objects(world):
        assert obj["metadata"]["labels"]["team"] == ("c" if obj["kind"] == "Pod" else "b")
        assert "old" not in obj["metadata"]["labels"]

    await world.change(metadata=None)
    await world.reconcile(2)
    for obj in await customizable_objects(world):
        assert obj["metadata"]["labels"].keys() & {"team", "by"} == {"by"}, obj["metadata"]["name"]
        assert not obj["metadata"].get("annotations", {}).keys() & {"x.io/cost", "matriarch.dev/custom-metadata"}
    assert {obj["metadata"]["uid"] for obj in await customizable_objects(world)} == before
    assert all(d["metadata"]["generation"] == 1 for d in await world.kube.list("Deployment", world.namespace))
    changes = world.kube.changes
    await world.reconcile()
    assert world.kube.changes == changes


async def test_a_service_is_exposed_and_withdrawn(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    public = {"name": "rw", "type": "LoadBalancer"}
    settings = {"loadBalancerSourceRanges": ["203.0.113.0/24"]}
    metadata = [{"service": "rw", "annotations": {"x.io/host": "db"}}]
    await world.create(
        **POSTGRESQL, metadata=metadata, services=[public | settings, {"name": "pooler-rw", "type": "NodePort"}]
    )
    await world.reconcile()
    services = {s["metadata"]["name"]: s for s in await world.kube.list("Service", world.namespace)}
    exposed = {name: s["spec"]["type"] for name, s in services.items() if s["spec"]["type"] != "ClusterIP"}
    assert exposed == {"orders-rw": "LoadBalancer", "orders-pooler-rw": "NodePort"}
    assert services["orders-rw"]["spec"]["loadBalancerSourceRanges"] == ["203.0.113.0/24"]
    annotated = [name for name, s in services.items() if "x.io/host" in s["metadata"].get("annotations", {})]
    assert annotated == ["orders-rw"]

    await world.change(services=[public])
    await world.reconcile()
    service = await existing_object(world, "Service", "orders-rw")
    assert "loadBalancerSourceRanges" not in service["spec"]
    assert service["spec"]["ports"] == services["orders-rw"]["spec"]["ports"]
    await world.change(services=None)
    await world.reconcile()
    assert {s["spec"]["type"] for s in await world.kube.list("Service", world.namespace)} == {"ClusterIP"}


async def test_a_host_path_is_refused(cluster_world: ClusterWorld) -> None:
    with pytest.raises(Invalid, match=r"spec\.volumes"):
        await cluster_world.create(volumes=[{"name": "root", "hostPath": {"path": "/"}}])


async def test_a_sidecar_cannot_ask_for_privileges(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    sidecar = {"name": "a", "image": "x", "securityContext": {"privileged": True}}
    sidecar["ports"] = [{"containerPort": 80, "hostPort": 80}]
    metadata = {"name": world.name, "namespace": world.namespace}
    manifest = {"kind": "DatabaseCluster", "metadata": metadata, "spec": SPEC | {"sidecars": [sidecar]}}
    with pytest.raises(Invalid, match="securityContext"):
        await world.kube.create(manifest, strict=True)
    await world.create(sidecars=[sidecar])  # a client without strict validation loses the unknown fields
    await world.reconcile()
    container = (await existing_object(world, "Pod", "orders-1"))["spec"]["containers"][1]
    assert container["securityContext"] == {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    assert "hostPort" not in container["ports"][0]


@ENGINES
async def test_customized_pods_pass_a_quota_and_the_restricted_policy(
    cluster_world: ClusterWorld, engine: Object
) -> None:
    world = cluster_world
    await create_quota(world.kube, world.namespace)
    variable = {"name": "HTTPS_PROXY", "valueFrom": {"configMapKeyRef": {"name": "proxy", "key": "url"}}}
    shipping = {"stores": [{"name": "disk", "local": {"size": "1Gi"}}]}
    shipping["shipping"] = {"unencrypted": "i-accept-plaintext-backups"} if engine is SQLITE else None
    await world.create(
        **engine, resources=LIMITED, env=[variable], sidecars=[SIDECAR], volumes=[VOLUME], backup=shipping
    )
    await world.reconcile()
    await start_pooler_pod(world)

    *managed_containers, sidecar = (await existing_object(world, "Pod", "orders-1"))["spec"]["containers"]
    assert [c["name"] for c in managed_containers] == (["sqlite", "litestream"] if engine is SQLITE else ["postgres"])
    assert all(variable in container["env"] for container in managed_containers)
    assert {"name": "extra-tmp", "mountPath": "/mnt/tmp"} in managed_containers[0]["volumeMounts"]
    assert [m["name"] for m in sidecar["volumeMounts"]] == ["extra-tmp", "no-token"]
    for pod in await world.kube.list("Pod", world.namespace):
        assert pod["metadata"]["labels"]["istio.io/dataplane-mode"] == "none"
        assert pod["metadata"]["labels"]["sidecar.istio.io/inject"] == "false"
        assert pod["metadata"]["annotations"]["linkerd.io/inject"] == "disabled"


async def ready_reason(world: World, kind: str, name: str) -> tuple[str, str]:
    found = await world.reconcile(kind, name)
    ready = next(c for c in found["status"]["conditions"] if c["type"] == "Ready")
    return ready["reason"], ready["message"]


async def test_a_refused_pod_is_reported_at_once_and_job_resources_fix_it(world: World) -> None:
    await create_quota(world.kube, world.namespace)
    await world.create_cluster()
    await world.create_store_secret()
    await world.create("Backup", "first", {"cluster": "orders"})
    reason, message = await ready_reason(world, "Backup", "first")
    assert (reason, await world.jobs("backup")) == ("JobRefused", [])
    assert "limits.cpu" in message

    change = {"spec": {"jobResources": {"limits": {"cpu": "500m"}}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", change)
    assert (await ready_reason(world, "Backup", "first"))[0] == "Running"


async def test_a_job_waits_for_an_exhausted_quota_and_names_it(world: World) -> None:
    await create_quota(world.kube, world.namespace, cpu="500m")
    await world.create_cluster(resources=LIMITED)
    await world.create_store_secret()
    await start_backup(world)
    reason, message = await ready_reason(world, "Backup", "by-hand")
    assert reason == "PodWaiting"
    assert "exceeded quota" in message


@ENGINES
@pytest.mark.parametrize("corrected", ["local", None])
async def test_a_mistyped_storage_class_is_named_and_corrected(
    cluster_world: ClusterWorld, engine: Object, corrected: str | None
) -> None:
    world = cluster_world
    await world.create(**engine, storage={"size": "1Gi", "storageClassName": "locl"})
    await world.reconcile()
    unbound = {"type": "PodScheduled", "status": "False", "message": "pod has unbound immediate PersistentVolumeClaims"}
    await world.kube.patch(
        "Pod", world.namespace, "orders-1", {"status": {"conditions": [unbound]}}, subresource="status"
    )
    await world.reconcile()
    ready = await world.condition("Ready") or {}
    assert ready["reason"] == "StorageClassUnavailable"
    assert "locl" in ready["message"]

    await world.change(storage={"storageClassName": corrected})
    await world.reconcile()
    await world.release_claims()
    await world.reconcile(2)
    claims = await world.kube.list("PersistentVolumeClaim", world.namespace)
    assert [c["metadata"]["annotations"][names.STORAGE_CLASS] for c in claims] == [corrected or ""] * len(claims)
    assert not any("deletionTimestamp" in c["metadata"] or c["spec"].get("storageClassName") == "locl" for c in claims)
    assert len(await world.kube.list("Pod", world.namespace)) == len(claims) == (engine["instances"] or 1)

    await world.bind("orders-1")
    await world.reconcile()
    with pytest.raises(Invalid, match=r"spec\.storage"):
        await world.change(instances=engine["instances"] and 1, storage={"storageClassName": "other"})


async def test_instances_stay_on_the_architecture_of_their_data(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    await world.create(instances=2)
    await world.reconcile()
    (term,) = (await existing_object(world, "Pod", "orders-2"))["spec"]["affinity"]["podAffinity"].popitem()[1]
    assert term["topologyKey"] == "kubernetes.io/arch"

    recorded = {"metadata": {"annotations": {names.ARCHITECTURE: "arm64"}}}
    await world.kube.patch("PersistentVolumeClaim", world.namespace, "orders-1", recorded)
    await world.kube.delete("Pod", world.namespace, "orders-2")
    await world.reconcile()
    assert (await world.status())["architecture"] == "arm64"
    assert (await existing_object(world, "Pod", "orders-2"))["spec"]["nodeSelector"] == {"kubernetes.io/arch": "arm64"}

    await world.change(scheduling={"nodeSelector": {"kubernetes.io/arch": "amd64"}})
    await world.reconcile()
    assert (await world.condition("Stalled") or {})["reason"] == "InvalidSpec"


@ENGINES
async def test_hibernation_keeps_the_volumes_and_raises_no_alert(cluster_world: ClusterWorld, engine: Object) -> None:
    world = cluster_world
    await world.create(**engine)
    await world.reconcile(2)
    await world.bind_all()
    uids_before = {key: obj["metadata"]["uid"] for key, obj in (await world.objects()).items() if key[0] != "Pod"}
    await world.change(hibernate=True)
    await world.reconcile(3)
    assert {key: obj["metadata"]["uid"] for key, obj in (await world.objects()).items()} == uids_before
    assert all(d["spec"]["replicas"] == 0 for d in await world.kube.list("Deployment", world.namespace))
    status = await world.status()
    assert status["phase"] == "Hibernated"
    assert {c["type"]: c["status"] for c in status["conditions"]} == {
        "Ready": "True",
        "Available": "False",
        "Hibernated": "True",
    }
    assert {status for _, status, _ in cluster_gauges(await world.resource()).conditions} == {"True"}
    changes = world.kube.changes
    await world.reconcile()
    assert world.kube.changes == changes

    await world.change(hibernate=False)
    await world.reconcile(2)
    assert len(await world.kube.list("Pod", world.namespace)) == (engine["instances"] or 1)
    assert all(d["spec"]["replicas"] == 1 for d in await world.kube.list("Deployment", world.namespace))
    assert await world.condition("Hibernated") is None


async def test_a_hibernated_sqlite_cluster_does_not_create_another_database(world: World) -> None:
    await sqlite_world.create_sqlite_cluster(world)
    for hibernate in (True, False):
        await world.kube.patch("DatabaseCluster", world.namespace, "notes", {"spec": {"hibernate": hibernate}})
        await sqlite_world.reconcile(world)
    pod = await sqlite_world.require_object(world, "Pod", "notes-1")
    assert "--create" not in pod["spec"]["containers"][0]["command"]


async def test_schedules_pause_during_hibernation(world: World) -> None:
    await world.create_cluster(hibernate=True, objectives={"rpo": "1h"})
    await world.create_store_secret()
    await world.create("BackupSchedule", "hourly", {"cluster": "orders", "cron": "0 * * * *", "immediate": False})
    world.env.clock_offset.seconds = 3 * 86400
    assert (await world.reconcile("BackupSchedule", "hourly"))["status"]["phase"] == "Suspended"
    await world.reconcile_backups("orders")
    gauges = METRICS.clusters[world.namespace, "orders"]
    assert not gauges.get("matriarch_backup_unhealthy")
    assert not gauges.get("matriarch_objectives_missed")

    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"hibernate": False}})
    assert (await world.reconcile("BackupSchedule", "hourly"))["status"]["phase"] == "Active"
    assert await world.kube.list("Backup", world.namespace) == []  # no run counts as missed
    world.env.clock_offset.seconds += 3600
    await world.kube.patch("BackupSchedule", world.namespace, "hourly", {"spec": {"startingDeadlineSeconds": 3600}})
    await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.kube.list("Backup", world.namespace)) == 1


async def test_a_physical_restore_stays_on_the_architecture_of_its_source(world: World) -> None:
    await recovery_world.create_source_cluster(world, hibernate=True, services=[{"name": "rw", "type": "NodePort"}])
    status = {"status": {"architecture": "arm64"}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", status, subresource="status")
    await recovery_world.create_physical_backup(world, "good", hour=2)
    restore = await world.create("Restore", "back", recovery_world.restore_spec({"backup": {"name": "good"}}))
    await world.reconcile("Restore", "back")
    await world.complete_job(
        (await world.jobs("verify"))[0], recovery_world.verify_result(recovery_world.backup_file(hour=2))
    )
    await world.reconcile("Restore", "back")
    await recovery_world.create_restore_hold(world, "again", restore["metadata"]["uid"])
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    assert job["spec"]["template"]["spec"]["nodeSelector"] == {"kubernetes.io/arch": "arm64"}
    restored = await sqlite_world.require_object(world, "DatabaseCluster", "again")
    assert not restored["spec"].keys() & {"hibernate", "services"}


async def test_restored_instances_start_on_the_architecture_that_recovered_the_data(world: World) -> None:
    await recovery_world.create_source_cluster(world)
    await recovery_world.create_physical_backup(world, "good", hour=2)
    await world.create("Restore", "back", recovery_world.restore_spec({"backup": {"name": "good"}}))
    await world.reconcile("Restore", "back")
    await world.complete_job(
        (await world.jobs("verify"))[0], recovery_world.verify_result(recovery_world.backup_file(hour=2))
    )
    await world.reconcile("Restore", "back")
    await sqlite_world.reconcile(world, "again")
    await world.reconcile("Restore", "back")
    result = recovery_world.recover_result(recovery_world.backup_file(hour=2))
    (job,) = await world.jobs("restore")
    await world.complete_job(job, replace(result, recover=replace(result.recover, architecture="arm64")))
    for pod in await world.kube.list("Pod", world.namespace, {"batch.kubernetes.io/job-name": job["metadata"]["name"]}):
        labels = {"metadata": {"labels": job["spec"]["template"]["metadata"]["labels"]}}  # as the Job controller does
        await world.kube.patch("Pod", world.namespace, pod["metadata"]["name"], labels)
    await world.reconcile("Restore", "back")
    await sqlite_world.reconcile(world, "again")
    pod = await sqlite_world.require_object(world, "Pod", "again-2")
    assert pod["spec"]["nodeSelector"] == {"kubernetes.io/arch": "arm64"}
