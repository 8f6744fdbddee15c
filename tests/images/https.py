"""A local HTTPS server with a private CA, which image builds trust as they would trust a company's."""

from __future__ import annotations

import contextlib
import ssl
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from dev.machine.hostconfig import write_secrets
from tests.support.own_certificates import company_ca, issue_certificate


@contextlib.contextmanager
def serving(handler: Callable[..., BaseHTTPRequestHandler], folder: Path) -> Iterator[str]:
    """Yield the server's URL."""
    issued = issue_certificate(company_ca(), ["localhost"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    (folder / "server.pem").write_text(issued["tls.crt"] + issued["tls.key"])
    (folder / "ca.pem").write_text(issued["ca.crt"] + write_secrets(folder / "secrets")["ca"].read_text())
    context.load_cert_chain(folder / "server.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server, pytest.MonkeyPatch.context() as patch:
        patch.setenv("PIP_CERT", str(folder / "ca.pem"))
        patch.setattr(BaseHTTPRequestHandler, "protocol_version", "HTTP/1.1")  # apt rejects an abrupt end of TLS
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"https://localhost:{server.server_port}"
        finally:
            server.shutdown()
