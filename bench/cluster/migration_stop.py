"""Measure how long a small Migration stops its application, and where that time goes, in Kubernetes.

    python -m bench.cluster.migration_stop [--runs 5] [--method logical]

The database has 20 MB on one instance, and its store is S3. Each run adds a column. The timeline has the seconds after
the application was scaled to zero, at which each step and each state of a Job's Pod was first seen.

Progress goes to stderr, and the last line of stdout is one JSON object.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from collections.abc import Iterator

from bench.cluster import large_database_steps as steps
from bench.cluster.large_database import BUCKET, NAMESPACE, create_cluster, empty_bucket
from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import kubernetes, machine, revision
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from dev.clusters import install
from dev.clusters.ownership import delete_namespace, own_namespace
from dev.host import say

MEGABYTES = 20
TABLE = "CREATE TABLE t1 AS SELECT id, repeat(md5(id::text), 28) AS body FROM generate_series(1, 20000) id"


def current_states(cluster: Cluster) -> Iterator[str]:
    """Yield the Migration's step, and the states of the Pods of its current run."""
    run = steps.read_migration(cluster)["status"].get("run", {})
    yield f"step {run.get('step')}"
    for pod in cluster.kubectl.list("pod", cluster.namespace, "matriarch.dev/job in (backup,migrate)"):
        if pod["metadata"]["creationTimestamp"] >= run.get("stepStartedAt", "9"):
            job = pod["metadata"]["labels"]["matriarch.dev/job"]
            yield f"{job} Pod {pod['status']['phase']}"
            for container in pod["status"].get("containerStatuses", ()):
                yield f"{job} container {next(iter(container['state']))}"


def measure(cluster: Cluster, files: dict[str, str], method: str) -> dict[str, float]:
    """Deploy the files, and return the timeline of the application's stop."""
    settings = {"backup": {"method": method}, "applicationSelector": {"matchLabels": {"app": steps.APPLICATION}}}
    steps.apply_migration(cluster, files, settings)
    seen_at: dict[str, float] = {}

    def has_started_again() -> bool:
        if cluster.kubectl.require("deployment", steps.APPLICATION, cluster.namespace)["spec"]["replicas"]:
            return bool(seen_at)
        for state in current_states(cluster):
            seen_at.setdefault(state, time.monotonic())
        return False

    wait("the application's stop and start", has_started_again, timeout=600, poll=0.1)
    seen_at["started"] = time.monotonic()
    steps.wait_for_migration(cluster)
    stopped_at = min(seen_at.values())
    return {state: round(at - stopped_at, 1) for state, at in seen_at.items()}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=positive, default=5)
    parser.add_argument("--method", choices=("logical", "physical"), default="logical")
    parser.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo, if up)")
    args = parser.parse_args()
    runs = []
    with AbortCatcher("migration_stop") as ended:
        kube_cluster = kubernetes(args.name)
        install.Helm(kube_cluster.kubeconfig).install(install.values(kube_cluster.load_images()))
        cluster = Cluster(Kubectl(kube_cluster.kubeconfig), NAMESPACE, "orders")
        server = kube_cluster.s3()
        server.make_bucket(BUCKET)
        own_namespace(cluster.kubectl, NAMESPACE, empty=True)
        try:
            create_cluster(cluster, server, MEGABYTES)
            steps.start_history(cluster)
            cluster.database().execute(TABLE)
            files = dict(steps.FIRST_MIGRATION)
            for number in range(2, args.runs + 2):
                steps.start_application(cluster)
                files[f"{number:03}_column.sql"] = f"ALTER TABLE t1 ADD COLUMN c{number} text;"
                timeline = measure(cluster, files, args.method)
                runs.append({"timeline": timeline, "load_average": round(os.getloadavg()[0], 1)})
                say(json.dumps(runs[-1]))
        finally:
            delete_namespace(cluster.kubectl, NAMESPACE)
            empty_bucket(server)
    print(json.dumps({"machine": machine(), "revision": revision(), "method": args.method, "runs": runs, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
