"""Connect the REST API's Kubernetes backend to the user's kubeconfig.

Every call goes through the API server with the user's own credentials, so the dashboard can do nothing that kubectl
could not. That includes the monitors, because a laptop cannot reach a Pod's address.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TypeVar

from matriarch.cli.kubernetes.monitor import Monitor, read_metrics
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.common.errors import Refused
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden
from matriarch.web.kubernetes.backend import SLOTS, KubernetesBackend
from matriarch.web.kubernetes.monitors import QueryTextAccess

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ProxiedMonitors:
    kube: PodClient

    async def read(
        self,
        kind: type[T],
        cluster: Object,
        path: str,
        access: QueryTextAccess | None = None,
        instance: str | None = None,
    ) -> T:
        return await Monitor(self.kube, cluster, instance).read(kind, path, access.token if access else None)

    async def metrics(self, pod: Object) -> str:
        return await read_metrics(self.kube, pod)


def kubeconfig_backend(kube: PodClient, namespace: str) -> KubernetesBackend:
    @asynccontextmanager
    async def client() -> AsyncIterator[Kube]:
        try:
            yield kube
        except Forbidden as error:
            if error.status != 401:
                raise
            # With status 401, the page would ask for a token.
            message = "Kubernetes no longer accepts the kubeconfig's credentials. Log in, and run the command again."
            raise Refused(message, reason="Forbidden") from error

    kube.share_renewals()
    return KubernetesBackend(client, namespace, ProxiedMonitors(kube), asyncio.Semaphore(SLOTS))
