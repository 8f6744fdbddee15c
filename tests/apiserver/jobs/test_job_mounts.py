"""What a backup Job mounts, on a real API server: the encryption key, store credentials and volumes."""

from __future__ import annotations

from contextlib import suppress

import pytest

from matriarch.kube.client import Object
from matriarch.kube.errors import Conflict
from tests.apiserver.backup_world import (
    KEY_TEXT,
    S3,
    SYSTEM,
    World,
    backup_result,
    start_backup,
    status_and_reason,
    task_of,
)


async def test_key_of_a_volume_is_generated_once_and_not_replaced_when_lost(world: World) -> None:
    await world.create_cluster(stores=[{"name": "disk", "local": {"size": "1Gi"}}])
    _, job = await start_backup(world)
    secret = await world.kube.get("Secret", world.namespace, "orders-backup-key")
    assert secret is not None
    assert not secret["metadata"].get("ownerReferences"), "the key would be deleted with the cluster"
    backup = await world.kube.get("Backup", world.namespace, "by-hand")
    assert backup is not None
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    await world.reconcile("Backup", "by-hand")
    saved = {"metadata": {"annotations": {"matriarch.dev/saved": "true"}}}
    await world.kube.patch("Secret", world.namespace, "orders-backup-key", saved)
    await world.kube.delete("Secret", world.namespace, "orders-backup-key")
    await world.create("Backup", "second", {"cluster": "orders"})
    second = await world.reconcile("Backup", "second")
    assert status_and_reason(second, "Ready") == ("False", "KeyLost")
    assert await world.kube.get("Secret", world.namespace, "orders-backup-key") is None
    await world.kube.create(
        {
            "apiVersion": "v1",
            "kind": "Secret",
            "data": secret["data"],
            "metadata": {
                "name": "orders-backup-key",
                "namespace": world.namespace,
                "labels": secret["metadata"]["labels"],
                "annotations": {"matriarch.dev/saved": "true"},
            },
        }
    )
    assert (await world.reconcile("Backup", "second"))["status"]["phase"] == "Running"
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    assert status_and_reason(cluster, "BackupKeySaved") == ("True", "Saved")


async def test_explicitly_accepted_plaintext_backups_run_and_are_reported(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster(
        stores=[], backup={"stores": [S3], "encryption": {"disabled": "i-accept-plaintext-backups"}}
    )
    backup, job = await start_backup(world)
    assert backup["status"]["backupName"].endswith(".sql.gz")
    assert task_of(job).keys == ()
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    assert status_and_reason(cluster, "BackupsEncrypted") == ("False", "Plaintext")
    assert await world.kube.get("Secret", world.namespace, "orders-backup-key") is None


@pytest.mark.parametrize("expandable", [True, False])
async def test_the_volume_of_a_local_store_grows_with_the_spec(world: World, expandable: bool) -> None:
    name = f"grows-{expandable}".lower()
    with suppress(Conflict):
        await world.kube.create(
            {
                "apiVersion": "storage.k8s.io/v1",
                "kind": "StorageClass",
                "metadata": {"name": name},
                "provisioner": "matriarch.dev/none",
                "allowVolumeExpansion": expandable,
            }
        )

    def stores(size: str) -> list[Object]:
        return [{"name": "disk", "local": {"size": size, "storageClassName": name}}]

    async def requested() -> str:
        claim = await world.kube.get("PersistentVolumeClaim", world.namespace, "orders-store-disk")
        assert claim is not None
        return str(claim["spec"]["resources"]["requests"]["storage"])

    await world.create_cluster(stores=stores("1Gi"))
    await start_backup(world)
    bound = {"phase": "Bound", "capacity": {"storage": "1Gi"}}
    claim = ("PersistentVolumeClaim", world.namespace, "orders-store-disk")
    await world.kube.patch(*claim, {"status": bound}, subresource="status")
    expected = "3Gi" if expandable else "1Gi"
    for size in ("3Gi", "2Gi"):  # a volume never shrinks
        spec = {"backup": {"stores": stores(size)}}
        await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": spec})
        await world.reconcile("Backup", "by-hand")
        assert await requested() == expected
    event_reasons = [e["reason"] for e in await world.kube.list("Event", world.namespace)]
    assert ("StoreNotGrown" in event_reasons) is not expandable


async def test_a_local_store_gets_a_claim_that_outlives_the_cluster(world: World) -> None:
    await world.create_cluster(stores=[{"name": "disk", "local": {"size": "1Gi"}}])
    _, job = await start_backup(world)
    claim = await world.kube.get("PersistentVolumeClaim", world.namespace, "orders-store-disk")
    assert claim is not None
    assert not claim["metadata"].get("ownerReferences")
    assert "matriarch.dev/cluster" not in claim["metadata"]["labels"], "it would be erased with the cluster"
    volumes = job["spec"]["template"]["spec"]["volumes"]
    assert {"name": "backups", "persistentVolumeClaim": {"claimName": "orders-store-disk"}} in volumes
    task = task_of(job)
    assert task.store.local is not None
    assert task.store.local.path in {
        m["mountPath"] for m in job["spec"]["template"]["spec"]["containers"][0]["volumeMounts"]
    }


async def test_google_bucket_with_a_key_and_with_workload_identity(world: World) -> None:
    """The WAL archive uses the store without a key, for which instances mount no credentials."""
    await world.create("Secret", "mine", stringData={"key": KEY_TEXT})
    bucket = {"bucket": "acme-backups", "prefix": "here", "projectId": "acme"}
    keyed = {"name": "keyed", "gcs": {**bucket, "credentials": {"secretName": "gcs", "key": "account.json"}}}
    backup = {"stores": [keyed, {"name": "own", "gcs": bucket}], "encryption": {"keySecret": {"name": "mine"}}}
    await world.create_cluster(stores=[], backup={**backup, "walArchive": {"store": "own"}})
    await world.create("Backup", "first", {"cluster": "orders"})
    waiting = await world.reconcile("Backup", "first")
    assert status_and_reason(waiting, "Ready") == ("False", "MissingSecret")
    await world.create("Secret", "gcs", stringData={"account.json": "{}"})
    await world.reconcile("Backup", "first")
    (job,) = await world.jobs("backup")
    store = task_of(job).store.gcs
    assert store is not None
    assert (store.bucket, store.prefix, store.project, store.endpoint) == (
        "acme-backups",
        f"here/{world.namespace}/orders-{SYSTEM}",
        "acme",
        None,
    )
    volumes = {v["name"]: v for v in job["spec"]["template"]["spec"]["volumes"]}
    (source,) = volumes["store"]["projected"]["sources"]
    assert source["secret"] == {"name": "gcs", "items": [{"key": "account.json", "path": "key.json"}]}
    await world.complete_job(job, backup_result((await world.reconcile("Backup", "first"))["status"]["backupName"]))

    _, job = await start_backup(world, "second", store="own")
    pod = job["spec"]["template"]["spec"]
    assert "store" not in {v["name"] for v in pod["volumes"]}
    assert task_of(job).store.gcs == store
    assert pod["serviceAccountName"] == "orders-backup"


async def test_an_azure_container_with_a_secret_and_with_workload_identity(world: World) -> None:
    await world.create("Secret", "mine", stringData={"key": KEY_TEXT})
    await world.create("Secret", "azure", stringData={"sas": "sv=1&sig=2"})
    container = {"account": "acme", "container": "backups"}
    keyed = {"name": "keyed", "azure": {**container, "credentials": {"secretName": "azure", "key": "sas"}}}
    stores = [keyed, {"name": "identity", "azure": container}]
    await world.create_cluster(stores=[], backup={"stores": stores, "encryption": {"keySecret": {"name": "mine"}}})
    backup, job = await start_backup(world, "first")
    spec = task_of(job).store.azure
    assert spec is not None
    assert (spec.account, spec.container, spec.prefix) == ("acme", "backups", f"{world.namespace}/orders-{SYSTEM}")
    pod = job["spec"]["template"]
    (source,) = next(v for v in pod["spec"]["volumes"] if v["name"] == "store")["projected"]["sources"]
    assert source["secret"] == {"name": "azure", "items": [{"key": "sas", "path": "azure-credential"}]}
    assert "azure.workload.identity/use" not in pod["metadata"]["labels"]
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))

    _, job = await start_backup(world, "second", store="identity")
    pod = job["spec"]["template"]
    assert "store" not in {v["name"] for v in pod["spec"]["volumes"]}
    assert pod["metadata"]["labels"]["azure.workload.identity/use"] == "true"


