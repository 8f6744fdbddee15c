"""Measure the time from `kubectl apply` to three ready instances and the first acknowledged write.

    python -m bench.cluster.creation --runs 5

Images are preloaded, and volumes come from the default storage class. The benchmark uses the demo's Kubernetes if it is
running, or else its own, and installs the operator from this tree.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import time
import uuid
from dataclasses import dataclass
from typing import TYPE_CHECKING

from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import kubernetes
from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster
from dev.clusters import install

if TYPE_CHECKING:
    from collections.abc import Sequence

TARGET_SECONDS = 25.0


@dataclass(frozen=True, slots=True)
class Creation:
    """Seconds since `kubectl apply` began."""

    ready: float
    written: float


def measure(kubectl: Kubectl, instances: int, timeout: float = 300) -> Creation:
    """Time the creation of a cluster in a new namespace, then delete it with its volumes."""
    namespace = f"creation-{uuid.uuid4().hex[:6]}"
    kubectl.run("create", "namespace", namespace)
    cluster = Cluster(kubectl, namespace, "fresh")
    try:
        started = time.monotonic()
        cluster.apply(instances=instances, deletionPolicy="Delete")
        cluster.wait_ready(timeout=timeout)
        ready = time.monotonic() - started
        cluster.database().execute("CREATE TABLE first (); INSERT INTO first DEFAULT VALUES")
        return Creation(ready, time.monotonic() - started)
    finally:
        kubectl.delete("databasecluster", cluster.name, namespace)
        kubectl.run("delete", "namespace", namespace, "--wait=false")


def report(runs: Sequence[Creation], instances: int) -> str:
    """A Markdown table with one line."""
    ready = [run.ready for run in runs]
    written = [run.written for run in runs]
    cells = (f"{len(runs)}", f"{min(ready):.1f}", f"{statistics.median(ready):.1f}", f"{max(ready):.1f}")
    return "\n".join(
        (
            "| instances | runs | ready: min | median | max | first write: median | target |",
            "|---:|---:|---:|---:|---:|---:|---:|",
            f"| {instances} | {' | '.join(cells)} | {statistics.median(written):.1f} | {TARGET_SECONDS:.0f} |",
        )
    )


def main(arguments: Sequence[str] | None = None) -> int:
    """Entry point."""
    parser = argparse.ArgumentParser(prog="python -m bench.cluster.creation", description=__doc__.split("\n\n")[0])
    parser.add_argument("--runs", type=positive, default=5)
    parser.add_argument(
        "--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo if it is up)"
    )
    parser.add_argument("--instances", type=positive, default=3)
    args = parser.parse_args(arguments)
    runs: list[Creation] = []
    with AbortCatcher("creation") as ended:
        kube_cluster = kubernetes(args.name)
        install.Helm(kube_cluster.kubeconfig).install(install.values(kube_cluster.load_images()))
        kubectl = Kubectl(kube_cluster.kubeconfig)
        for number in range(args.runs):
            runs.append(measure(kubectl, args.instances))
            print(f"run {number + 1}: ready after {runs[-1].ready:.1f} s", file=sys.stderr, flush=True)
    if runs:
        print(report(runs, args.instances))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
