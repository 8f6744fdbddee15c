"""An ordinary cluster becomes multi-primary or sharded by the manifests that `matriarch topology plan` prints."""

import contextlib
import json
import os
import subprocess
import sys
import threading
import uuid
from urllib.parse import urlsplit

import asyncpg
import pytest
import yaml

from dev.applications.wagtail import Wagtail
from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource, s3_store
from tests.topology.citus.bank import IMAGE_VARIABLE
from tests.topology.conversion.shop import ORDERS, SHOP

pytestmark = pytest.mark.timeout(850)

BUCKET = "e2e-conversion"
TIMEOUT = 500
NEEDS_CITUS = pytest.mark.skipif(not os.environ.get(IMAGE_VARIABLE), reason=f"{IMAGE_VARIABLE} names no Citus image")


@pytest.fixture
def source(kube_cluster, kubectl, namespace):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "old")
    store = s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])
    cluster.apply(instances=1, backup={"stores": [store]}, deletionPolicy="Delete")
    cluster.wait_ready(timeout=TIMEOUT)
    return cluster


def matriarch(cluster, *arguments):
    command = [sys.executable, "-m", "matriarch.cli.main", *arguments, cluster.name, "-n", cluster.namespace]
    environment = os.environ | {"KUBECONFIG": str(cluster.kubectl.kubeconfig)}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


def convert(source, method, *options):
    backup, restore = yaml.safe_load_all(matriarch(source, "topology", "plan", "--as", "new", *options))
    backup["spec"]["method"] = method
    source.kubectl.apply(backup, namespace=source.namespace)
    print(one_shot(source.kubectl, restore, source.namespace, timeout=TIMEOUT)["status"])
    return Cluster(source.kubectl, source.namespace, "new")


def verified_url(cluster, key, folder):
    """Return a URL of the Secret for libpq on this host. The server's certificate must have the Service's name."""
    secret = cluster.credentials()
    ca = folder / f"{cluster.name}.crt"
    ca.write_text(secret["ca.crt"])
    addresses = cluster.kubectl.resolve(secret[key])
    Database(secret[key], addresses).value("SELECT 1")  # waits for kube-proxy
    return f"{secret[key]}?hostaddr={addresses[urlsplit(secret[key]).hostname]}&sslmode=verify-full&sslrootcert={ca}"


def migrate_django(cluster, site, app, migration):
    """Follow "Django" in docs/advanced/members.md."""
    kubectl = cluster.kubectl
    namespace = cluster.namespace
    data = {"0001_baseline.sql": "SELECT 1;", "0002_next.sql": site.manage("sqlmigrate", app, migration)}
    files = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}, "data": data}
    spec = {"cluster": "new", "tool": "sql", "source": {"configMap": {"name": "files"}}, "backup": {"enabled": False}}
    adopt = {"matriarch.dev/resolve": "up-to/0001_baseline"}
    kubectl.apply(files, resource("Migration", "site", spec, annotations=adopt), namespace=namespace)

    def read():
        return kubectl.require("migration", "site", namespace)

    wait(
        "the migration",
        lambda: has_condition(read(), "Ready") or has_condition(read(), "Stalled") or None,
        timeout=TIMEOUT,
    )
    assert has_condition(read(), "Ready"), read()["status"]
    site.manage("migrate", app, migration, "--fake")


def move_home_under_load(cluster, writer):
    """A pooled connection and short ones increment one row of a table without a home. No update may be lost."""
    uri = cluster.credentials()["home-uri"]
    stop = threading.Event()
    values = []
    database = Database(uri, cluster.kubectl.resolve(uri))

    def client(*, pooled):
        async def increment(connection):
            while not stop.wait(0.02):
                values.append(await connection.fetchval("UPDATE visits SET n = n + 1 RETURNING n"))
                if not pooled:
                    return

        while not stop.wait(0.1):
            with contextlib.suppress(
                OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError
            ):
                database.run(increment, timeout=TIMEOUT)

    threads = [threading.Thread(target=client, kwargs={"pooled": pooled}) for pooled in (True, False)]
    for thread in threads:
        thread.start()
    try:
        printed = matriarch(cluster, "writers", "home", "--to", writer, "--timeout", "120", "--output", "json")
        assert json.loads(printed) == {"homeWriter": writer, "service": "new-home"}
        moved = len(values)
        wait("writes on the new home", lambda: len(values) > moved + 100 or None, timeout=60)
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert 0 < moved < len(values) == len(set(values))


def test_wagtail_works_through_one_url_before_and_after_its_home_moves(source, tmp_path):
    old = Wagtail(verified_url(source, "uri", tmp_path), tmp_path / "media").create(articles=6)
    old.manage("migrate", "wagtailusers", "0014")  # The admin needs the column that 0015 adds.
    source.database().execute("CREATE TABLE visits (id int PRIMARY KEY, n int); INSERT INTO visits VALUES (1, 0)")
    pages = "SELECT p::text FROM wagtailcore_page p ORDER BY id"
    new = convert(source, "physical", "--mode", "multi-primary")
    w1, w2 = (Cluster(new.kubectl, new.namespace, f"new-{name}").database() for name in ("w1", "w2"))
    assert w2.rows(pages) == source.database().rows(pages)
    site = old.at(verified_url(new, "home-uri", tmp_path))
    migrate_django(new, site, "wagtailusers", "0015")
    first = site.use()

    move_home_under_load(new, "w2")
    second = site.use()
    assert (first.published_id % 4, second.published_id % 4) == (1, 2)
    assert len(second.pages) == len(first.pages) + 1
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        w1.execute("UPDATE auth_user SET first_name = 'Ada'")
    matriarch(new, "writers", "compare")
    assert [member["conflicts"] for member in new.status()["topology"]["members"]] == [0, 0]


@pytest.mark.parametrize("engine", ["fdw", pytest.param("citus", marks=NEEDS_CITUS)])
def test_a_logical_backup_is_sharded_by_its_foreign_keys(source, request, engine):
    source.database().execute(SHOP)
    options = ["--mode", "sharded", "--engine", engine, "--shards", "2", "--buckets", "4"]
    if engine == "citus":
        request.getfixturevalue("citus")
    new = convert(source, "logical", *options)
    assert [member.get("buckets") for member in new.status()["topology"]["members"]] == [None, 2, 2]
    assert new.database().rows(ORDERS) == source.database().rows(ORDERS)
    assert new.database().value("SELECT pg_relation_size('orders')") == 0  # on the coordinator
    assert new.database().value("INSERT INTO orders (customer, note) VALUES (1, 'new') RETURNING id") > 2000
