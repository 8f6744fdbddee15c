"""Certificate lifetimes, and the certificate fields that renewal depends on. Needs no crypto library."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

CA_LIFETIME = timedelta(days=3650)
LEAF_LIFETIME = timedelta(days=730)
RENEWED_AFTER = timedelta(days=60)


@dataclass(frozen=True, slots=True)
class Certificate:
    """The relevant fields of one certificate. Key IDs and fingerprints are hexadecimal."""

    fingerprint: str
    key_id: str
    issuer_key_id: str
    hosts: frozenset[str]
    not_before: datetime
    not_after: datetime

    def due(self, now: datetime) -> bool:
        """Return whether two thirds of the certificate's lifetime have passed."""
        return now >= self.not_before + (self.not_after - self.not_before) * 2 / 3

    def old(self, now: datetime) -> bool:
        """Return whether a leaf certificate should be renewed.

        That is after `RENEWED_AFTER`, or sooner if it is `due`, because earlier releases issued shorter lifetimes.
        """
        return self.due(now) or now >= self.not_before + RENEWED_AFTER
