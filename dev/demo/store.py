"""The demo's S3 server in a Pod. Its objects last as long as the Pod."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dev.clients.kubectl import Kubectl
from dev.demo import pods, tunnels
from dev.demo.s3_servers import PORT, Server
from dev.servers import s3

if TYPE_CHECKING:
    from types_boto3_s3 import S3Client

NAME = "s3"
SECRET = "s3-credentials"


@dataclass(frozen=True, slots=True)
class Store:
    kubectl: Kubectl
    namespace: str

    @property
    def endpoint(self) -> str:
        """The server's URL inside the cluster."""
        return f"http://{NAME}.{self.namespace}.svc:{PORT}"

    def start(self, server: Server, bucket: str) -> None:
        """Create the Secret with new keys, the Service, the Pod and an empty bucket."""
        keys = {"ACCESS_KEY_ID": secrets.token_hex(10), "SECRET_ACCESS_KEY": secrets.token_hex(20)}
        service = {"selector": {"app": NAME}, "ports": [{"port": PORT}]}
        self.kubectl.apply(
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET}, "stringData": keys},
            {"apiVersion": "v1", "kind": "Service", "metadata": {"name": NAME}, "spec": service},
            namespace=self.namespace,
        )
        container = {
            "image": server.image,
            "args": list(server.arguments),
            "envFrom": [{"prefix": server.key_prefix, "secretRef": {"name": SECRET}}],
            "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],  # for SeaweedFS's sockets
            "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1},
        }
        pods.start(self.kubectl, self.namespace, NAME, container, [{"name": "tmp", "emptyDir": {}}], restart=True)
        with self.client() as client:
            client.create_bucket(Bucket=bucket)

    @contextlib.contextmanager
    def client(self) -> Iterator[S3Client]:
        """Yield a client that reaches the server through a port-forward."""
        keys = self.kubectl.secret(SECRET, self.namespace)
        with tunnels.to_service(self.kubectl, self.namespace, NAME, PORT) as port:
            client = s3.connect(f"http://{tunnels.HOST}:{port}", keys["ACCESS_KEY_ID"], keys["SECRET_ACCESS_KEY"])
            with contextlib.closing(client):
                yield client
