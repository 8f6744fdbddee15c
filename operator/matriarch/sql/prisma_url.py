"""Translate the parameters of Prisma's DATABASE_URL into libpq's.

Prisma adds parameters that libpq rejects, and it uses `sslcert` for the server's CA where libpq expects a client
certificate. The translation never checks the server's certificate less strictly than the URL asks for.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import ssl
import tempfile
from collections.abc import Mapping
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

PROXY_SCHEMES = ("prisma", "prisma+postgres")

# Parameters of Prisma, of its node-postgres adapter and of hosting providers' URLs. libpq knows none of them.
PARAMETERS = frozenset(
    {
        "schema",
        "connection_limit",
        "pool_timeout",
        "socket_timeout",
        "pgbouncer",
        "statement_cache_size",
        "max_connection_lifetime",
        "max_idle_connection_lifetime",
        "single_use_connections",
        "sslaccept",
        "sslidentity",
        "uselibpqcompat",
        "pool",
        "supa",
    }
)


def has_prisma_parameters(query: Mapping[str, str]) -> bool:
    return not PARAMETERS.isdisjoint(query)


def host_parameter_wins(query: Mapping[str, str], url_host: str) -> bool:
    """Return whether `?host=` replaces the host before the path. Prisma names a socket as `localhost/db?host=/dir`."""
    host = query.get("host", "")
    return bool(host) and (has_prisma_parameters(query) or (url_host == "localhost" and host.startswith("/")))


def to_libpq(query: Mapping[str, str]) -> dict[str, str]:
    """Return libpq's settings for a URL's query parameters. Raises Refused (BadSpec) for an unusable TLS file."""
    settings = {name: value for name, value in query.items() if name not in PARAMETERS}
    ca = settings.pop("sslcert") if _sslcert_is_ca(query) else None
    if "sslidentity" in query:
        settings.pop("sslpassword", None)
    if settings.get("sslmode") == "no-verify":  # node-postgres
        settings["sslmode"] = "require"
    mode = settings.get("sslmode") or os.environ.get("PGSSLMODE", "prefer")
    if settings.get("sslmode") == "disable":
        return settings

    accept = query.get("sslaccept")
    if accept not in (None, "accept_invalid_certs"):  # Prisma treats an unknown value as `strict`.
        mode = settings["sslmode"] = "verify-full"
        if ca is None and "sslrootcert" not in settings and "PGSSLROOTCERT" not in os.environ:
            settings["sslrootcert"] = system_ca_file()
    elif ca is not None and accept is None and not mode.startswith("verify-"):
        mode = settings["sslmode"] = "verify-ca"  # With `prefer`, libpq would answer a wrong CA by dropping TLS.
    if ca is not None and mode.startswith("verify-"):
        settings.setdefault("sslrootcert", str(_find_file("sslcert", ca)))
    if identity := query.get("sslidentity"):
        pem = _identity_as_pem(_find_file("sslidentity", identity), query.get("sslpassword"))
        settings |= {"sslcert": pem, "sslkey": pem}
    return settings


def _sslcert_is_ca(query: Mapping[str, str]) -> bool:
    """Return whether `sslcert` has Prisma's meaning. A client certificate is useless without a private key."""
    if not query.get("sslcert") or "sslkey" in query:
        return False
    if has_prisma_parameters(query):
        return True
    try:
        return "PGSSLKEY" not in os.environ and not (Path.home() / ".postgresql" / "postgresql.key").exists()
    except (RuntimeError, OSError):  # There is no usable home directory, so there is no default key.
        return True


def _find_file(parameter: str, name: str) -> Path:
    """Resolve a path against the working directory, then against `prisma/`, which is where Prisma starts from."""
    for candidate in (Path(name), Path("prisma", name)):
        with contextlib.suppress(OSError):
            if candidate.is_file():
                return candidate.absolute()
    raise Refused(
        f"The file {name}, which the database URL names in {parameter}, was not found. "
        "Run the command in the project's directory, or use an absolute path.",
        reason=Reason.BAD_SPEC,
    )


def system_ca_file() -> str:
    if (path := ssl.get_default_verify_paths().cafile) is None:
        raise Refused(
            "The database URL asks for a verified certificate, but this system has no CA bundle. "
            "Add sslrootcert=CA_FILE to the URL.",
            reason=Reason.BAD_SPEC,
        )
    return path


def _identity_as_pem(path: Path, password: str | None) -> str:
    """Convert a PKCS #12 file, which libpq cannot read, to a private temporary PEM file that is removed at exit."""
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12

    try:
        key, certificate, chain = pkcs12.load_key_and_certificates(path.read_bytes(), (password or "").encode() or None)
        if key is None or certificate is None:
            raise ValueError("it lacks a certificate or a private key")
    except (OSError, ValueError) as error:
        raise Refused(
            f"Cannot read the client certificate {path} (sslidentity): {error}. Check the file and sslpassword.",
            reason=Reason.BAD_SPEC,
        ) from None
    descriptor, name = tempfile.mkstemp(prefix="matriarch-identity-", suffix=".pem")
    atexit.register(Path(name).unlink, missing_ok=True)
    with os.fdopen(descriptor, "wb") as file:
        file.writelines(entry.public_bytes(Encoding.PEM) for entry in (certificate, *chain))
        file.write(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    return name
