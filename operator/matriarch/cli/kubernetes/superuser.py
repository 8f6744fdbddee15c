"""Open a superuser session on one instance, through the API server, with a short-lived certificate from its CA."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import asyncpg

from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.kubernetes.tunnel import HOST, Tunnel
from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.common.handshake import load_pair
from matriarch.resources import names
from matriarch.sql.sessions import Connection, open_session

_CERTIFICATE_LIFETIME = timedelta(hours=1)


class _InstanceTunnel(Tunnel):
    """Leads to one Pod, whatever its role."""

    def __init__(self, kube: PodClient, namespace: str, cluster: str, instance: str) -> None:
        super().__init__(kube, namespace, cluster, replica=True)
        self._instance = instance
        self.role = "server"

    async def _routed_pods(self) -> list[str]:
        return [self._instance]


async def superuser_credentials(kube: PodClient, namespace: str, cluster: str) -> tuple[str, ssl.SSLContext]:
    """Return the password, and a short-lived certificate from the cluster's CA. Raises Unavailable."""
    authority = await kube.get("Secret", namespace, names.authority(cluster))
    job_tls = await kube.get("Secret", namespace, names.backup_tls(cluster))  # includes the CA of `spec.tls`
    sources = names.password_sources(await kube.get("DatabaseCluster", namespace, cluster))
    # Only with `superuserAccess`.
    superuser = await kube.get("Secret", namespace, names.superuser_secret(cluster, sources))
    signer = pki.Pair(pki.text(authority, "tls.crt"), pki.text(authority, "tls.key"))
    if not pki.key_matches(signer) or not pki.text(job_tls, "ca.crt"):
        raise Unavailable(
            f"The Secret {names.authority(cluster)} or {names.backup_tls(cluster)} is missing or invalid."
        )
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False  # the certificate has only in-cluster names
    tls.load_verify_locations(cadata=pki.text(job_tls, "ca.crt"))
    load_pair(tls, pki.issue(signer, "postgres", (), datetime.now(UTC), _CERTIFICATE_LIFETIME, server=False))
    return pki.text(superuser, "password").strip(), tls


@asynccontextmanager
async def superuser_session(
    kube: PodClient, namespace: str, instance: str, database: str = "postgres"
) -> AsyncIterator[Connection]:
    """Raises Unavailable if the instance cannot be reached, or a statement in the block fails."""
    cluster = instance.rpartition("-")[0]
    password, tls = await superuser_credentials(kube, namespace, cluster)
    async with _InstanceTunnel(kube, namespace, cluster, instance).listen(0) as port:
        try:
            async with open_session(instance, HOST, database, "postgres", password, tls, port=port) as session:
                await session.execute("SET event_triggers = off")
                yield session
        except asyncpg.PostgresError as error:
            raise Unavailable(f"A statement on {instance} failed: {error}", reason="StatementFailed") from error
