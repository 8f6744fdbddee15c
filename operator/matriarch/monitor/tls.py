"""TLS with the instance's certificate, which the controller renews while the monitor runs."""

from __future__ import annotations

import ssl
from pathlib import Path


class Certificates:
    """The server context accepts clients without a certificate, because they can send the token instead."""

    def __init__(self, directory: Path) -> None:
        self._files = [directory / name for name in ("tls.crt", "tls.key", "ca.crt")]
        self._loaded: list[int] = []
        self.server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.server.verify_mode = ssl.CERT_OPTIONAL
        self.client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    def reload(self) -> None:
        """Load the files if they have changed. Raises OSError."""
        modified = [file.stat().st_mtime_ns for file in self._files]
        if modified != self._loaded:
            certificate, key, authority = self._files
            for context in (self.server, self.client):
                context.minimum_version = ssl.TLSVersion.TLSv1_3
                context.load_cert_chain(certificate, key)
                context.load_verify_locations(authority)
            self._loaded = modified
