"""`make sample`: build the image of CodePal, give it to the cluster's nodes, and print its name for the quickstart."""

from __future__ import annotations

import argparse
import sys

from dev.clients.kubectl import Kubectl
from dev.clusters import cluster, existing
from dev.containers import images
from dev.host import PROJECT, DevError

APPLICATION = PROJECT / "manifests/codepal/app"
# Named one by one, so that a developer's node_modules changes neither the image nor its tag.
SOURCES = ("package.json", "package-lock.json", "prisma/*.prisma", "*.js")


def _context() -> dict[str, bytes]:
    paths = [path for pattern in SOURCES for path in APPLICATION.glob(pattern)]
    return {str(path.relative_to(APPLICATION)): path.read_bytes() for path in paths}


def build() -> images.Image:
    """Return the image of the current sources, building it if necessary."""
    return images.build_file("codepal", APPLICATION / "Containerfile", _context())


def load(kube_cluster: cluster.KubeCluster) -> str:
    """Make the image available to Pods, and return its name."""
    if kube_cluster.kind == "existing":
        existing.default_platform(Kubectl(kube_cluster.kubeconfig))
    return kube_cluster.load(build())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--name", default="dev", help="the local Kubernetes (default: dev)")
    try:
        name = load(cluster.find(parser.parse_args().name))
    except DevError as error:
        sys.exit(f"sample: {error}")
    print(f"export CODEPAL_IMAGE={name}")


if __name__ == "__main__":
    main()
