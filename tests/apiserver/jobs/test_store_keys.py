"""Stores with keys of their own, on a real API server: each Job has its store's key and no other's."""

from __future__ import annotations

import pytest

from matriarch.common.reasons import Reason
from matriarch.jobs.result import MaintenanceResult, Result
from matriarch.kube.client import Object
from matriarch.repository.crypto.passphrase import WEAK
from tests.apiserver.backup_world import KEY_TEXT, S3, World, backup_result, condition, task

NEAR: Object = S3 | {"name": "near"}
FAR: Object = {"name": "far", "s3": S3["s3"] | {"bucket": "far-away"}, "encryption": {"keySecret": {"name": "far-key"}}}
FAR_KEY = "ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8="
MADE = "orders-backup-key"


def keys_of(job: Object) -> list[str]:
    """Secrets that a Job mounts as keys."""
    volumes = {v["name"]: v for v in job["spec"]["template"]["spec"]["volumes"]}
    return [s["secret"]["name"] for s in volumes.get("key", {"projected": {"sources": []}})["projected"]["sources"]]


async def two_stores(world: World) -> None:
    await world.credentials()
    await world.make("Secret", "far-key", stringData={"key": FAR_KEY})
    await world.cluster(stores=[NEAR, FAR])


async def backed_up(world: World, name: str, store: str) -> tuple[Object, Object]:
    """A complete Backup, and its Job."""
    await world.make("Backup", name, {"cluster": "orders", "store": store})
    begun = await world.look("Backup", name)
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == name)
    await world.finish(job, backup_result(begun["status"]["backupName"]))
    return await world.look("Backup", name), job


async def cluster_of(world: World) -> Object:
    await world.look_backups("orders")
    found = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert found is not None
    return found


async def test_each_store_s_jobs_have_its_key_and_the_backup_remembers_it(world: World) -> None:
    await two_stores(world)
    near, near_job = await backed_up(world, "near-1", "near")
    far, far_job = await backed_up(world, "far-1", "far")
    assert (keys_of(near_job), keys_of(far_job)) == ([MADE], ["far-key"])
    assert (near["status"]["keySecret"]["name"], far["status"]["keySecret"]["name"]) == (MADE, "far-key")
    assert "encryption" not in far["status"]["store"], "what was used is in keySecret"
    await cluster_of(world)
    by_store = {str(task(j).store.s3): keys_of(j) for j in await world.jobs("tend")}
    assert {("far-away" in store, *keys) for store, keys in by_store.items()} == {(True, "far-key"), (False, MADE)}

    for backup, key in (("near-1", MADE), ("far-1", "far-key")):
        source = {"source": {"backup": {"name": backup}}, "target": {"cluster": f"from-{backup}"}}
        await world.make("Restore", f"of-{backup}", source)
        await world.look("Restore", f"of-{backup}")
        jobs = [j for j in await world.jobs() if j["metadata"]["ownerReferences"][0]["name"] == f"of-{backup}"]
        assert [keys_of(j) for j in jobs] == [[key]]


async def test_the_status_says_which_store_has_which_key(world: World) -> None:
    await two_stores(world)
    await backed_up(world, "near-1", "near")
    await backed_up(world, "far-1", "far")
    cluster = await cluster_of(world)
    cluster = await cluster_of(world)
    found = cluster["status"]["backup"]
    ids = {store["name"]: store["keyId"] for store in found["stores"]}
    assert ids["near"] == found["keyId"] != ids["far"]
    said = {c["type"]: c.get("message") for c in cluster["status"]["conditions"]}
    assert said["BackupsEncrypted"] == (
        f"Backups are encrypted, in store near with Secret {MADE}; in store far with Secret far-key."
    )
    assert said["BackupKeySaved"].startswith(
        f"Backups in store near can be decrypted only with the key in Secret {MADE},"
    )


async def test_a_lost_key_holds_up_its_store_alone(world: World) -> None:
    await two_stores(world)
    await backed_up(world, "far-1", "far")
    await world.kube.delete("Secret", world.namespace, "far-key")
    await world.make("Backup", "far-2", {"cluster": "orders", "store": "far"})
    assert condition(await world.look("Backup", "far-2"), "Ready") == ("False", "MissingSecret")
    near, _ = await backed_up(world, "near-1", "near")
    assert near["status"]["phase"] == "Complete"
    cluster = await cluster_of(world)
    assert condition(cluster, "BackupKeysPresent") == ("False", "KeyGone")


