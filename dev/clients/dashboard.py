"""Reach the dashboard and the REST API of an installed operator."""

from __future__ import annotations

import json
import socket
import ssl
from contextlib import closing
from http.client import HTTPConnection

from dev.clients.kubectl import Object
from dev.clients.product import Cluster
from dev.clusters.install import NAMESPACE

ACCOUNT = "dashboard"
SERVICE = "matriarch-web"


def url(cluster: Cluster, host: str = "") -> str:
    """Return the address of the cluster's page, by default at the Service's own address."""
    return f"https://{host or _address(cluster)}/#/clusters/{cluster.namespace}/{cluster.name}/overview"


def get(cluster: Cluster, token: str, path: str, *, address: tuple[str, int] | None = None) -> Object | None:
    """Return the REST API's document `/api/database/PATH` for the cluster, or None unless the status is 200.

    `address` is that of a port-forward. The default is the Service's own address, which only kubebox routes.
    """
    status, document = request(cluster, token, path, address=address)
    return document if status == 200 else None


def request(
    cluster: Cluster, token: str, path: str, body: Object | None = None, *, address: tuple[str, int] | None = None
) -> tuple[int, Object]:
    """Return the status and the document of a GET or, with `body`, of a POST."""
    authority = cluster.kubectl.require("configmap", f"{SERVICE}-ca", NAMESPACE)["data"]["ca.crt"]
    plain = socket.create_connection(address or (_address(cluster), 443), timeout=70)
    with closing(HTTPConnection(SERVICE)) as connection:
        connection.sock = ssl.create_default_context(cadata=authority).wrap_socket(plain, server_hostname=SERVICE)
        separator = "&" if "?" in path else "?"
        target = f"/api/database/{path}{separator}namespace={cluster.namespace}&cluster={cluster.name}"
        method, content = ("GET", None) if body is None else ("POST", json.dumps(body))
        connection.request(method, target, content, headers={"Authorization": f"Bearer {token}"})
        response = connection.getresponse()
        return response.status, dict(json.load(response))


def _address(cluster: Cluster) -> str:
    return str(cluster.kubectl.require("service", SERVICE, NAMESPACE)["spec"]["clusterIP"])


def create_token(cluster: Cluster, role: str, name: str = ACCOUNT) -> str:
    """Give the ServiceAccount `name` the ClusterRole `role` in the cluster's namespace, and return a token of it."""
    account = {"kind": "ServiceAccount", "name": name, "namespace": cluster.namespace}
    cluster.kubectl.apply(
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}},
        {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "RoleBinding",
            "metadata": {"name": f"{name}-{role}"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
            "subjects": [account],
        },
        namespace=cluster.namespace,
    )
    return cluster.kubectl.run("create", "token", name, "-n", cluster.namespace).strip()
