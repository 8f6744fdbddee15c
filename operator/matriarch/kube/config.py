"""Find the API server and the credentials: from the service account in a Pod, and from a kubeconfig elsewhere.

Kubeconfigs are loaded by `kube/kubeconfig.py`. Proxy environment variables are ignored, because an agent must reach its
API server directly.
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
from matriarch.common.x509 import relax_x509_checks

_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_TOKEN_AGE = 60.0  # seconds; any short time works, because the kubelet rotates the token long before it expires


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
        """Return the headers. `fresh`, used after a 401, rereads the token file or reruns the credential plugin."""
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
    """The address, TLS settings and credentials for one API server."""

    server: str
    tls: ssl.SSLContext | None
    credentials: Credentials
    namespace: str = "default"
    server_name: str | None = None
    proxy: str | None = None
    by_certificate: bool = False
    """Whether `tls` has a client certificate, which authenticates regardless of `credentials`."""

    def with_token(self, token: str) -> Connection:
        """Return a connection to the same API server that authenticates with `token` only.

        Raises:
            Refused: This connection uses a client certificate, so any token would get that certificate's permissions.
        """
        if self.by_certificate:
            raise Refused("A client certificate would override the token: use a kubeconfig without one.")
        return replace(self, credentials=Credentials(authorization=f"Bearer {token}" if token else None))


def connection(kubeconfig: str | Path | None = None, context: str | None = None) -> Connection:
    """Return the connection from the first source that applies.

    The order is `kubeconfig`, the files in $KUBECONFIG, the Pod's service account, and ~/.kube/config.

    Raises:
        Refused: No configuration was found, or it is incomplete.
        Unavailable: The credential plugin failed.
    """
    listed = [kubeconfig] if kubeconfig else [p for p in os.environ.get("KUBECONFIG", "").split(os.pathsep) if p]
    if not listed and context is None and "KUBERNETES_SERVICE_HOST" in os.environ and _ACCOUNT.exists():
        return _in_cluster()
    paths = [Path(path).expanduser() for path in listed or ["~/.kube/config"]]
    return _from_kubeconfig(paths, context)


def _in_cluster() -> Connection:
    host = os.environ["KUBERNETES_SERVICE_HOST"]
    port = os.environ.get("KUBERNETES_SERVICE_PORT", "443")
    host = f"[{host}]" if ":" in host else host
    return Connection(
        server=f"https://{host}:{port}",
        tls=relax_x509_checks(ssl.create_default_context(cafile=str(_ACCOUNT / "ca.crt"))),
        credentials=Credentials(token_file=_ACCOUNT / "token"),
        namespace=(_ACCOUNT / "namespace").read_text().strip(),
    )


def _from_kubeconfig(paths: list[Path], context: str | None) -> Connection:
    try:
        from matriarch.kube.kubeconfig import load_context

        kube_context = load_context(paths, context)
    except ModuleNotFoundError as error:
        raise Refused(
            f"This kubeconfig can't be read without the Python package {error.name}, which Matriarch's images do not"
            " contain. In a Pod, mount the service account's token and unset KUBECONFIG."
        ) from None
    return Connection(
        server=kube_context.server,
        tls=relax_x509_checks(kube_context.tls) if kube_context.tls else None,
        credentials=Credentials(
            kube_context.authorization, kube_context.token_file, kube_context.renew, kube_context.impersonation
        ),
        namespace=kube_context.namespace,
        server_name=kube_context.server_name,
        proxy=kube_context.proxy,
        by_certificate=kube_context.by_certificate,
    )
