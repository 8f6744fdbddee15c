"""Where the API server is and who we are: a service account in a pod, a kubeconfig elsewhere.

Kubeconfigs are loaded by `kube/kubeconfig.py`. Environment proxies are not used: a database's agent must reach its API
server directly.
"""

from __future__ import annotations

import asyncio
import os
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

from matriarch.common.errors import Refused

_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_TOKEN_AGE = 60.0  # seconds: the kubelet rotates the token long before it expires, any small number does


@dataclass(slots=True)
class Credentials:
    """The request headers that identify the caller. Secrets never appear in a repr."""

    authorization: str | None = field(default=None, repr=False)
    token_file: Path | None = None
    renew: Callable[[], str | None] | None = None
    """Returns a new Authorization header. Blocks."""
    impersonation: tuple[tuple[str, str], ...] = ()
    _read_at: float = float("-inf")

    async def headers(self, *, fresh: bool = False) -> list[tuple[str, str]]:
        """`fresh`, after a 401, reads the token file or runs the credential plugin again."""
        if self.token_file is not None:
            if fresh or time.monotonic() - self._read_at > _TOKEN_AGE:
                token = self.token_file.read_text().strip()
                self.authorization = f"Bearer {token}" if token else None
                self._read_at = time.monotonic()
        elif fresh and self.renew is not None:
            self.authorization = await asyncio.to_thread(self.renew)
        return [*([("Authorization", self.authorization)] if self.authorization else []), *self.impersonation]


@dataclass(frozen=True, slots=True)
class Connection:
    """How to reach one API server."""

    server: str
    tls: ssl.SSLContext | None
    credentials: Credentials
    namespace: str = "default"
    server_name: str | None = None
    proxy: str | None = None
    by_certificate: bool = False
    """`tls` logs in by itself, whatever the credentials are."""

    def bearing(self, token: str) -> Connection:
        """The same API server, for whom the token names and nobody else.

        Raises:
            Refused: whoever calls this is known by a certificate, and every token would get his rights.
        """
        if self.by_certificate:
            raise Refused("A client certificate would overrule the token: use a kubeconfig without one.")
        return replace(self, credentials=Credentials(authorization=f"Bearer {token}" if token else None))


def connection(kubeconfig: str | Path | None = None, context: str | None = None) -> Connection:
    """The named kubeconfig, or those of $KUBECONFIG; else in a pod its service account, and elsewhere ~/.kube/config.

    Raises:
        Refused: there is none, or it lacks what is needed.
        Unavailable: its credential plugin failed.
    """
    listed = [kubeconfig] if kubeconfig else [p for p in os.environ.get("KUBECONFIG", "").split(os.pathsep) if p]
    if not listed and context is None and "KUBERNETES_SERVICE_HOST" in os.environ and _ACCOUNT.exists():
        return _in_cluster()
    paths = [Path(path).expanduser() for path in listed or ["~/.kube/config"]]
    return _from_kubeconfig(paths, context)


def lenient(tls: ssl.SSLContext) -> ssl.SSLContext:
    """The same, for API servers as they are: the certificates of Amazon EKS name no key of their issuer, and Python
    refuses that from 3.13 on. Issuer, name and dates are verified as before, as kubectl does it."""
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return tls


def _in_cluster() -> Connection:
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ.get("KUBERNETES_SERVICE_PORT", "443")
    host = f"[{host}]" if ":" in host else host
    return Connection(
        server=f"https://{host}:{port}",
        tls=lenient(ssl.create_default_context(cafile=str(_ACCOUNT / "ca.crt"))),
        credentials=Credentials(token_file=_ACCOUNT / "token"),
        namespace=(_ACCOUNT / "namespace").read_text().strip(),
    )


def _from_kubeconfig(paths: list[Path], context: str | None) -> Connection:
    try:
        from matriarch.kube.kubeconfig import load_context
    except ModuleNotFoundError as error:
        raise Refused(
            f"A kubeconfig can't be read without the Python package {error.name}, which Matriarch's images do not"
            " contain. In a Pod, mount the service account's token and unset KUBECONFIG."
        ) from None
    found = load_context(paths, context)
    return Connection(
        server=found.server,
        tls=lenient(found.tls) if found.tls else None,
        credentials=Credentials(found.authorization, found.token_file, found.renew, found.impersonation),
        namespace=found.namespace,
        server_name=found.server_name,
        proxy=found.proxy,
        by_certificate=found.by_certificate,
    )
