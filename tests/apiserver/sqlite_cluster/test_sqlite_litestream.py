"""When the Pod of a SQLite cluster gets the Litestream sidecar."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from matriarch.backup.sqlite.litestream.config import shipping_config
from matriarch.jobs.shipping_spec import SPEC_VARIABLE, ShippingSpec
from tests.apiserver.backup_world import S3, World, status_and_reason
from tests.apiserver.sqlite_world import create_sqlite_cluster, reconcile, require_object

SHIPPING = {"unencrypted": "i-accept-plaintext-backups"}


async def container_names(world: World) -> list[str]:
    return [container["name"] for container in (await require_object(world, "Pod", "notes-1"))["spec"]["containers"]]


async def test_shipping_is_opt_in(world: World) -> None:
    assert status_and_reason(await create_sqlite_cluster(world), "Shipping") == ("False", "NotEnabled")
    assert await container_names(world) == ["sqlite"]


async def test_a_missing_secret_stops_only_the_shipping(world: World) -> None:
    store = {"name": "main", "s3": S3["s3"] | {"credentials": {"secretName": "absent"}}}
    cluster = await create_sqlite_cluster(world, backup={"stores": [store], "shipping": SHIPPING})
    assert status_and_reason(cluster, "Ready") == ("True", "AllInstancesReady")
    assert status_and_reason(cluster, "Shipping") == ("False", "MissingSecret")
    assert await container_names(world) == ["sqlite"]


async def test_a_local_store_is_created_and_mounted(world: World) -> None:
    cluster = await create_sqlite_cluster(
        world, backup={"stores": [{"name": "disk", "local": {"size": "1Gi"}}], "shipping": SHIPPING}
    )
    assert status_and_reason(cluster, "Shipping") == ("False", "Starting")
    assert await container_names(world) == ["sqlite", "litestream"]
    claim = await require_object(world, "PersistentVolumeClaim", "notes-store-disk")
    volumes = (await require_object(world, "Pod", "notes-1"))["spec"]["volumes"]
    assert {"claimName": claim["metadata"]["name"]} in [volume.get("persistentVolumeClaim") for volume in volumes]

    changes = world.kube.changes
    await reconcile(world)
    assert world.kube.changes == changes


@pytest.mark.parametrize(("options", "days"), [({}, 8), ({"recoveryWindowDays": 30}, 31)])
async def test_snapshots_are_kept_one_day_longer_than_the_window(
    world: World, options: dict[str, int], days: int
) -> None:
    await create_sqlite_cluster(
        world, backup={"stores": [{"name": "disk", "local": {"size": "1Gi"}}], "shipping": SHIPPING | options}
    )
    _, sidecar = (await require_object(world, "Pod", "notes-1"))["spec"]["containers"]
    (spec,) = (variable["value"] for variable in sidecar["env"] if variable["name"] == SPEC_VARIABLE)
    config = shipping_config(msgspec.json.decode(spec, type=ShippingSpec), Path("socket"))
    assert config["snapshot"] == {"interval": "24h", "retention": f"{days * 24}h"}
