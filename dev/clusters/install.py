"""Installs the operator by its chart, as a user would, and waits until it is ready to work.

python -m dev.install --name dev
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from dev.clients.kubectl import Kubectl, shell_exports
from dev.clusters import cluster
from dev.clusters.ownership import own_namespace
from dev.host import CACHE, PROJECT, DevError, run, say

CHART = PROJECT / "helm" / "matriarch"
NAMESPACE = "matriarch-system"
RELEASE = "matriarch"
OPERATOR = "app.kubernetes.io/component=operator"
"""Labels of the operator's own Deployment and Pods: the REST API runs beside them."""


def helm_command() -> str:
    """Return the machine's Helm, or else the one in the cache."""
    return shutil.which("helm") or str(CACHE / "bin" / "helm")


@dataclass(frozen=True, slots=True)
class Helm:
    """Helm 3 or 4 against one cluster."""

    kubeconfig: Path
    program: str = field(default_factory=helm_command)

    def run(self, *arguments: object, timeout: float = 300) -> str:
        return run(self.program, "--kubeconfig", self.kubeconfig, *arguments, timeout=timeout)

    def install(self, values: Mapping[str, Any], *, namespace: str = NAMESPACE, wait: int = 180) -> None:
        """Install or upgrade the chart, and wait up to `wait` seconds until its Pods are ready.

        Raises DevError if the namespace exists and these tools did not create it.
        """
        own_namespace(Kubectl(self.kubeconfig), namespace)
        self.run(
            *("upgrade", "--install", RELEASE, CHART, "--namespace", namespace),
            *("--set-json", ",".join(f"{key}={json.dumps(value)}" for key, value in values.items())),
            *("--wait", "--timeout", f"{wait}s"),
            *self._overwrite_options(),
            timeout=wait + 60,
        )

    def _overwrite_options(self) -> list[str]:
        """Make Helm 4 overwrite fields that were changed with kubectl, as Helm 3 does."""
        if self.run("version", "--short").startswith("v3."):
            return []
        # A release from Helm 3 defaults to client-side apply, which --force-conflicts does not support.
        return ["--server-side=true", "--force-conflicts"]


def values(images: Mapping[str, str]) -> dict[str, Any]:
    """Return the chart's values for the image names from `KubeCluster.load_images`."""
    repository, _, tag = images["operator"].rpartition(":")
    postgres = {"17": images["postgres"]} | ({"18": images["postgres-18"]} if "postgres-18" in images else {})
    citus = {"citus": {"image": images["postgres-citus"]}} if "postgres-citus" in images else {}
    return {"image": {"repository": repository, "tag": tag}, "postgres": {"images": postgres}, **citus}


def active_operator(kubectl: Kubectl, namespace: str = NAMESPACE) -> str:
    """The pod that holds the operator's Lease, "" when none does."""
    leases = kubectl.list("lease", namespace)
    holders = [lease.get("spec", {}).get("holderIdentity") or "" for lease in leases]
    pods = {pod["metadata"]["name"] for pod in kubectl.list("pod", namespace)}
    return next((pod for pod in pods for holder in holders if holder.startswith(pod)), "")


def main() -> None:
    """Load or push the images of the current sources, and install the chart with them."""
    parser = argparse.ArgumentParser(prog="python -m dev.install", description=(main.__doc__ or "").strip())
    parser.add_argument("--name", default=os.environ.get("NAME") or "dev", help="the local Kubernetes (default: dev)")
    parser.add_argument("--postgres-18", action="store_true", help="also build and load the image of PostgreSQL 18")
    args = parser.parse_args()
    try:
        kube_cluster = cluster.up(args.name)
        images = kube_cluster.load_images()
        if args.postgres_18:
            images["postgres-18"] = kube_cluster.load_postgres("18")
        say(f"helm upgrade --install {RELEASE} helm/matriarch --namespace {NAMESPACE}")
        Helm(kube_cluster.kubeconfig).install(values(images))
    except DevError as e:
        sys.exit(f"install: {e}")
    print("\n".join(shell_exports(kube_cluster.kubeconfig)))
