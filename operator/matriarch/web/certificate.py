"""The certificate that the API serves with: one that was given, or its own, which all replicas share.

Its own lies in a Secret that the installation makes empty, `<name>-tls`, and the certificate of its authority in the
ConfigMap `<name>-ca`, where callers read it. It is renewed after two months, and nobody notices; the authority after
two thirds of ten years, and then callers have to read it anew.
"""

from __future__ import annotations

import asyncio
import logging
import os
import ssl
from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path

from matriarch.common import pki
from matriarch.common.errors import MatriarchError, Refused
from matriarch.kube.client import Kube
from matriarch.kube.errors import Conflict

LOOK_EVERY = 60.0  # seconds
_PARTS = ("ca.crt", "ca.key", "tls.crt", "tls.key")

Source = Callable[[], Awaitable[pki.Pair]]
log = logging.getLogger(__name__)


class Tls:
    """A server's context whose certificate can be changed: new connections get the newest."""

    def __init__(self) -> None:
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.minimum_version = ssl.TLSVersion.TLSv1_2
        self.context.sni_callback = self._choose
        self._newest: tuple[pki.Pair, ssl.SSLContext] | None = None

    def take(self, pair: pki.Pair) -> None:
        """Raises ssl.SSLError where key and certificate do not fit; then the one before stays."""
        if self._newest is not None and self._newest[0] == pair:
            return
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        _load(context, pair)
        self._newest = pair, context

    def _choose(self, connection: ssl.SSLObject, name: str | None, context: ssl.SSLContext) -> None:
        """Called for every connection, with or without a name."""
        del name, context
        if self._newest is not None:
            connection.context = self._newest[1]


def _load(context: ssl.SSLContext, pair: pki.Pair) -> None:
    """The ssl module reads keys from files only: this one is in memory, and nobody else can open it."""
    file = os.memfd_create("tls")
    try:
        os.write(file, f"{pair.certificate}\n{pair.key}".encode())
        context.load_cert_chain(f"/proc/self/fd/{file}")
    finally:
        os.close(file)


async def follow(tls: Tls, source: Source, ready: asyncio.Event) -> None:
    """Take what the source has, for ever. What fails is tried again; the certificate of before serves meanwhile."""
    while True:
        try:
            tls.take(await source())
            ready.set()
        except (MatriarchError, OSError, ssl.SSLError) as error:
            log.warning("the certificate can't be read: %s", error)
        await asyncio.sleep(LOOK_EVERY if ready.is_set() else 2.0)


def given(folder: Path) -> Source:
    """Of a mounted Secret of the type kubernetes.io/tls."""

    async def read() -> pki.Pair:
        return pki.Pair((folder / "tls.crt").read_text(), (folder / "tls.key").read_text())

    return read


def own(kube: Kube, name: str) -> Source:
    """Made when it is due, by whichever replica sees that first."""
    hosts = [name, f"{name}.{kube.namespace}", f"{name}.{kube.namespace}.svc"]
    hosts += [f"{hosts[-1]}.cluster.local", "localhost"]

    async def read() -> pki.Pair:
        secret = await kube.get("Secret", kube.namespace, f"{name}-tls")
        if secret is None:
            raise Refused(f"There is no Secret {name}-tls to keep it in: apply the installation again.")
        data = {part: pki.text(secret, part) for part in _PARTS}
        if (due := renewed(data, hosts, datetime.now(UTC))) is not None:
            version = secret["metadata"]["resourceVersion"]
            change = {"metadata": {"resourceVersion": version}, "stringData": due}
            try:
                await kube.patch("Secret", kube.namespace, f"{name}-tls", change)
            except Conflict:  # another replica was faster
                return await read()
            data = due
        await _publish(kube, f"{name}-ca", data["ca.crt"])
        return pki.Pair(data["tls.crt"], data["tls.key"])

    return read


async def _publish(kube: Kube, name: str, authority: str) -> None:
    found = await kube.get("ConfigMap", kube.namespace, name)
    if found is not None and (found.get("data") or {}).get("ca.crt") != authority:
        await kube.patch("ConfigMap", kube.namespace, name, {"data": {"ca.crt": authority}})


def renewed(data: Mapping[str, str], hosts: list[str], now: datetime) -> dict[str, str] | None:
    """What the Secret is to hold from now on; None while it is good. The first host names the certificate."""
    authority, leaf = (pki.Pair(data[f"{part}.crt"], data[f"{part}.key"]) for part in ("ca", "tls"))
    signer, found = pki.describe(authority.certificate), pki.describe(leaf.certificate)
    if signer is None or signer.due(now) or not pki.belongs(authority):
        authority = pki.make_authority(hosts[0], "api", now)
    elif (
        found is not None
        and found.issuer_key_id == signer.key_id
        and found.hosts == frozenset(hosts)
        and not found.old(now)
        and pki.belongs(leaf)
    ):
        return None
    leaf = pki.issue(authority, hosts[0], hosts, now, server=True)
    return {"ca.crt": authority.certificate, "ca.key": authority.key, "tls.crt": leaf.certificate, "tls.key": leaf.key}