async def test_custom_secret_keys_are_mounted(world: World) -> None:
    await world.create("Secret", "mine", stringData={"backup.key": KEY_TEXT})
    await world.create("Secret", "creds", stringData={"user": "a", "pass": "b"})
    await world.create("Secret", "ca", stringData={"root.pem": "x"})
    store = {
        "name": "offsite",
        "s3": {
            "bucket": "backups",
            "credentials": {"secretName": "creds", "accessKeyIdKey": "user", "secretAccessKeyKey": "pass"},
            "ca": {"secretName": "ca", "key": "root.pem"},
        },
    }
    encryption = {"keySecret": {"name": "mine", "key": "backup.key"}}
    await world.create_cluster(stores=[], backup={"stores": [store], "encryption": encryption})
    _, job = await start_backup(world, target="primary")
    volumes = {v["name"]: v for v in job["spec"]["template"]["spec"]["volumes"]}
    sources = volumes["store"]["projected"]["sources"] + volumes["key"]["projected"]["sources"]
    secrets = [source["secret"] for source in sources]
    items = {(secret["name"], item["key"], item["path"]) for secret in secrets for item in secret["items"]}
    assert items == {
        ("creds", "user", "access-key"),
        ("creds", "pass", "secret-key"),
        ("ca", "root.pem", "ca.crt"),
        ("mine", "backup.key", "backup-key"),
    }
    task = task_of(job)
    assert task.server is not None
    assert task.server.hosts == (f"orders-rw.{world.namespace}.svc",)


async def test_keys_with_the_aws_prefix_are_mounted_under_the_usual_file_names(world):
    await world.create("Secret", "aws", stringData={"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"})
    store = {"name": "offsite", "s3": {"bucket": "backups", "credentials": {"secretName": "aws"}}}
    await world.create_cluster(stores=[], backup={"stores": [store]})
    _, job = await start_backup(world)
    volumes = job["spec"]["template"]["spec"]["volumes"]
    (volume,) = (volume for volume in volumes if volume["name"] == "store")
    items = [{"key": "AWS_ACCESS_KEY_ID", "path": "access-key"}, {"key": "AWS_SECRET_ACCESS_KEY", "path": "secret-key"}]
    assert volume["projected"]["sources"] == [{"secret": {"name": "aws", "items": items}}]
