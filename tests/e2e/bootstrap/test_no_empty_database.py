"""An application never meets an empty database while its data is in a store."""

import json
import re
from contextlib import suppress

import asyncpg
import pytest

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, one_shot, resource
from tests.e2e.bootstrap.lost_namespace import TIMEOUT, core_object, lose_namespace
from tests.e2e.inside import wait_condition
from tests.e2e.sqlite_cluster.application import EVERY_SECOND, NOTES, bucket, create_sqlite_cluster, wait_shipped

__all__ = ["bucket"]

pytestmark = [pytest.mark.timeout(1500), pytest.mark.beside]


def lose_and_apply_again(cluster):
    """Delete the namespace, bring back the Secrets and the manifest, and apply the Restore that the cluster names."""
    kubectl = cluster.kubectl
    namespace = cluster.namespace
    kept = [
        core_object("Secret", name, stringData=kubectl.secret(name, namespace))
        for name in ("s3", f"{cluster.name}-backup-key")
    ]
    kept.append(resource("DatabaseCluster", cluster.name, cluster.get()["spec"]))
    lose_namespace(cluster)
    kubectl.apply(*kept, namespace=namespace)
    message = wait_condition(cluster, "Stalled", "PredecessorFound", timeout=TIMEOUT)["message"]
    assert kubectl.list("pvc", namespace) == []
    one_shot(kubectl, json.loads(re.search("echo '(.*)'", message)[1]), namespace, timeout=TIMEOUT)
    cluster.wait_ready(timeout=TIMEOUT)
    one_shot(kubectl, resource("Backup", "next", {"cluster": cluster.name}), namespace, timeout=TIMEOUT)


def test_a_lost_sqlite_cluster_names_the_restore_of_its_last_write(kubectl, namespace, bucket):
    backup = {"stores": [bucket]}
    cluster, application = create_sqlite_cluster(kubectl, namespace, bucket, backup=backup, replication=EVERY_SECOND)
    application.deploy()
    application.sql(NOTES)
    wait_shipped(cluster)
    lose_and_apply_again(cluster)
    application.deploy()
    assert application.sql("SELECT text FROM notes") == [["first"]]


def test_lost_writers_name_their_restore(kubectl, namespace, bucket):
    cluster = Cluster(kubectl, namespace, "shop")
    cluster.apply(instances=1, replication={"mode": "multi-primary"}, backup={"stores": [bucket]})
    cluster.wait_ready(timeout=TIMEOUT)
    files = core_object("ConfigMap", "files", data={"1_sale.sql": "CREATE TABLE sale (id int PRIMARY KEY);"})
    source = {"configMap": {"name": "files"}}
    migration = resource("Migration", "schema", {"cluster": "shop", "tool": "sql", "source": source})
    kubectl.apply(files, migration, namespace=namespace)
    wait("the table", lambda: has_condition(kubectl.get("migration", "schema", namespace), "Ready"), timeout=TIMEOUT)
    cluster.database().execute("INSERT INTO sale VALUES (1)")
    one_shot(kubectl, resource("Backup", "last", {"cluster": "shop"}), namespace, timeout=TIMEOUT)
    lose_and_apply_again(cluster)
    assert cluster.database().value("SELECT count(*) FROM sale") == 1


def test_a_logical_restore_admits_the_application_only_with_the_data(kubectl, namespace, bucket):
    source = Cluster(kubectl, namespace, "shop")
    source.apply(instances=1, backup={"stores": [bucket]})
    source.wait_ready(timeout=TIMEOUT)
    source.database().execute("CREATE TABLE sale AS SELECT generate_series(1, 100) AS id")
    one_shot(kubectl, resource("Backup", "dump", {"cluster": "shop", "method": "logical"}), namespace, timeout=TIMEOUT)
    restore = resource("Restore", "copy", {"source": {"backup": {"name": "dump"}}, "target": {"cluster": "copy"}})
    kubectl.apply(restore, namespace=namespace)
    copy = Cluster(kubectl, namespace, "copy")

    def first_answer():
        """A missing table fails the test, and so does a refusal after the Restore has completed."""
        if has_condition(kubectl.get("restore", "copy", namespace), "Complete"):
            return copy.database().value("SELECT count(*) FROM sale")
        if copy.status().get("primary"):
            refusals = asyncpg.InvalidAuthorizationSpecificationError, asyncpg.OperatorInterventionError
            with suppress(OSError, asyncpg.PostgresConnectionError, *refusals):
                return copy.database().value("SELECT count(*) FROM sale", timeout=10)
        return None

    assert wait("an answer to a client", first_answer, timeout=TIMEOUT, poll=0.2, show=copy.describe) == 100
    one_shot(kubectl, restore, namespace, timeout=60)
    one_shot(kubectl, resource("Backup", "next", {"cluster": "copy"}), namespace, timeout=TIMEOUT)
