"""Mutual TLS with the cluster's own CA, for the agent's API and its calls to peers.

The files come from a mounted Secret that the controller renews. The agent reloads both contexts when the files change,
so a new certificate never needs a restart.
"""

from __future__ import annotations

import ssl
from pathlib import Path

FOLDER = Path("/etc/matriarch/tls")


class Tls:
    """Server and client contexts that are loaded from `tls.crt`, `tls.key` and `ca.crt` in `folder`."""

    def __init__(self, folder: Path = FOLDER) -> None:
        self.folder = folder
        self._stamp: tuple[int, ...] = ()
        self.server = _context(ssl.Purpose.CLIENT_AUTH)
        self.server.verify_mode = ssl.CERT_REQUIRED
        self.client = _context(ssl.Purpose.SERVER_AUTH)
        self.refresh()

    def refresh(self) -> bool:
        """Reload changed files, and return whether any changed. Raises OSError or ssl.SSLError if unreadable."""
        files = [self.folder / name for name in ("tls.crt", "tls.key", "ca.crt")]
        stamp = tuple(f.stat().st_mtime_ns for f in files)
        if stamp == self._stamp:
            return False
        for context in (self.server, self.client):
            context.load_cert_chain(files[0], files[1])
            context.load_verify_locations(files[2])
        self._stamp = stamp
        return True


def _context(purpose: ssl.Purpose) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if purpose is ssl.Purpose.CLIENT_AUTH else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    return context


def common_name(certificate: dict[str, object] | None) -> str:
    """Return the subject CN of a peer certificate in the format of `ssl`, or an empty string if there is none."""
    subject = (certificate or {}).get("subject") or ()
    for rdn in subject:  # type: ignore[attr-defined]  # ssl types it as object; it is a tuple of tuples of pairs
        for key, value in rdn:
            if key == "commonName":
                return str(value)
    return ""
