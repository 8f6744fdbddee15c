"""Measure how long a major upgrade interrupts a cluster of three instances under write load.

    python3 bench/cluster/major_upgrade.py [--gigabytes 2]

It runs on the local Kubernetes. Progress goes to stderr, and the last line of stdout is one JSON object.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.cluster.major_upgrade")

import argparse
import json
import os
import tempfile
from typing import Any

from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import kubernetes, machine, revision
from bench.common.load import Load
from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster, s3_store
from dev.clusters import install
from dev.clusters.cluster import KubeCluster
from dev.clusters.ownership import own_namespace
from dev.host import DevError, say

NAMESPACE = BUCKET = "bench-upgrade"
TIMEOUT = 1200
# About 100 MB, with its index.
TABLE = """
    CREATE TABLE t{n} AS SELECT g AS id, repeat(md5(g::text), 28) AS body FROM generate_series(1, 95500) g;
    ALTER TABLE t{n} ADD PRIMARY KEY (id)
"""


def create_cluster(kube_cluster: KubeCluster, cluster: Cluster, gigabytes: int) -> None:
    images = kube_cluster.load_images() | {"postgres-18": kube_cluster.load_postgres("18")}
    install.Helm(kube_cluster.kubeconfig).install(install.values(images))
    own_namespace(cluster.kubectl, NAMESPACE)
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    cluster.kubectl.apply(secret, namespace=NAMESPACE)
    backup = {"stores": [s3_store("offsite", BUCKET, server.endpoint, "s3")], "walArchive": {}}
    cluster.apply(size=f"{3 * gigabytes + 2}Gi", backup=backup, deletionPolicy="Delete")
    cluster.wait_ready(timeout=TIMEOUT)
    say(f"loading {gigabytes} GB")
    for n in range(10 * gigabytes):
        cluster.database().execute(TABLE.format(n=n), timeout=TIMEOUT)
    cluster.wait_ready(timeout=TIMEOUT)


def measure(cluster: Cluster, log: Path) -> dict[str, Any]:
    steps: set[str] = set()

    def ended() -> Object | None:
        upgrade: Object = cluster.status().get("majorUpgrade", {})
        if upgrade and upgrade["step"] not in steps:
            steps.add(upgrade["step"])
            say(upgrade["message"])
        return upgrade if upgrade.get("phase") not in (None, "Running") else None

    size = cluster.database().value("SELECT pg_database_size(current_database())")
    with Load(cluster.database(), log, interval=0.05) as load:
        calm = load.flowing()
        cluster.patch({"version": "18"})
        upgrade = wait("the upgrade", ended, timeout=TIMEOUT, poll=2, show=cluster.describe)
        if upgrade["reason"] != "Upgraded":
            raise DevError(upgrade["message"])
        load.flowing()
        load.stop()
        figures = load.figures(calm)
    return {
        "database_bytes": size,
        "rehearsal_seconds": upgrade["rehearsalSeconds"],
        "primary_down_seconds": upgrade["primaryDownSeconds"],
        "write_gap_seconds": round(figures.gap.seconds, 1),
        "acknowledged": figures.acknowledged,
        "lost": len(figures.lost),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=positive, default=2, help="size of the database (default: 2)")
    parser.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo, if up)")
    args = parser.parse_args()
    results: dict[str, Any] = {"machine": machine(), "revision": revision()}
    with AbortCatcher("major_upgrade") as ended, tempfile.TemporaryDirectory() as folder:
        kube_cluster = kubernetes(args.name)
        cluster = Cluster(Kubectl(kube_cluster.kubeconfig), NAMESPACE, "orders")
        try:
            create_cluster(kube_cluster, cluster, args.gigabytes)
            results |= measure(cluster, Path(folder) / "load.log")
        finally:
            cluster.kubectl.run("delete", "namespace", NAMESPACE, "--ignore-not-found", "--wait=false")
    print(json.dumps({**results, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
