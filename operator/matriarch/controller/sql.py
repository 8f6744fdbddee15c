"""Connect the controller to a cluster's primary, for short statements. See docs/decisions/sql-from-the-controller.md.

The controller logs in with a certificate that it issues from the cluster's CA and keeps only in memory. Work that can
take longer than a few seconds belongs in a Job.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from typing import Any

from matriarch.api.cluster.topology import has_members
from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.common.handshake import load_pair
from matriarch.controller.env import Env
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.sql.sessions import Connection, ResponseTooLargeError, open_session

SUPERUSER = "postgres"
MAX_RESPONSE = 16 << 20  # bytes
_CERTIFICATE_LIFETIME = timedelta(hours=1)


@asynccontextmanager
async def connect(
    env: Env,
    cluster: Object,
    database: str,
    *,
    user: str = SUPERUSER,
    password: str | None = None,
    address: str | None = None,
) -> AsyncIterator[Connection]:
    """Open a session on the primary of an ordinary DatabaseCluster, with the settings of `open_session`.

    `address` selects one instance's Pod instead.

    Raises Unavailable if the primary cannot be reached, or the connection is lost inside the block.
    """
    namespace = cluster["metadata"]["namespace"]
    name = cluster["metadata"]["name"]
    service, authority, job_tls, superuser = await asyncio.gather(
        env.kube.get("Service", namespace, f"{name}-rw"),
        env.kube.get("Secret", namespace, names.authority(name)),
        env.kube.get("Secret", namespace, names.backup_tls(name)),  # its ca.crt includes the CA of `spec.tls`
        env.kube.get("Secret", namespace, names.superuser_secret(name, names.password_sources(cluster))),
    )
    if service is None or job_tls is None or not pki.text(authority, "tls.key"):
        raise Unavailable(f"cluster {name} has not started yet", reason="ClusterUnavailable")
    if password is None and user == SUPERUSER:
        password = pki.text(superuser, "password").strip()  # `superuserAccess` replaces the certificate
    signer = pki.pair_in(authority)
    host = names.write_host(name, namespace)
    context = await asyncio.to_thread(_tls_context, signer, pki.text(job_tls, "ca.crt"), user, host)
    with env.worker_slots.waiting():
        async with open_session(
            f"cluster {name}", address or service["spec"]["clusterIP"], database, user, password or "", context
        ) as connection:
            yield connection


async def writable_clusters(env: Env, cluster: Object) -> list[Object]:
    """Return the ordinary clusters on which a role or another global object of `cluster` must be created.

    That is the cluster itself, or the members of a multi-primary or sharded cluster. Citus passes such statements on to
    its shards, so only its coordinator is returned. Raises Unavailable until the members exist.
    """
    if not has_members(cluster):
        return [cluster]
    topology = (cluster.get("status") or {}).get("topology") or {}
    members = [
        member["cluster"]
        for member in topology.get("members") or ()
        if member["role"] == "coordinator" or topology.get("engine") != "citus"
    ]
    clusters = await asyncio.gather(
        *(env.kube.get("DatabaseCluster", cluster["metadata"]["namespace"], m) for m in members)
    )
    if not clusters or None in clusters or not topology.get("engine"):
        raise Unavailable(f"cluster {cluster['metadata']['name']} has not started yet", reason="ClusterUnavailable")
    return [member for member in clusters if member is not None]


class _BoundedStream(ssl.SSLObject):
    """Ends the connection if the server sends too much between two requests.

    asyncpg buffers a response of any size, and one controller serves all tenants. Counting in the TLS layer also covers
    errors, notices and the login.
    """

    _received = 0

    def read(self, *arguments: Any, **options: Any) -> Any:
        result: bytes | int = super().read(*arguments, **options)  # a count if the caller passes a buffer
        self._received += result if isinstance(result, int) else len(result)
        if self._received > MAX_RESPONSE:
            raise ResponseTooLargeError(f"a response exceeded the limit of {MAX_RESPONSE >> 20} MiB")
        return result

    def write(self, data: Any) -> int:
        self._received = 0
        return super().write(data)


class _NamedContext(ssl.SSLContext):
    """Verifies the server under its Service's name. The connection uses the address, so that it needs no DNS."""

    server_name = ""
    sslobject_class = _BoundedStream

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        return super().wrap_bio(*arguments, **{**options, "server_hostname": self.server_name})


def verifying_context(bundle: str, host: str) -> ssl.SSLContext:
    """Return a context that accepts only a certificate for `host` from the CAs in `bundle`, and bounds responses."""
    context = _NamedContext(ssl.PROTOCOL_TLS_CLIENT)
    context.server_name = host
    context.load_verify_locations(cadata=bundle)
    return context


def _tls_context(signer: pki.Pair, bundle: str, user: str, host: str) -> ssl.SSLContext:
    context = verifying_context(bundle, host)
    load_pair(context, pki.issue(signer, user, (), datetime.now(UTC), _CERTIFICATE_LIFETIME, server=False))
    return context
