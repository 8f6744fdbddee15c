"""In-place recovery on a volume of 1Gi: a replay that is longer than the volume, and one that cannot fit."""

import pytest

from dev.clients.kubectl import condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.host import DevError
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.inside import VOLUME, PodShell, wait_archived

pytestmark = [pytest.mark.timeout(1500), pytest.mark.beside]

BUCKET = "e2e-small-volume"
TIMEOUT = 600.0  # seconds for each Backup and Restore, on a busy machine
SEGMENTS = 200
FOUR_SEGMENTS = """
    DO $$ BEGIN FOR n IN 1..4 LOOP INSERT INTO trickle VALUES (n); COMMIT; PERFORM pg_switch_wal(); END LOOP; END $$
"""
UNARCHIVED = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'"
# One row takes a whole page, but little WAL.
PAGES = "CREATE TABLE {name} WITH (fillfactor = 10) AS SELECT repeat('x', 800) FROM generate_series(1, {count})"


@pytest.fixture
def cluster(kube_cluster, kubectl, namespace):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=keys), namespace=namespace)
    backup = {"stores": [s3_store("offsite", BUCKET, server.endpoint, "s3")], "walArchive": {"store": "offsite"}}
    cluster = Cluster(kubectl, namespace, "small")
    cluster.apply(instances=1, storage={"size": "1Gi"}, backup=backup, deletionPolicy="Delete")
    cluster.wait_ready(timeout=TIMEOUT)
    return cluster


def back_up(cluster, name):
    backup = resource("Backup", name, {"cluster": cluster.name, "method": "physical"})
    one_shot(cluster.kubectl, backup, cluster.namespace, timeout=TIMEOUT)


def restore_in_place(cluster, name, backup, target):
    spec = {
        "source": {"backup": {"name": backup}},
        "target": {"cluster": cluster.name},
        "inPlace": {"confirm": cluster.name},
        "recoveryTarget": target,
    }
    return one_shot(cluster.kubectl, resource("Restore", name, spec), cluster.namespace, timeout=TIMEOUT)


def test_quarter_full_volume_recovers_through_200_segments_to_just_before_a_drop(cluster):
    shell = PodShell(cluster, cluster.primary)
    shell.sql("CREATE DATABASE shop")
    shell.sql("CREATE TABLE trickle (n int)", "shop")
    shell.sql(PAGES.format(name="bulk", count=12_000))
    back_up(cluster, "base")
    for _ in range(SEGMENTS // 4):
        shell.sql(FOUR_SEGMENTS, "shop")
        wait("the archive to catch up", lambda: shell.sql(UNARCHIVED) == "0" or None, timeout=120)
    assert shell.free() < 0.75 * (1 << 30)
    before_drop = shell.sql("SELECT to_json(clock_timestamp()) #>> '{}'")
    shell.sql("DROP DATABASE shop")

    restore_in_place(cluster, "long", "base", {"time": before_drop})

    cluster.wait_ready(timeout=TIMEOUT)
    assert shell.sql("SELECT count(*) FROM trickle", "shop") == str(SEGMENTS)
    shell.sql("INSERT INTO trickle VALUES (-1)", "shop")
    back_up(cluster, "after")
    copy = {"source": {"backup": {"name": "after"}}, "target": {"cluster": "copy"}}
    one_shot(cluster.kubectl, resource("Restore", "copy", copy), cluster.namespace, timeout=TIMEOUT)
    copied = PodShell(Cluster(cluster.kubectl, cluster.namespace, "copy"), "copy-1")
    assert copied.sql("SELECT count(*) FROM trickle", "shop") == str(SEGMENTS + 1)


def test_volume_that_fills_during_the_replay_fails_the_restore_and_the_cluster_returns(cluster):
    back_up(cluster, "base")
    for number in range(4):
        cluster.database().execute(PAGES.format(name=f"bulk_{number}", count=15_000), timeout=TIMEOUT)
    wait_archived(cluster)

    with pytest.raises(DevError):
        restore_in_place(cluster, "too-large", "base", {"to": "latest"})

    restore = cluster.kubectl.require("Restore", "too-large", cluster.namespace)
    assert (condition(restore, "Failed")["reason"], restore["status"]["step"]) == ("NoRoom", "restore")
    wait("the cluster to serve", lambda: cluster.status().get("primary"), timeout=TIMEOUT, show=cluster.describe)
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("INSERT INTO bulk_3 VALUES ('written afterwards')")
    assert cluster.database().value("SELECT count(*) FROM bulk_3") == 15_001
    assert "pgdata.new" not in PodShell(cluster, cluster.primary).run("ls", VOLUME)
