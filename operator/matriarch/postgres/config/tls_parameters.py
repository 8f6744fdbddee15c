"""Check PostgreSQL's TLS parameters, which users may only make stricter. Pure.

PostgreSQL passes these values to OpenSSL unchecked, and does not start if OpenSSL rejects one. Matriarch's own
connections negotiate TLS 1.3, which every accepted value keeps available.
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Mapping

CURVES = ("prime256v1", "secp384r1", "secp521r1")
_POST_QUANTUM = "X25519MLKEM768"
_GROUPS = (*CURVES, "X25519", "X448", _POST_QUANTUM)
_TLS13_CIPHERS = ("TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256", "TLS_AES_128_GCM_SHA256")
_DEFAULT_CIPHERS = "HIGH:MEDIUM:+3DES:!aNULL"


def tls_problem(name: str, value: str) -> str | None:
    """Return why `value` is refused, as the end of a sentence. Return None if it is valid, or not a TLS parameter."""
    match name:
        case "ssl_min_protocol_version" if value.lower() not in ("tlsv1.2", "tlsv1.3"):
            return f"{value} is weaker than the default: use TLSv1.2 or TLSv1.3"
        case "ssl_max_protocol_version" if value.lower() not in ("", "tlsv1.3"):
            return "Matriarch's own connections use TLSv1.3: remove it"
        case "ssl_ecdh_curve" if value not in CURVES:
            return f"{value!r} is not one of {', '.join(CURVES)}"
        case "ssl_groups" if value == _POST_QUANTUM:
            return "clients with OpenSSL before 3.5 could not connect: add another group, such as X25519"
        case "ssl_groups":
            return _list_problem(value, _GROUPS)
        case "ssl_tls13_ciphers" if value:
            return _list_problem(value, _TLS13_CIPHERS)
        case "ssl_ciphers":
            return _ciphers_problem(value)
    return None


def lacks_ecdsa_cipher(parameters: Mapping[str, str]) -> bool:
    """Return whether TLS 1.2 is allowed, but with no cipher that works with an ECDSA certificate."""
    selection = parameters.get("ssl_ciphers")
    if not selection or parameters.get("ssl_min_protocol_version", "").lower() == "tlsv1.3":
        return False
    return _ciphers_problem(selection) is None and not any("ECDSA" in name for name in _ciphers(selection))


def _list_problem(value: str, allowed: tuple[str, ...]) -> str | None:
    names = value.split(":")
    if len(set(names) & set(allowed)) == len(names):
        return None
    return f"{value!r} is not valid: use any of {', '.join(allowed)}, each once and separated by colons"


def _ciphers_problem(value: str) -> str | None:
    # This also excludes @SECLEVEL, which could admit weak keys or reject the server's own certificate.
    if not re.fullmatch(r"([-+!:,. \w]|@STRENGTH)+", value, re.ASCII):
        return f"{value!r} is not a plain list of ciphers: use one such as ECDHE+AESGCM"
    try:
        added = _ciphers(value) - _ciphers(_DEFAULT_CIPHERS)
    except ssl.SSLError:
        return f"{value!r} selects no cipher for TLS 1.2: use a list such as ECDHE+AESGCM"
    return f"it allows {min(added)}, which the default does not: exclude it, as with !aNULL:!eNULL" if added else None


def _ciphers(selection: str) -> set[str]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers(selection)
    return {cipher["name"] for cipher in context.get_ciphers()}
