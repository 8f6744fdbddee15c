"""Measure an Import into three instances under write load: the copy, the pauses through the pooler, and the memory.

    python3 bench/cluster/online_import.py [--megabytes 2000]

It runs on the local Kubernetes. Progress goes to stderr, and the last line of stdout is one JSON object.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.cluster.online_import")

import argparse
import json
import os
import tempfile
import time
from typing import Any

from bench.cluster.major_upgrade import TABLE
from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import kubernetes, machine, revision
from bench.common.load import Load
from dev.clients.imports import SOCKETS, Import, as_superuser, hosted_database, pooled_database
from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster, Database
from dev.clusters import install
from dev.clusters.ownership import own_namespace
from dev.host import say

NAMESPACE = "bench-import"
TIMEOUT = 1200
INTERVAL = 0.05  # seconds between the writes of each of four clients


def create_source(provider: Cluster, target: Cluster, megabytes: int) -> Database:
    size = f"{10 * megabytes + 2000}Mi"  # A replica's slot may retain a fifth of it.
    provider.apply(instances=1, size=size, deletionPolicy="Delete")
    target.apply(size=size, pooler={}, deletionPolicy="Delete")
    provider.wait_ready(timeout=TIMEOUT)
    source = hosted_database(provider, "source")
    say(f"loading {megabytes} MB")
    for n in range(max(1, megabytes // 100)):
        source.execute(TABLE.format(n=n), timeout=TIMEOUT)
    as_superuser(provider, "VACUUM ANALYZE", "CHECKPOINT", database="store")
    target.wait_ready(timeout=TIMEOUT)
    return source


def dump_and_restore(source: Database, target: Cluster) -> float:
    """Copy into another database of the same target, from inside its primary's Pod."""
    say("pg_dump | pg_restore")
    as_superuser(target, "CREATE DATABASE baseline")
    script = f"set -o pipefail; pg_dump -Fc -Z0 '{source.uri}' | pg_restore -e -O -h {SOCKETS} -U postgres -d baseline"
    began = time.monotonic()
    target.kubectl.run("exec", "-i", target.primary, "-n", NAMESPACE, "--", "bash", stdin=script, timeout=TIMEOUT)
    seconds = time.monotonic() - began
    as_superuser(target, "DROP DATABASE baseline", "CHECKPOINT")
    target.wait_ready(timeout=TIMEOUT)
    return seconds


def measure_copy(source: Database, imported: Import, log: Path) -> dict[str, Any]:
    with Load(source, log, interval=INTERVAL) as load:
        load.flowing(more=20)
        imported.create(source={"secretName": "source"}, stage="Checked")
        baseline = dump_and_restore(source, imported.target)
        imported.reach("Checked")
        began = time.monotonic()
        imported.reach("Following", timeout=TIMEOUT)
        return {"dump_restore_seconds": round(baseline, 1), "copy_seconds": round(time.monotonic() - began, 1)}


def measure_switch(imported: Import, stage: str, log: Path) -> dict[str, Any]:
    """The pause is the longest that one write took from the request on, which includes the comparison."""
    with Load(pooled_database(imported.target), log, interval=INTERVAL) as load:
        requested = load.flowing()
        status = imported.reach(stage, timeout=TIMEOUT)
        seconds = (time.monotonic_ns() - requested) / 1e9
        load.flowing()
        load.stop()
        figures = load.figures(requested)
        longest = max(attempt.ended - attempt.started for attempt in load.attempts() if attempt.ended > requested)
    return {
        "seconds": round(seconds, 1),
        "longest_pause_seconds": round(longest / 1e9, 2),
        "held_seconds": status["pauseMilliseconds"] / 1000,
        "acknowledged": figures.acknowledged,
        "errors": figures.failed + figures.unknown,
        "lost": len(figures.lost),
    }


def peak_memory(target: Cluster) -> int:
    worker = f"deployment/{target.name}-import"
    line = target.kubectl.run("exec", worker, "-n", NAMESPACE, "--", "grep", "VmHWM", "/proc/1/status")
    return int(line.split()[1]) // 1024


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=positive, default=2000, help="size of the database (default: 2000)")
    parser.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo, if up)")
    args = parser.parse_args()
    results: dict[str, Any] = {"machine": machine(), "revision": revision()}
    with AbortCatcher("online_import") as ended, tempfile.TemporaryDirectory() as folder:
        kube_cluster = kubernetes(args.name)
        log = Path(folder) / "load.log"
        install.Helm(kube_cluster.kubeconfig).install(install.values(kube_cluster.load_images()))
        kubectl = Kubectl(kube_cluster.kubeconfig)
        own_namespace(kubectl, NAMESPACE, empty=True)
        imported = Import(Cluster(kubectl, NAMESPACE, "orders"))
        try:
            source = create_source(Cluster(kubectl, NAMESPACE, "provider"), imported.target, args.megabytes)
            results["database_bytes"] = source.value("SELECT pg_database_size(current_database())")
            results |= measure_copy(source, imported, log)
            results["cutover"] = measure_switch(imported, "CutOver", log)
            results["rollback"] = measure_switch(imported, "RolledBack", log)
            results |= {"worker_peak_mib": peak_memory(imported.target), "load": round(os.getloadavg()[1], 1)}
            imported.reach("Finished")
        finally:
            kubectl.run("delete", "namespace", NAMESPACE, "--ignore-not-found", "--wait=false")
    print(json.dumps({**results, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
