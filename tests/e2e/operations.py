"""Operations on a cluster that the tests of several features need."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import uuid
from datetime import UTC, datetime, timedelta

from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster
from dev.kubebox.node import PAUSE


def pick_replica(orders: Cluster) -> str:
    primary = orders.primary
    return next(str(i["name"]) for i in orders.status()["instanceStatuses"] if i["name"] != primary)


def endpoint_addresses(cluster: Cluster, service: str) -> list[str]:
    """Return the addresses behind the cluster's Service with this suffix, such as "rw"."""
    selector = f"kubernetes.io/service-name={cluster.name}-{service}"
    addresses = []
    for endpoint_slice in cluster.kubectl.list("endpointslice", cluster.namespace, selector):
        for endpoint in endpoint_slice["endpoints"] or []:
            addresses += endpoint["addresses"]
    return addresses


def idle_deployment(replicas: int) -> Object:
    """Return a Deployment of idle Pods, with the label that a Restore selects."""
    secure = {
        "runAsNonRoot": True,
        "runAsUser": 1000,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    container = {"name": "works", "image": PAUSE, "imagePullPolicy": "Never", "securityContext": secure}
    labels = {"app": "works"}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "works", "labels": labels},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    }


def maintenance_window(*, is_open: bool) -> Object:
    start = datetime.now(UTC) + timedelta(hours=-1 if is_open else 6)
    return {"start": f"{start:%H:%M}", "hours": 3}


def run_maintain(cluster, *arguments):
    command = [sys.executable, "-m", "matriarch.cli.main", "maintain", cluster.name, "-n", cluster.namespace]
    result = subprocess.run(
        [*command, "-o", "json", "--timeout", "180", *arguments],
        env={**os.environ, "KUBECONFIG": str(cluster.kubectl.kubeconfig)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.stdout, result.stderr
    return json.loads(result.stdout)


def run_drill(kubectl: Kubectl, namespace: str, schedule: str) -> Object:
    """Request a drill, wait until it has finished, and return the schedule."""
    request_id = uuid.uuid4().hex[:8]
    kubectl.patch(
        "backupschedule", schedule, namespace, {"metadata": {"annotations": {"matriarch.dev/drill": request_id}}}
    )

    def finished() -> Object | None:
        found = kubectl.require("backupschedule", schedule, namespace)
        drills = found.get("status", {}).get("drill") or {}
        return found if drills.get("handled") == request_id and not drills.get("active") else None

    def show() -> str:
        jobs = kubectl.list("job", namespace, "matriarch.dev/job=drill")
        pods = kubectl.list("pod", namespace, "matriarch.dev/job=drill")
        return str([j.get("status") for j in jobs]) + str([p.get("status") for p in pods])

    return wait(f"drill {request_id} of {schedule}", finished, timeout=300, show=show)
