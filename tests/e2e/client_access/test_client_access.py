"""A cluster with its own certificate, pg_hba rules and locale replicates, is backed up and fails over."""

from __future__ import annotations

import asyncio
import ssl
import uuid

import asyncpg
import pytest

from dev.clients.kubectl import Kubectl, condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters import cluster as dev_cluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import condition_of
from tests.support.own_certificates import company_ca, dns_names, issue_certificate, tls_secret

pytestmark = pytest.mark.timeout(800)

BUCKET = "e2e-client-access"
ORDER = "SELECT string_agg(x, ' ' ORDER BY x) FROM unnest(ARRAY['apple', 'Äpfel', 'Zebra']) x"


def query(cluster: Cluster, service: str, sql: str, *, ca: str | None, database: str = "app") -> object:
    """Run `sql` through a Service, with TLS verified by `ca` or without TLS. Return an error instead of raising it."""
    address = cluster.kubectl.require("service", f"{cluster.name}-{service}", cluster.namespace)["spec"]["clusterIP"]
    password = cluster.credentials()["password"]
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False  # the connection is made to an address
    if ca is not None:
        tls.load_verify_locations(cadata=ca)

    async def run() -> object:
        login = {"user": "app", "password": password, "database": database, "statement_cache_size": 0}
        session = await asyncpg.connect(host=address, ssl=tls if ca else False, timeout=10, **login)
        try:
            return await session.fetchval(sql, timeout=20)
        finally:
            await session.close()

    try:
        return asyncio.run(run())
    except (OSError, asyncpg.PostgresError) as error:
        return error


def wait_for_order(cluster: Cluster, service: str, ca: str | None) -> None:
    def answer() -> object:
        return query(cluster, service, ORDER, ca=ca)

    wait(f"{service} to answer", lambda: answer() == "apple Zebra Äpfel", timeout=90, show=lambda: repr(answer()))


def test_own_certificate_rules_and_locale_with_backups_and_a_failover(
    kube_cluster: dev_cluster.KubeCluster, kubectl: Kubectl, namespace: str, operator: Operator
) -> None:
    server = kube_cluster.s3()
    ca = company_ca()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    kubectl.apply(
        tls_secret("shop-server", namespace, issue_certificate(ca, dns_names("shop", namespace))), namespace=namespace
    )
    cluster = Cluster(kubectl, namespace, "shop")
    cluster.apply(
        instances=2,
        tls={"secretName": "shop-server"},
        pgHba=["host app app all scram-sha-256", "host all all all reject"],
        bootstrap={"locale": "sv_SE.UTF-8"},
        pooler={"instances": 1},
        backup={"stores": [s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])]},
    )
    cluster.wait_ready(timeout=300)
    assert condition_of(cluster, "OwnCertificate")["reason"] == "InUse"
    assert cluster.credentials()["ca.crt"].startswith(ca.certificate)
    for service in ("rw", "ro", "pooler-rw"):
        wait_for_order(cluster, service, ca.certificate)
    wait_for_order(cluster, "rw", None)
    rejected = query(cluster, "rw", "SELECT 1", ca=ca.certificate, database="postgres")
    assert isinstance(rejected, asyncpg.InvalidAuthorizationSpecificationError)
    assert isinstance(query(cluster, "pooler-rw", "SELECT 1", ca=ca.certificate, database="postgres"), Exception)

    uids = {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in kubectl.list("pod", namespace)}
    pods = [e["targetRef"] for s in kubectl.list("endpointslice", namespace) for e in s["endpoints"] or ()]
    assert len(pods) >= 6
    assert all((pod["namespace"], pod["uid"]) == (namespace, uids[pod["name"]]) for pod in pods)

    cluster.database().execute("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    for method in ("physical", "logical"):
        backup_manifest = resource("Backup", method, {"cluster": "shop", "method": method})
        assert condition(one_shot(kubectl, backup_manifest, namespace, timeout=240), "Complete")["reason"] == "Complete"

    former = cluster.primary
    kubectl.run("delete", "pod", former, "-n", namespace, "--grace-period=0", "--force")
    cluster.wait_primary("shop-2" if former == "shop-1" else "shop-1", timeout=120)
    cluster.wait_ready(timeout=240)
    for service in ("rw", "ro", "pooler-rw"):
        wait_for_order(cluster, service, ca.certificate)
    assert query(cluster, "rw", "SELECT count(*) FROM t", ca=ca.certificate) == 1000
