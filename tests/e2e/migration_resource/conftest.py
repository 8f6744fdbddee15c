"""A cluster with an S3 store, for an application's Migrations."""

import pytest

from dev.clients.product import Cluster, resource, s3_store
from tests.e2e.migration_resource.shop import Shop

BUCKET = "e2e-migrations"


@pytest.fixture
def make_shop(kube_cluster, kubectl, namespace):
    def make(**spec):
        server = kube_cluster.s3()
        server.make_bucket(BUCKET)
        keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
        kubectl.apply(secret, namespace=namespace)
        backup = {"stores": [s3_store("main", BUCKET, server.endpoint, "s3")], "walArchive": {"enabled": False}}
        if spec.get("engine") == "sqlite":
            Cluster(kubectl, namespace, "shop").create_key()
            manifest = resource("DatabaseCluster", "shop", {"storage": {"size": "1Gi"}, "backup": backup, **spec})
            kubectl.apply(manifest, namespace=namespace)
        else:
            Cluster(kubectl, namespace, "shop").apply(backup=backup, **spec)
        return Shop(kubectl, namespace, Cluster(kubectl, namespace, "shop"))

    return make
