"""Per-store encryption keys, on a real API server: each Job mounts only the key of its own store."""

from __future__ import annotations

import pytest

from matriarch.common.reasons import Reason
from matriarch.jobs.result import MaintenanceResult, Result
from matriarch.kube.client import Object
from matriarch.repository.crypto.passphrase import WEAK
from tests.apiserver.backup_world import KEY_TEXT, S3, World, backup_result, status_and_reason, task_of

NEAR: Object = S3 | {"name": "near"}
FAR: Object = {"name": "far", "s3": S3["s3"] | {"bucket": "far-away"}, "encryption": {"keySecret": {"name": "far-key"}}}
FAR_KEY = "ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8="
DEFAULT_KEY = "orders-backup-key"


def keys_of(job: Object) -> list[str]:
    """Secrets that a Job mounts as keys."""
    volumes = {v["name"]: v for v in job["spec"]["template"]["spec"]["volumes"]}
    return [s["secret"]["name"] for s in volumes.get("key", {"projected": {"sources": []}})["projected"]["sources"]]


async def two_stores(world: World) -> None:
    await world.create_store_secret()
    await world.create("Secret", "far-key", stringData={"key": FAR_KEY})
    await world.create_cluster(stores=[NEAR, FAR])


async def backed_up(world: World, name: str, store: str) -> tuple[Object, Object]:
    """A complete Backup, and its Job."""
    await world.create("Backup", name, {"cluster": "orders", "store": store})
    started = await world.reconcile("Backup", name)
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == name)
    await world.complete_job(job, backup_result(started["status"]["backupName"]))
    return await world.reconcile("Backup", name), job


async def cluster_of(world: World) -> Object:
    await world.reconcile_backups("orders")
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    return cluster


async def test_jobs_mount_the_key_of_their_store_and_the_backup_records_it(world: World) -> None:
    await two_stores(world)
    near, near_job = await backed_up(world, "near-1", "near")
    far, far_job = await backed_up(world, "far-1", "far")
    assert (keys_of(near_job), keys_of(far_job)) == ([DEFAULT_KEY], ["far-key"])
    assert (near["status"]["keySecret"]["name"], far["status"]["keySecret"]["name"]) == (DEFAULT_KEY, "far-key")
    assert "encryption" not in far["status"]["store"], "the key is recorded in keySecret only"
    await cluster_of(world)
    by_store = {str(task_of(j).store.s3): keys_of(j) for j in await world.jobs("tend")}
    assert {("far-away" in store, *keys) for store, keys in by_store.items()} == {
        (True, "far-key"),
        (False, DEFAULT_KEY),
    }

    for backup, key in (("near-1", DEFAULT_KEY), ("far-1", "far-key")):
        source = {"source": {"backup": {"name": backup}}, "target": {"cluster": f"from-{backup}"}}
        await world.create("Restore", f"of-{backup}", source)
        await world.reconcile("Restore", f"of-{backup}")
        jobs = [j for j in await world.jobs() if j["metadata"]["ownerReferences"][0]["name"] == f"of-{backup}"]
        assert [keys_of(j) for j in jobs] == [[key]]


async def test_status_reports_the_key_of_each_store(world: World) -> None:
    await two_stores(world)
    await backed_up(world, "near-1", "near")
    await backed_up(world, "far-1", "far")
    cluster = await cluster_of(world)
    cluster = await cluster_of(world)
    found = cluster["status"]["backup"]
    ids = {store["name"]: store["keyId"] for store in found["stores"]}
    assert ids["near"] == found["keyId"] != ids["far"]
    messages = {c["type"]: c.get("message") for c in cluster["status"]["conditions"]}
    assert messages["BackupsEncrypted"] == (
        f"Backups are encrypted, in store near with Secret {DEFAULT_KEY}; in store far with Secret far-key."
    )


async def test_lost_key_blocks_only_its_own_store(world: World) -> None:
    await two_stores(world)
    await backed_up(world, "far-1", "far")
    await world.kube.delete("Secret", world.namespace, "far-key")
    await world.create("Backup", "far-2", {"cluster": "orders", "store": "far"})
    assert status_and_reason(await world.reconcile("Backup", "far-2"), "Ready") == ("False", "MissingSecret")
    near, _ = await backed_up(world, "near-1", "near")
    assert near["status"]["phase"] == "Complete"
    cluster = await cluster_of(world)
    assert status_and_reason(cluster, "BackupKeysPresent") == ("False", "KeyGone")


