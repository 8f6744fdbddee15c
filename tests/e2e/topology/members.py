"""A cluster with members and a backup store."""

from __future__ import annotations

import uuid

import pytest

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store

BUCKET = "e2e-members"
TIMEOUT = 300
TABLE = "CREATE TABLE item (id integer PRIMARY KEY, name text);"


@pytest.fixture
def make_cluster(kube_cluster, kubectl, namespace):
    def make(replication, instances=1, **spec):
        server = kube_cluster.s3()
        server.make_bucket(BUCKET)
        keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
        files = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}, "data": {"1_init.sql": TABLE}}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
        kubectl.apply(secret, files, namespace=namespace)
        store = s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])
        cluster = Cluster(kubectl, namespace, "shop")
        cluster.apply(
            instances=instances, replication=replication, backup={"stores": [store]}, deletionPolicy="Delete", **spec
        )
        cluster.wait_ready(timeout=TIMEOUT)
        return cluster

    return make


def migrate(cluster, **spec):
    source = {"configMap": {"name": "files"}}
    manifest = resource("Migration", "shop", {"cluster": "shop", "tool": "sql", "source": source, **spec})
    cluster.kubectl.apply(manifest, namespace=cluster.namespace)

    def read():
        return cluster.kubectl.require("migration", "shop", cluster.namespace)

    wait(
        "the migration",
        lambda: has_condition(read(), "Ready") or has_condition(read(), "Stalled") or None,
        timeout=TIMEOUT,
    )
    assert has_condition(read(), "Ready"), read()["status"]


def run(cluster, kind, name, spec):
    return one_shot(cluster.kubectl, resource(kind, name, spec), cluster.namespace, timeout=TIMEOUT)


def ids(cluster):
    return [row[0] for row in cluster.database().rows("SELECT id FROM item ORDER BY id")]
