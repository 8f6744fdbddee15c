"""Short digests for generated names and for detecting changes."""

from __future__ import annotations

import hashlib


def short_digest(text: str, *, length: int = 16) -> str:
    """Return the first hex digits of the text's SHA-256. Stored names and annotations depend on this algorithm."""
    return hashlib.sha256(text.encode()).hexdigest()[:length]
