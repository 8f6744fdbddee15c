"""Provide the API's TLS certificate, which is either user-supplied or generated and shared by all replicas.

A generated certificate is stored in the Secret `<name>-tls`, which the installation creates empty. Its CA certificate
is published for callers in the ConfigMap `<name>-ca`. The server certificate is renewed after two months, without
affecting callers. The CA is renewed after two thirds of its ten years, and callers must then fetch it again.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path

from matriarch.common import pki
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.handshake import load_pair
from matriarch.kube.client import Kube
from matriarch.kube.errors import Conflict

RELOAD_INTERVAL = 60.0  # seconds
_PARTS = ("ca.crt", "ca.key", "tls.crt", "tls.key")

Source = Callable[[], Awaitable[pki.Pair]]
log = logging.getLogger(__name__)


class Tls:
    """A server TLS context whose certificate can be replaced. New connections use the newest one."""

    def __init__(self) -> None:
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.minimum_version = ssl.TLSVersion.TLSv1_2
        self.context.sni_callback = self._choose
        self._newest: tuple[pki.Pair, ssl.SSLContext] | None = None

    def take(self, pair: pki.Pair) -> None:
        """Switch to this certificate. Raises ssl.SSLError and keeps the previous one if the key does not match."""
        if self._newest is not None and self._newest[0] == pair:
            return
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        load_pair(context, pair)
        self._newest = pair, context

    def _choose(self, connection: ssl.SSLObject, name: str | None, context: ssl.SSLContext) -> None:
        """Select the newest certificate. This is called for every connection, with or without SNI."""
        del name, context
        if self._newest is not None:
            connection.context = self._newest[1]


async def reload_forever(tls: Tls, source: Source, ready: asyncio.Event) -> None:
    """Reload the certificate from `source` forever. After a failure, keep the previous certificate and retry."""
    while True:
        try:
            tls.take(await source())
            ready.set()
        except (MatriarchError, OSError, ssl.SSLError) as error:
            log.warning("the certificate can't be read: %s", error)
        await asyncio.sleep(RELOAD_INTERVAL if ready.is_set() else 2.0)


def mounted_certificate(folder: Path) -> Source:
    """Return a source that reads a mounted Secret of type kubernetes.io/tls."""

    async def read() -> pki.Pair:
        return pki.Pair((folder / "tls.crt").read_text(), (folder / "tls.key").read_text())

    return read


def generated_certificate(kube: Kube, name: str) -> Source:
    """Return a source for the generated certificate. The first replica to find it missing or due issues a new one."""
    hosts = [name, f"{name}.{kube.namespace}", f"{name}.{kube.namespace}.svc"]
    hosts += [f"{hosts[-1]}.cluster.local", "localhost"]

    async def read() -> pki.Pair:
        secret = await kube.get("Secret", kube.namespace, f"{name}-tls")
        if secret is None:
            raise Refused(
                f"Secret {name}-tls, which stores the certificate, does not exist: apply the installation again."
            )
        data = {part: pki.text(secret, part) for part in _PARTS}
        if (due := renew_if_due(data, hosts, datetime.now(UTC))) is not None:
            version = secret["metadata"]["resourceVersion"]
            change = {"metadata": {"resourceVersion": version}, "stringData": due}
            try:
                await kube.patch("Secret", kube.namespace, f"{name}-tls", change)
            except Conflict:  # another replica renewed it first
                return await read()
            data = due
        await _publish(kube, f"{name}-ca", data["ca.crt"])
        return pki.Pair(data["tls.crt"], data["tls.key"])

    return read


async def _publish(kube: Kube, name: str, authority: str) -> None:
    existing = await kube.get("ConfigMap", kube.namespace, name)
    if existing is not None and (existing.get("data") or {}).get("ca.crt") != authority:
        await kube.patch("ConfigMap", kube.namespace, name, {"data": {"ca.crt": authority}})


def renew_if_due(data: Mapping[str, str], hosts: list[str], now: datetime) -> dict[str, str] | None:
    """Return the Secret's new contents, or None if no renewal is needed. The first host is the common name."""
    authority, leaf = (pki.Pair(data[f"{part}.crt"], data[f"{part}.key"]) for part in ("ca", "tls"))
    signer = pki.describe(authority.certificate)
    certificate = pki.describe(leaf.certificate)
    if signer is None or signer.due(now) or not pki.key_matches(authority):
        authority = pki.create_ca(hosts[0], "api", now)
    elif (
        certificate is not None
        and certificate.issuer_key_id == signer.key_id
        and certificate.hosts == frozenset(hosts)
        and not certificate.old(now)
        and pki.key_matches(leaf)
    ):
        return None
    leaf = pki.issue(authority, hosts[0], hosts, now, server=True)
    return {"ca.crt": authority.certificate, "ca.key": authority.key, "tls.crt": leaf.certificate, "tls.key": leaf.key}
