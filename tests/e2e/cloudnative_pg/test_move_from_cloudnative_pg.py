"""Follow the guide against the real CloudNativePG, with the guide's own manifests and SQL, while clients write."""

import os
import re
import textwrap
from dataclasses import replace
from pathlib import Path

import asyncpg
import pytest
import yaml

from bench.cloudnative_pg.cluster import CloudNativePG
from bench.cloudnative_pg.installation import installed
from bench.common.client import TABLE
from bench.common.load import Load
from dev.clients.imports import Import, as_superuser, pooled_database
from dev.clients.kubectl import wait
from dev.clients.product import Cluster, Database
from dev.host import PROJECT
from tests.postgres.import_resource.pooler_pod import LEFTOVERS

MANIFEST = os.environ.get("MATRIARCH_CNPG_MANIFEST")
IMAGE = os.environ.get("MATRIARCH_CNPG_IMAGE")
GUIDE = PROJECT / "docs/cluster/cloudnative-pg.md"
SMALL = {"instances": 1, "storage": {"size": "1Gi"}}
SHARED_KEYS = {"username", "user", "password", "host", "port", "dbname", "uri", "jdbc-uri", "pgpass"}

pytestmark = [
    pytest.mark.timeout(900, func_only=True),
    pytest.mark.skipif(not (MANIFEST and IMAGE), reason="set MATRIARCH_CNPG_MANIFEST and MATRIARCH_CNPG_IMAGE"),
]


def guide_example(text):
    """Return the guide's only code block that contains the text."""
    blocks = re.findall(r"```\w+\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    (block,) = [code for code in blocks if text in code]
    return textwrap.dedent(block)


@pytest.fixture
def new(kubectl, namespace):
    manifest = yaml.safe_load(guide_example("kind: DatabaseCluster"))
    manifest["spec"] |= SMALL | yaml.safe_load(guide_example("hostnossl"))["spec"]
    manifest["spec"]["pooler"]["instances"] = 1
    kubectl.apply(manifest, namespace=namespace)
    return Cluster(kubectl, namespace, "orders")


@pytest.fixture
def old(kube_cluster, kubectl, namespace):
    with installed(kube_cluster, Path(MANIFEST), IMAGE, replicas=1):
        cluster = CloudNativePG(kubectl, namespace, "pg")
        cluster.create(kube_cluster.load_postgres("17"), SMALL)
        yield cluster


def without_tls(database):
    return replace(database, uri=f"{database.uri}?sslmode=disable")


def write_load(database, log):
    return Load(database, log, clients=1, interval=0.1, timeout=40)


def acknowledged_ids(*loads):
    return {attempt.id for load in loads for attempt in load.attempts() if attempt.outcome == "ok"}


def stored_ids(database):
    return set(database.value("SELECT array_agg(id) FROM outage_writes"))


def move(imported, manifests, source, secret, logs):
    """Move a database with a client that stays on the source without TLS, and one that uses the pooler.

    Return the ids of all acknowledged writes.
    """
    target = imported.target
    kubectl = target.kubectl
    source.execute(TABLE)
    with write_load(without_tls(source), logs / "direct") as direct:
        direct.flowing(more=5)
        kubectl.apply(*yaml.safe_load_all(manifests), namespace=target.namespace)
        status = imported.reach("Following", timeout=300)
        print(status)
        assert not re.search("cnpg_|streaming_replica|DefaultCollation", str(status))

        uri = kubectl.secret(secret, target.namespace)["pooler-uri"]
        pooler = Database(uri, kubectl.resolve(uri))
        wait("the pooler's route", lambda: pooler.value("SHOW cluster_name") == "pg", timeout=120, poll=1)
        with write_load(pooler, logs / "pooled") as application:
            application.flowing(more=5)
            print(imported.reach("CutOver"))
            application.flowing(more=10)
            direct.stop()
            with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
                source.execute("DELETE FROM outage_writes")
            acknowledged = acknowledged_ids(application)
            wait("reverse replication to the source", lambda: acknowledged <= stored_ids(source), timeout=60, poll=1)
            imported.reach("Finished")
            kubectl.delete("import", imported.name, target.namespace)
            application.flowing(more=10)
            application.stop()
    assert [attempt.error for attempt in application.attempts() if attempt.id and attempt.error] == []
    return acknowledged_ids(direct, application)


def test_two_databases_move_under_writes_without_a_loss(new, old, kubectl, namespace, tmp_path):
    old.wait_ready(timeout=300)
    new.wait_ready()
    pooled_database(new)
    assert kubectl.secret("pg-app", namespace).keys() & new.credentials().keys() == SHARED_KEYS
    plaintext_clients = without_tls(old.database()).rows(guide_example("pg_stat_ssl"))
    assert [user for _, user, _ in plaintext_clients] == ["app"]

    grants = guide_example("ALTER ROLE")
    old.as_superuser("CREATE ROLE wiki LOGIN PASSWORD 'example'; CREATE DATABASE wiki OWNER wiki")
    old.as_superuser(grants + grants.replace("app", "wiki"))
    app_ids = move(Import(new), guide_example("secretName: pg-app"), old.database(), "orders-app", tmp_path / "app")

    uri = f"postgresql://wiki:example@pg-rw.{namespace}/wiki"
    old_wiki = Database(uri, kubectl.resolve(uri))
    kubectl.run("create", "secret", "generic", "old-wiki", "-n", namespace, f"--from-literal=uri={uri}")
    with write_load(without_tls(new.database()), tmp_path / "repointed") as repointed:
        repointed.flowing(more=5)
        wiki_ids = move(
            Import(new, "wiki"), guide_example("kind: DatabaseRole"), old_wiki, "wiki-credentials", tmp_path
        )
        repointed.stop()
    assert [attempt.error for attempt in repointed.attempts() if attempt.id and attempt.error] == []
    app_ids |= acknowledged_ids(repointed)
    for name in ("app", "wiki"):
        assert old.as_superuser(LEFTOVERS, name) + as_superuser(new, LEFTOVERS, database=name) == ""

    old.remove()
    uri = kubectl.secret("wiki-credentials", namespace)["uri"]
    wiki = Database(uri, kubectl.resolve(uri))
    print(f"acknowledged: {len(app_ids)} in app, {len(wiki_ids)} in wiki")
    assert app_ids <= stored_ids(new.database())
    assert wiki_ids <= stored_ids(wiki)
    assert wiki.value("SELECT tableowner FROM pg_tables WHERE tablename = 'outage_writes'") == "wiki"
    with pytest.raises(asyncpg.InvalidAuthorizationSpecificationError):
        without_tls(wiki).value("SELECT 1")
