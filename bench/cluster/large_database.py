"""Measure a clone, a backup, a drill, a restore and a Migration at two sizes of a database, in Kubernetes.

    python -m bench.cluster.large_database [--megabytes 500 5000]

The cluster has the default limits. The clone is its second instance, and its WAL archive in S3 begins with the backup.
Throughout, four clients insert up to 80 rows a second, and another rewrites half a megabyte a second. A step's memory
is the peak PSS of the largest Pod that it started. What a step creates is deleted before the next one, and the disk
needs about seven times the larger size.

Progress goes to stderr, and the last line of stdout is one JSON object.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path

from bench.cluster import large_database_steps as steps
from bench.common.background import repeating
from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import kubernetes, machine, revision
from bench.common.load import Load
from bench.soak.peaks import PodPeaks
from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster, resource, s3_store
from dev.clusters import install
from dev.clusters.cluster import KubeCluster
from dev.clusters.ownership import delete_namespace, own_namespace
from dev.host import DevError, say
from dev.servers.s3 import S3Server

NAMESPACE = BUCKET = "bench-large"


@dataclass(frozen=True, slots=True)
class Cost:
    seconds: float
    peak_mib: int
    load_average: float


@dataclass(slots=True)
class SizeResult:
    """The figures for one size. They are filled in step by step, so that an aborted run still reports some."""

    database_bytes: int = 0
    costs: dict[str, Cost] = field(default_factory=dict)
    application_stopped_seconds: float | None = None
    acknowledged: int | None = None
    lost: int | None = None


@contextlib.contextmanager
def measured(name: str, cgroup: str, result: SizeResult) -> Iterator[None]:
    peaks = PodPeaks(cgroup)
    started = time.monotonic()
    with repeating(peaks.sample, seconds=1):
        yield
    result.costs[name] = Cost(
        seconds=round(time.monotonic() - started, 1),
        peak_mib=round(max(peaks.mib.values(), default=0)),
        load_average=round(os.getloadavg()[0], 1),
    )
    say(f"{name}: {result.costs[name]}")


def create_cluster(cluster: Cluster, server: S3Server, megabytes: int) -> None:
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    store = s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex)
    spec = {
        "version": "17",
        "instances": 1,
        "storage": {"size": f"{2 * megabytes + 4000}Mi"},
        "backup": {"stores": [store]},
        "deletionPolicy": "Delete",
    }
    cluster.create_key()
    cluster.kubectl.apply(secret, resource("DatabaseCluster", cluster.name, spec), namespace=NAMESPACE)
    cluster.wait_ready()


def empty_bucket(server: S3Server) -> None:
    client = server.client()
    for page in client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET):
        for entry in page.get("Contents", []):
            client.delete_object(Bucket=BUCKET, Key=entry["Key"])


def measure(cluster: Cluster, cgroup: str, tables: int, result: SizeResult) -> None:
    database = cluster.database()
    with (
        tempfile.TemporaryDirectory() as folder,
        Load(database, Path(folder) / "load.log", interval=0.05) as load,
        repeating(lambda: steps.rewrite_rows(database), seconds=1),
    ):
        started = load.flowing(more=20)
        with measured("clone", cgroup, result):
            steps.clone(cluster)

        acknowledged = {attempt.id for attempt in load.attempts() if attempt.outcome == "ok"}
        with measured("backup", cgroup, result):
            steps.back_up(cluster)
        with measured("drill", cgroup, result):
            steps.drill(cluster)
        with measured("restore", cgroup, result):
            restored = steps.restore(cluster)
        steps.check_restored(restored, tables, acknowledged)
        cluster.kubectl.delete("databasecluster", restored.name, NAMESPACE)

        steps.start_application(cluster)
        with measured("migration", cgroup, result):
            result.application_stopped_seconds = round(steps.migrate(cluster), 1)
        say(f"the application was stopped for {result.application_stopped_seconds} s")

        load.stop()
        figures = load.figures(started)
    result.acknowledged = figures.acknowledged
    result.lost = len(figures.lost)


def run_size(kube_cluster: KubeCluster, megabytes: int, result: SizeResult) -> None:
    if kube_cluster.nodes is None:
        raise DevError("the memory of Pods can be read only on the local Kubernetes")
    cluster = Cluster(Kubectl(kube_cluster.kubeconfig), NAMESPACE, "orders")
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    own_namespace(cluster.kubectl, NAMESPACE, empty=True)
    try:
        create_cluster(cluster, server, megabytes)
        steps.start_history(cluster)
        say(f"loading {megabytes} MB")
        tables = steps.load_tables(cluster.database(), megabytes)
        result.database_bytes = cluster.database().value("SELECT pg_database_size(current_database())")
        measure(cluster, kube_cluster.nodes.cluster.cgroup, tables, result)
    finally:
        delete_namespace(cluster.kubectl, NAMESPACE)
        empty_bucket(server)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=positive, nargs="+", default=[500, 5000], help="default: 500 5000")
    parser.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo, if up)")
    args = parser.parse_args()
    results: list[SizeResult] = []
    with AbortCatcher("large_database") as ended:
        kube_cluster = kubernetes(args.name)
        install.Helm(kube_cluster.kubeconfig).install(install.values(kube_cluster.load_images()))
        for megabytes in args.megabytes:
            results.append(SizeResult())
            run_size(kube_cluster, megabytes, results[-1])
    sizes = [asdict(result) for result in results]
    print(json.dumps({"machine": machine(), "revision": revision(), "sizes": sizes, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
