"""An image with an extra Debian package: PostGIS in a Database, through a failover and both kinds of restore."""

from __future__ import annotations

import uuid
from urllib.parse import urlsplit

import pytest

from dev.clients.kubectl import Kubectl, has_condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource, s3_store
from dev.clusters.cluster import KubeCluster
from dev.containers import images
from dev.host import PROJECT

pytestmark = [pytest.mark.timeout(1200), pytest.mark.beside]

BUCKET = "e2e-postgis"
WAIT = 240
NEAR_BERLIN = "SELECT name FROM places WHERE ST_DWithin(location, ST_Point(13.4, 52.5, 4326), 50000) ORDER BY name"
# A reference system of the user's own, which a restore must add to those of the extension.
OWN_SRID = "INSERT INTO spatial_ref_sys SELECT 990001, '', 0, srtext, proj4text FROM spatial_ref_sys WHERE srid = 3857"
PLACES = """
    INSERT INTO places SELECT 'grid ' || i, ST_Point(i % 100, i / 100, 4326) FROM generate_series(0, 2999) i;
    INSERT INTO places VALUES ('Berlin', ST_Point(13.405, 52.52, 4326)), ('Hamburg', ST_Point(9.99, 53.55, 4326));
    CREATE INDEX ON places USING gist (ST_Transform(location::geometry, 990001));
    CREATE TABLE areas (shape geometry, projected geometry GENERATED ALWAYS AS (ST_Transform(shape, 990001)) STORED);
    INSERT INTO areas VALUES (ST_Point(1, 0, 4326));
    ANALYZE places
"""


@pytest.fixture
def postgis_image(kube_cluster: KubeCluster) -> str:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MATRIARCH_PACKAGES", "postgresql-17-postgis-3")
        return kube_cluster.load(images.build(images.RECIPES["postgres"]))


def maps_database(cluster: Cluster) -> Database:
    uri = cluster.credentials()["uri"]
    return Database(urlsplit(uri)._replace(path="/maps").geturl(), cluster.kubectl.resolve(uri))


def check_places(cluster: Cluster, *expected: str) -> None:
    database = maps_database(cluster)
    assert database.rows(NEAR_BERLIN) == [(name,) for name in expected]
    assert "places_location" in str(database.rows(f"EXPLAIN {NEAR_BERLIN}"))
    assert database.value("SELECT round(ST_X(projected)) FROM areas") == 111319


def test_postgis_survives_a_failover_and_restores(
    kube_cluster: KubeCluster, kubectl: Kubectl, namespace: str, postgis_image: str
) -> None:
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "orders")
    stores = [s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])]
    cluster.apply(instances=2, image=postgis_image, backup={"stores": stores}, deletionPolicy="Delete")
    cluster.wait_ready(timeout=WAIT)

    kubectl.apply(PROJECT / "manifests/samples/database-postgis.yaml", namespace=namespace)
    wait(
        "Database maps",
        lambda: has_condition(kubectl.get("databases", "maps", namespace), "Ready") or None,
        timeout=WAIT,
        show=lambda: str(kubectl.get("databases", "maps", namespace)),
    )
    maps_database(cluster).execute(OWN_SRID)
    maps_database(cluster).execute(PLACES)
    check_places(cluster, "Berlin")

    former = cluster.primary
    kubectl.delete("pod", former, namespace, "--wait=false", "--grace-period=1")
    wait("another primary", lambda: cluster.status().get("primary") not in (None, former) or None, timeout=WAIT)
    cluster.wait_ready(timeout=WAIT)
    maps_database(cluster).execute("INSERT INTO places VALUES ('Potsdam', ST_Point(13.06, 52.39, 4326))")
    check_places(cluster, "Berlin", "Potsdam")

    for method in ("logical", "physical"):
        one_shot(kubectl, resource("Backup", method, {"cluster": "orders", "method": method}), namespace, timeout=WAIT)
        target = {"cluster": method, "overrides": {"instances": 1}}
        restore = resource("Restore", method, {"source": {"backup": {"name": method}}, "target": target})
        one_shot(kubectl, restore, namespace, timeout=WAIT)
        copy = Cluster(kubectl, namespace, method)
        copy.wait_ready(timeout=WAIT)
        maps_database(copy).execute("INSERT INTO places VALUES ('Spandau', ST_Point(13.2, 52.53, 4326))")
        check_places(copy, "Berlin", "Potsdam", "Spandau")
