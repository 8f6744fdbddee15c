"""Check a server certificate with a TLS handshake in memory.

PostgreSQL, PgBouncer and libpq use OpenSSL too, so this finds what they would refuse: a key that does not match or is
too short, an incomplete chain, or a certificate that is not meant for servers.
"""

from __future__ import annotations

import ssl
from contextlib import suppress

from matriarch.common.architecture import private_file
from matriarch.common.pki import Pair


def load_pair(context: ssl.SSLContext, pair: Pair) -> None:
    """Load a certificate chain and its key. Raises ssl.SSLError."""
    with private_file([f"{pair.certificate}\n{pair.key}".encode()]) as file:  # the ssl module loads only files
        context.load_cert_chain(file.path, password="")


def handshake_problem(pair: Pair, bundle: str) -> str:
    """Return why a client that trusts `bundle` would not accept a server with `pair`, or an empty string."""
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    verifying = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    verifying.check_hostname = False
    try:
        load_pair(serving, pair)
    except ssl.SSLError as error:
        return f"tls.key must be the unencrypted key of tls.crt, of sufficient strength ({error.reason or 'PEM'})"
    try:
        verifying.load_verify_locations(cadata=bundle)
    except (ssl.SSLError, TypeError):
        return "ca.crt must contain only PEM certificates"
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    client = verifying.wrap_bio(to_client, to_server)
    server = serving.wrap_bio(to_server, to_client, server_side=True)
    try:
        for side in (client, server, client, server):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        client.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return f"ca.crt does not verify tls.crt as a server certificate ({error.verify_message})"
    except ssl.SSLError as error:
        return f"a TLS handshake fails ({error.reason})"
    return ""