async def test_changed_key_applies_only_to_later_backups(world: World) -> None:
    await two_stores(world)
    await backed_up(world, "far-1", "far")
    await world.create("Secret", "newer", stringData={"key": KEY_TEXT})
    newer = FAR | {"encryption": {"keySecret": {"name": "newer"}}}
    await world.kube.patch(
        "DatabaseCluster", world.namespace, "orders", {"spec": {"backup": {"stores": [NEAR, newer]}}}
    )
    _, job = await backed_up(world, "far-2", "far")
    assert keys_of(job) == ["newer"]
    await world.create("Restore", "old", {"source": {"backup": {"name": "far-1"}}, "target": {"cluster": "copy"}})
    await world.reconcile("Restore", "old")
    (check,) = [j for j in await world.jobs() if j["metadata"]["ownerReferences"][0]["name"] == "old"]
    assert keys_of(check) == ["far-key"]
    await cluster_of(world)
    others = {backup_key_id(FAR_KEY): 1}
    for maintenance_job in [j for j in await world.jobs("tend") if not j["status"].get("conditions")]:
        result = Result(
            ok=True,
            task="tend",
            reason=Reason.COMPLETED,
            message="Done.",
            tend=MaintenanceResult(backups=1, head=None, other_keys=others),
        )
        await world.complete_job(maintenance_job, result)
    cluster = await cluster_of(world)
    (far,) = cluster["status"]["backup"]["stores"]
    assert far["otherKeys"] == [{"keyId": backup_key_id(FAR_KEY), "backups": 1}]
    assert status_and_reason(cluster, "BackupKeysPresent") is None, "its Secret is still there"


async def test_one_store_can_use_a_write_only_public_key(world: World) -> None:
    """The cluster cannot decrypt backups in the remote store. The other store stays readable."""
    await world.create_store_secret()
    public = "x25519-public:3p7bfXt9wbTTW2HC7OQ1Nz+DQ8hbeGdNrfx+FG+IK08="
    await world.create("Secret", "far-key", stringData={"key": public})
    await world.create_cluster(stores=[NEAR, FAR])
    far, job = await backed_up(world, "far-1", "far")
    assert keys_of(job) == ["far-key"]
    assert far["status"]["phase"] == "Complete"
    near, job = await backed_up(world, "near-1", "near")
    assert keys_of(job) == [DEFAULT_KEY]
    assert near["status"]["phase"] == "Complete"


@pytest.mark.parametrize("switched", [False, True], ids=["replaced in its Secret", "kept in an earlier Secret"])
async def test_passphrase_is_reported_as_weak_and_its_replacement_is_detected(
    world: World, monkeypatch: pytest.MonkeyPatch, *, switched: bool
) -> None:
    monkeypatch.delattr("matriarch.repository.crypto.passphrase.Scrypt")  # The controller must never derive a key.
    await world.create_store_secret()
    await world.create("Secret", "far-key", stringData={"key": "passphrase:your-key"})
    await world.create_cluster(stores=[FAR])
    backup, _ = await backed_up(world, "far-1", "far")
    cluster = await cluster_of(world)
    assert cluster["status"]["backup"]["keyId"] == "passphrase"
    (encrypted,) = [c for c in cluster["status"]["conditions"] if c["type"] == "BackupsEncrypted"]
    assert (encrypted["status"], WEAK in encrypted["message"]) == ("True", True)
    if switched:
        await world.create("Secret", "newer", stringData={"key": KEY_TEXT})
        stores = [FAR | {"encryption": {"keySecret": {"name": "newer"}}}]
        await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"backup": {"stores": stores}}})
    unopened = MaintenanceResult(backups=1, head=None, other_keys={backup["status"]["keyId"]: 1})
    for job in await world.jobs("tend"):
        await world.complete_job(
            job, Result(ok=True, task="tend", reason=Reason.COMPLETED, message="Done.", tend=unopened)
        )
    cluster = await cluster_of(world)
    assert cluster["status"]["backup"]["stores"][0]["otherKeys"]
    assert status_and_reason(cluster, "BackupKeysPresent") == (None if switched else ("False", "KeyReplaced"))


def backup_key_id(text: str) -> str:
    from matriarch.repository.crypto.keys import Kek

    return Kek.parse(text.encode(), origin="").id
