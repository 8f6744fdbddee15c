"""TLS for drivers that cannot connect to one address and verify another name."""

from __future__ import annotations

import ssl


class FixedHostContext(ssl.SSLContext):
    """An SSL context that verifies the certificate against `name`, whatever address the connection uses."""

    name = ""

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        return super().wrap_bio(incoming, outgoing, server_side, self.name or server_hostname, session)
