"""Extract the caller's bearer token, and the namespace that the token claims.

This module neither authorizes requests nor verifies signatures. The API server does both, for every call that is made
with the token.
"""

from __future__ import annotations

import base64
import json
import re

_BEARER = re.compile(r"bearer +([A-Za-z0-9._~+/-]+=*)", re.IGNORECASE)


def bearer(header: str | None) -> str | None:
    """Return the bearer token from an Authorization header, or None if the header is missing or malformed."""
    match = _BEARER.fullmatch((header or "").strip())
    return match[1] if match is not None else None


def token_namespace(token: str) -> str | None:
    """Return the namespace of the token's ServiceAccount. The claim is unverified, so use it only as a default."""
    parts = token.split(".")
    if len(parts) != 3:
        return None
    try:
        claims = json.loads(base64.urlsafe_b64decode(parts[1] + "=" * (-len(parts[1]) % 4)))
    except (ValueError, RecursionError):
        return None
    if not isinstance(claims, dict):
        return None
    bound = claims.get("kubernetes.io")
    namespace = bound.get("namespace") if isinstance(bound, dict) else None
    # Legacy tokens from Secrets use this claim instead.
    namespace = namespace or claims.get("kubernetes.io/serviceaccount/namespace")
    return namespace if isinstance(namespace, str) else None
