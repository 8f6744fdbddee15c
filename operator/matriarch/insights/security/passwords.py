"""Compare a stored verifier with the passwords that an intruder tries first. This never logs in. Pure."""

from __future__ import annotations

import hashlib
import re

from matriarch.postgres import scram

COMMON = ("postgres", "password", "admin", "root", "secret", "changeme", "test", "123456", "12345678", "qwerty")
MAX_ITERATIONS = 100_000  # A role can store a verifier that would take hours to compute.


def is_guessable(role: str, stored: str) -> bool | None:
    """Return whether the password is the role's name or a common one, or None if the verifier cannot be tested."""
    candidates = dict.fromkeys((role, *COMMON))
    if stored.startswith("md5"):
        try:
            digests = [hashlib.md5((guess + role).encode(), usedforsecurity=False).hexdigest() for guess in candidates]
        except ValueError:  # a FIPS build without MD5
            return None
        return stored[3:] in digests
    iterations = re.match(r"SCRAM-SHA-256\$(\d{1,9}):", stored)
    if iterations is None or int(iterations[1]) > MAX_ITERATIONS:
        return None
    try:
        return any(scram.matches(guess, stored) for guess in candidates)
    except ValueError:
        return None
