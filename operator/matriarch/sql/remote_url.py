"""Parse the URL of a server that Pods reach over the network with a password.

The URL comes from a user's Secret and is used inside Matriarch's Pods. It must not reach their Unix sockets or present
their certificates, so only the address, the login and the TLS mode are taken from it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from matriarch.common.errors import Refused
from matriarch.sql.url import parse_url

PUBLIC_CAS = "/etc/ssl/certs/ca-certificates.crt"
_MODES = ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")


@dataclass(frozen=True, slots=True)
class Remote:
    host: str
    port: int
    database: str
    user: str
    password: str = field(repr=False)
    sslmode: str

    @property
    def verifies(self) -> bool:
        return self.sslmode.startswith("verify")


def parse_remote(url: str, *, has_ca: bool) -> Remote:
    """Raises Refused. With a CA, the server's certificate is always verified."""
    parsed = parse_url(url)
    settings = parsed.settings
    password = parsed.password or ""
    host = settings.get("host", "")
    user = settings.get("user", "")
    port = settings.get("port", "5432")
    database = settings.get("dbname", user)
    mode = settings.get("sslmode", "verify-full" if has_ca else "prefer")
    if not re.fullmatch(r"[-\w.:]+", host, re.ASCII) or not port.isdecimal():
        raise _invalid("must name one host, by its DNS name or address")
    if not user or not password or not (user + password + database).isprintable():
        raise _invalid("needs a user and a password, without control characters")
    if mode not in _MODES:
        raise _invalid(f"needs one of these as its sslmode: {', '.join(_MODES)}")
    if mode == "require" and "sslrootcert" in settings:  # libpq verifies in this case
        mode = "verify-ca"
    if has_ca and mode != "verify-full":
        mode = "verify-ca"
    return Remote(host, int(port), database, user, password, mode)


def _invalid(problem: str) -> Refused:
    return Refused(f"The source's URL {problem}.", reason="InvalidSource")
