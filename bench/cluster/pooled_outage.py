"""Measure the production sample: the outage of pooled clients, also with a slow kube-proxy, and the idle API requests.

    python3 bench/cluster/pooled_outage.py [--runs 5] [--idle-seconds 300] [--keep]

It runs on the local Kubernetes, with the clients of `bench/failover.py`. The slow kube-proxy has a period of 10 s, and
another Service keeps changing. Progress goes to stderr, and the last line of stdout is one JSON object.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.cluster.pooled_outage")

import argparse
import json
import os
import tempfile
import time
from typing import Any

from bench.availability.faults import FAULTS
from bench.availability.production import ProductionSample
from bench.availability.runs import Bench
from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import kubernetes, revision
from dev.clients.kubectl import Kubectl
from dev.clusters import install
from dev.host import DevError
from tests.e2e.slow_proxy import slow_proxy

NAMESPACE = "bench-pooled"
FLOW_SCHEMA = "bench-operator"


def outages(bench: Bench, fault: str, runs: int) -> dict[str, Any]:
    measured = [bench.run(FAULTS[fault]) for _ in range(runs)]
    return {
        "seconds": sorted(round(run.gap.seconds, 3) for run in measured),
        "lost": sum(len(run.lost) for run in measured),
        "unknown": sum(run.unknown for run in measured),
        "load": round(os.getloadavg()[0], 1),
    }


def requests_per_minute(kubectl: Kubectl, seconds: int) -> float:
    """Count the operator's requests in the sample's namespace. The API server counts by FlowSchema, but not by user."""
    operator = {"kind": "ServiceAccount", "serviceAccount": {"namespace": install.NAMESPACE, "name": "*"}}
    resources = {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": [NAMESPACE]}
    spec = {
        "matchingPrecedence": 8000,
        "priorityLevelConfiguration": {"name": "workload-low"},
        "rules": [{"subjects": [operator], "resourceRules": [resources]}],
    }
    kind = {"apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "FlowSchema"}
    series = f'apiserver_flowcontrol_dispatched_requests_total{{flow_schema="{FLOW_SCHEMA}"'

    def count() -> int:
        lines = kubectl.run("get", "--raw", "/metrics").splitlines()
        return sum(int(line.split()[-1]) for line in lines if line.startswith(series))

    kubectl.run("apply", "-f", "-", stdin=json.dumps({**kind, "metadata": {"name": FLOW_SCHEMA}, "spec": spec}))
    try:
        before = count()
        time.sleep(seconds)
        return round((count() - before) * 60 / seconds, 1)
    finally:
        kubectl.run("delete", "flowschema", FLOW_SCHEMA)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=positive, default=5, help="runs per fault (default: 5)")
    parser.add_argument("--idle-seconds", type=positive, default=300, help="how long to count requests (default: 300)")
    parser.add_argument("--keep", action="store_true", help="leave the sample running")
    parser.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo if up)")
    args = parser.parse_args()
    results: dict[str, Any] = {"revision": revision()}
    with AbortCatcher("pooled_outage") as ended, tempfile.TemporaryDirectory() as logs:
        kube_cluster = kubernetes(args.name)
        if (nodes := kube_cluster.nodes) is None:
            raise DevError("this benchmark needs the local Kubernetes, to slow down its kube-proxy")
        install.Helm(kube_cluster.kubeconfig).install(install.values(kube_cluster.load_images()))
        kubectl = Kubectl(kube_cluster.kubeconfig)
        sample = ProductionSample(kube_cluster, NAMESPACE)
        try:
            sample.prepare()
            bench = Bench(sample.cluster, nodes, Path(logs), through=sample.database)
            for fault in ("switchover", "postmaster-kill"):
                results[fault] = outages(bench, fault, args.runs)
            with slow_proxy(nodes, kubectl, NAMESPACE):
                results["postmaster-kill with a slow proxy"] = outages(bench, "postmaster-kill", args.runs)
            results["idle_requests_per_minute"] = requests_per_minute(kubectl, args.idle_seconds)
        finally:
            if not args.keep:
                sample.remove()
    print(json.dumps({**results, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
