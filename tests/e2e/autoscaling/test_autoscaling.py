"""Volumes and read replicas follow real use, and the cache serves over TLS, all without a change of the spec."""

import asyncio
import socket
import ssl

import asyncpg
import pytest

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster

pytestmark = pytest.mark.timeout(850)

TIMEOUT = 300


def test_volumes_and_replicas_follow_the_load(kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "shop")
    scaling = {
        "storage": {"maxSize": "2Gi", "thresholdPercent": 35},
        "replicas": {"maxInstances": 3, "connectionsPerReplica": 15, "scaleDownMinutes": 1},
    }
    cluster.apply(instances=2, autoscaling=scaling, deletionPolicy="Delete")
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute(
        "CREATE UNLOGGED TABLE bulk (t text); ALTER TABLE bulk ALTER t SET STORAGE EXTERNAL;"
        "INSERT INTO bulk SELECT repeat('x', 1000000) FROM generate_series(1, 300)"
    )
    login = cluster.credentials()
    address = kubectl.require("service", "shop-ro", namespace)["spec"]["clusterIP"]

    def until_instances(count):
        def reached():
            status = cluster.status()
            return status if status["instances"] == status["readyInstances"] == count else None

        return wait(f"{count} instances", reached, timeout=TIMEOUT, show=cluster.describe)

    async def hold_connections():
        options = {"user": "app", "password": login["password"], "database": "app", "ssl": "require"}
        sessions = [await asyncpg.connect(host=address, **options) for _ in range(20)]
        try:
            return await asyncio.to_thread(until_instances, 3)
        finally:
            await asyncio.gather(*(session.close() for session in sessions))

    scaled = asyncio.run(hold_connections())
    assert {scaled["primary"], *scaled["leadership"]["voters"]} == {"shop-1", "shop-2"}
    until_instances(2)
    claims = [kubectl.require("pvc", f"shop-{n}", namespace) for n in (1, 2)]
    assert [claim["status"]["capacity"]["storage"] for claim in claims] == ["2Gi", "2Gi"]
    assert cluster.get()["metadata"]["generation"] == 1
    events = [event["reason"] for event in kubectl.list("event", namespace)]
    assert {"VolumesGrown", "ReplicasScaled"} <= set(events)


def test_the_cache_needs_tls_and_its_password_and_keeps_within_its_memory(kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "shop")
    cluster.apply(instances=1, cache={"memory": "8Mi"}, deletionPolicy="Delete")
    wait("the cache", lambda: has_condition(cluster.get(), "CacheAvailable") or None, timeout=TIMEOUT)
    secret = kubectl.secret("shop-cache", namespace)
    assert secret["REDIS_URL"] == f"rediss://default:{secret['password']}@{secret['host']}:6379"
    address = kubectl.require("service", "shop-cache", namespace)["spec"]["clusterIP"]
    context = ssl.create_default_context(cadata=secret["ca.crt"])

    def connect():
        try:
            return socket.create_connection((address, 6379), timeout=30)
        except ConnectionRefusedError:  # kube-proxy does not know the Pod yet
            return None

    with context.wrap_socket(wait("a connection", connect, timeout=30), server_hostname=secret["host"]) as tls:
        stream = tls.makefile("rwb")

        def send(command):
            stream.write(f"{command}\r\n".encode())
            stream.flush()
            return stream.readline().decode().strip()

        assert send("DBSIZE").startswith("-NOAUTH")
        assert send(f"AUTH default {secret['password']}") == "+OK"
        assert send("CONFIG SET maxmemory 0").startswith("-NOPERM")
        assert {send(f"SET key{n} {'x' * 40_000}") for n in range(400)} == {"+OK"}
        assert 50 < int(send("DBSIZE")[1:]) < 210
        stream.close()
    cluster.patch({"cache": None})
    wait("no cache", lambda: kubectl.get("secret", "shop-cache", namespace) is None or None, timeout=60)
