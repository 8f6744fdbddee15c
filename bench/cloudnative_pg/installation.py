"""Install CloudNativePG's operator from a release manifest and a local image, and remove it again."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path

import yaml

from bench.cloudnative_pg.manifests import GROUP, operator_deployment
from dev.clients.kubectl import Kubectl, Object
from dev.clusters.cluster import KubeCluster
from dev.containers import images
from dev.host import DevError, say

NAMESPACE = "cnpg-system"


def read_manifest(path: Path) -> list[Object]:
    """Raises DevError unless the file is a release manifest of CloudNativePG."""
    try:
        documents = list(yaml.load_all(path.read_bytes(), yaml.CSafeLoader))
    except (OSError, yaml.YAMLError) as error:
        raise DevError(f"cannot read CloudNativePG's manifest: {error}") from error
    objects = [document for document in documents if isinstance(document, dict)]
    if not {f"clusters.{GROUP}", NAMESPACE} <= {document.get("metadata", {}).get("name") for document in objects}:
        raise DevError(f"{path} is not a release manifest of CloudNativePG, such as cnpg-1.30.0.yaml")
    return objects


@contextlib.contextmanager
def installed(kube_cluster: KubeCluster, manifest: Path, image: str, *, replicas: int) -> Iterator[None]:
    """Run the operator inside the block. Its CRDs are deleted afterwards, because they shadow three of our kinds."""
    if kube_cluster.nodes is None:  # Deleting the CRDs would delete a user's own clusters.
        raise DevError("CloudNativePG is installed only on the local Kubernetes (CLUSTER=kubebox)")
    if "/" not in image:
        raise DevError(f"give the full name of {image}, such as ghcr.io/cloudnative-pg/cloudnative-pg:1.30.0")
    objects = [
        operator_deployment(document, image, replicas) if document["kind"] == "Deployment" else document
        for document in read_manifest(manifest)
    ]
    archived = images.archived(image)
    images.export(archived)
    kube_cluster.load(archived)
    kubectl = Kubectl(kube_cluster.kubeconfig)
    say(f"installing CloudNativePG from {image}")
    try:
        kubectl.run("apply", "--server-side", "--force-conflicts", "-f", "-", stdin=_as_list(objects), timeout=180)
        kubectl.run("rollout", "status", "deployment", "-n", NAMESPACE, timeout=180)
        yield
    finally:
        definitions = [document for document in objects if document["kind"] == "CustomResourceDefinition"]
        others = [document for document in objects if document not in definitions]
        kubectl.delete_definitions("crd", *(document["metadata"]["name"] for document in definitions))
        kubectl.run("delete", "--ignore-not-found", "-f", "-", stdin=_as_list(others), timeout=180)


def _as_list(objects: list[Object]) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
