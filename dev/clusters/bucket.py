"""`make bucket`: run an S3 server in a Pod for the quickstart, and print its settings.

The objects last only as long as the Pod.
"""

from __future__ import annotations

import argparse
import sys

from dev.clients.kubectl import Kubectl, has_condition
from dev.clusters import cluster
from dev.clusters.ownership import own_namespace
from dev.demo import s3_servers, store
from dev.host import DevError
from dev.servers import s3

NAMESPACE = "matriarch-bucket"
BUCKET = "codepal"


def ensure(kube_cluster: cluster.KubeCluster) -> dict[str, str]:
    """Start the server unless it runs, and return the variables that the quickstart reads."""
    kubectl = Kubectl(kube_cluster.kubeconfig)
    bucket_store = store.Store(kubectl, own_namespace(kubectl, NAMESPACE))
    if not has_condition(kubectl.get("pod", store.NAME, NAMESPACE), "Ready"):
        kubectl.delete("pod", store.NAME, NAMESPACE)
        server = s3_servers.VERSITYGW
        if kube_cluster.kind == "kubebox":
            server = s3_servers.for_kubebox()
            kube_cluster.load(server.local_image())
        bucket_store.start(server, BUCKET)
    keys = kubectl.secret(store.SECRET, NAMESPACE)
    return {
        "S3_BUCKET": BUCKET,
        "S3_REGION": s3.REGION,
        "S3_ENDPOINT": bucket_store.endpoint,
        "S3_ACCESS_KEY": keys["ACCESS_KEY_ID"],
        "S3_SECRET_KEY": keys["SECRET_ACCESS_KEY"],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--name", default="dev", help="the local Kubernetes (default: dev)")
    try:
        variables = ensure(cluster.find(parser.parse_args().name))
    except DevError as error:
        sys.exit(f"bucket: {error}")
    for name, value in variables.items():
        print(f"export {name}={value}")


if __name__ == "__main__":
    main()