async def test_another_key_later_is_for_later_backups(world: World) -> None:
    await two_stores(world)
    await backed_up(world, "far-1", "far")
    await world.make("Secret", "newer", stringData={"key": KEY_TEXT})
    newer = FAR | {"encryption": {"keySecret": {"name": "newer"}}}
    await world.kube.patch(
        "DatabaseCluster", world.namespace, "orders", {"spec": {"backup": {"stores": [NEAR, newer]}}}
    )
    _, job = await backed_up(world, "far-2", "far")
    assert keys_of(job) == ["newer"]
    await world.make("Restore", "old", {"source": {"backup": {"name": "far-1"}}, "target": {"cluster": "copy"}})
    await world.look("Restore", "old")
    (check,) = [j for j in await world.jobs() if j["metadata"]["ownerReferences"][0]["name"] == "old"]
    assert keys_of(check) == ["far-key"]
    await cluster_of(world)
    others = {backup_key_id(FAR_KEY): 1}
    for look in [j for j in await world.jobs("tend") if not j["status"].get("conditions")]:
        result = Result(
            ok=True,
            task="tend",
            reason=Reason.COMPLETED,
            message="Done.",
            tend=MaintenanceResult(backups=1, head=None, other_keys=others),
        )
        await world.finish(look, result)
    cluster = await cluster_of(world)
    (far,) = cluster["status"]["backup"]["stores"]
    assert far["otherKeys"] == [{"keyId": backup_key_id(FAR_KEY), "backups": 1}]
    assert condition(cluster, "BackupKeysPresent") is None, "its Secret is still there"


@pytest.mark.parametrize("made_is_of", ["near", "far"])
async def test_the_operator_s_key_is_made_before_any_backup_whichever_store_has_it(
    world: World, made_is_of: str
) -> None:
    """So that a person can keep a copy in time."""
    await world.make("Secret", "mine", stringData={"key": KEY_TEXT})
    other = {"keySecret": {"name": MADE}}
    mine = {"keySecret": {"name": "mine"}}
    stores = [NEAR | {"encryption": mine}, FAR | {"encryption": mine}]
    stores[made_is_of == "far"]["encryption"] = other
    await world.cluster(stores=stores)
    assert condition(await cluster_of(world), "BackupKeySaved") == ("False", "NotSaved")
    assert await world.kube.get("Secret", world.namespace, MADE) is not None


async def test_a_key_that_only_writes_for_one_store(world: World) -> None:
    """Nobody here can read what lies far away; the other store stays readable."""
    await world.credentials()
    public = "x25519-public:3p7bfXt9wbTTW2HC7OQ1Nz+DQ8hbeGdNrfx+FG+IK08="
    await world.make("Secret", "far-key", stringData={"key": public})
    await world.cluster(stores=[NEAR, FAR])
    far, job = await backed_up(world, "far-1", "far")
    assert keys_of(job) == ["far-key"]
    assert far["status"]["phase"] == "Complete"
    near, job = await backed_up(world, "near-1", "near")
    assert keys_of(job) == [MADE]
    assert near["status"]["phase"] == "Complete"


@pytest.mark.parametrize("switched", [False, True], ids=["replaced in its Secret", "kept in an earlier Secret"])
async def test_a_passphrase(world: World, monkeypatch: pytest.MonkeyPatch, *, switched: bool) -> None:
    monkeypatch.delattr("matriarch.repository.crypto.passphrase.Scrypt")  # The controller must never derive a key.
    await world.credentials()
    await world.make("Secret", "far-key", stringData={"key": "passphrase:your-key"})
    await world.cluster(stores=[FAR])
    backup, _ = await backed_up(world, "far-1", "far")
    cluster = await cluster_of(world)
    assert cluster["status"]["backup"]["keyId"] == "passphrase"
    (encrypted,) = [c for c in cluster["status"]["conditions"] if c["type"] == "BackupsEncrypted"]
    assert (encrypted["status"], WEAK in encrypted["message"]) == ("True", True)
    if switched:
        await world.make("Secret", "newer", stringData={"key": KEY_TEXT})
        stores = [FAR | {"encryption": {"keySecret": {"name": "newer"}}}]
        await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"backup": {"stores": stores}}})
    unopened = MaintenanceResult(backups=1, head=None, other_keys={backup["status"]["keyId"]: 1})
    for job in await world.jobs("tend"):
        await world.finish(job, Result(ok=True, task="tend", reason=Reason.COMPLETED, message="Done.", tend=unopened))
    cluster = await cluster_of(world)
    assert cluster["status"]["backup"]["stores"][0]["otherKeys"]
    assert condition(cluster, "BackupKeysPresent") == (None if switched else ("False", "KeyReplaced"))


def backup_key_id(text: str) -> str:
    from matriarch.repository.crypto.keys import Kek

    return Kek.parse(text.encode(), origin="").id
