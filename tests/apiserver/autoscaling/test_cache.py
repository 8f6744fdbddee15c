"""The cache's Deployment on a real API server, and its settings on the image's Valkey."""

from dev.containers import rootfs
from matriarch.common import pki
from matriarch.controller.cache import reconcile_cache
from matriarch.controller.settings import MANAGER
from matriarch.resources.cache import FOLDER
from tests.apiserver.cluster_world import cluster_world
from tests.specs.api_manifests import REPLICA

__all__ = ["cluster_world"]

LARGE_READ = f"""
valkey-server {FOLDER}/valkey.conf --tls-port 0 --unixsocket /run/matriarch/cache >/dev/null &
cli="valkey-cli -s /run/matriarch/cache"
until $cli ping >/dev/null 2>&1; do sleep 0.1; done
seq 150 | sed 's/.*/SETRANGE & 99999 x/' | $cli >/dev/null
$cli mget $(seq 150) | wc -c
"""


async def test_the_default_cache_returns_a_reply_of_15_megabytes(cluster_world, tmp_path):
    await cluster_world.create(cache={})
    await reconcile_cache(cluster_world.key, cluster_world.env)
    secret = await cluster_world.get("Secret", "orders-cache-server")
    (tmp_path / "valkey.conf").write_text(pki.text(secret, "valkey.conf"))
    tmp_path.chmod(0o755)
    env = {"REDISCLI_AUTH": pki.text(secret, "password")}
    assert int(rootfs.ensure().run(["sh", "-c", LARGE_READ], read_only={FOLDER: tmp_path}, env=env)) == 150 * 100_001


async def test_an_existing_deployment_stops_waiting_for_its_old_pod(cluster_world):
    world = cluster_world
    await world.create(cache={})
    await reconcile_cache(world.key, world.env)
    released = await world.get("Deployment", "orders-cache")
    released["metadata"] = {key: released["metadata"][key] for key in ("name", "namespace", "labels")}
    released["spec"]["strategy"] = {"type": "Recreate"}
    await world.kube.apply(released, manager=MANAGER)
    await reconcile_cache(world.key, world.env)
    strategy = (await world.get("Deployment", "orders-cache"))["spec"]["strategy"]
    assert strategy["rollingUpdate"] == {"maxSurge": 0, "maxUnavailable": 1}


async def test_a_new_probe_does_not_empty_the_cache(cluster_world):
    world = cluster_world
    await world.create(cache={})
    await reconcile_cache(world.key, world.env)
    released = await world.get("Deployment", "orders-cache")
    released["metadata"] = {key: released["metadata"][key] for key in ("name", "namespace", "labels")}
    assert released["spec"]["template"]["spec"]["containers"][0]["readinessProbe"].pop("timeoutSeconds") >= 10
    released = await world.kube.apply(released, manager=MANAGER)
    await reconcile_cache(world.key, world.env)
    assert (await world.get("Deployment", "orders-cache"))["spec"]["template"] == released["spec"]["template"]


async def test_a_promotion_replaces_the_cache(cluster_world):
    world = cluster_world
    await world.create(cache={}, replica=REPLICA)
    await reconcile_cache(world.key, world.env)
    before = await world.get("Deployment", "orders-cache")
    await world.change(replica=REPLICA | {"enabled": False, "promotion": "forced"})
    await reconcile_cache(world.key, world.env)
    assert (await world.get("Deployment", "orders-cache"))["spec"]["template"] != before["spec"]["template"]
