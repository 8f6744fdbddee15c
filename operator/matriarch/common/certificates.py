"""Certificate lifetimes, and the facts about a certificate that renewal is decided on. Needs no crypto library."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

AUTHORITY_LIFE = timedelta(days=3650)
LEAF_LIFE = timedelta(days=730)
RENEWED_AFTER = timedelta(days=60)


@dataclass(frozen=True, slots=True)
class Certificate:
    """What matters of one certificate. Key ids and fingerprints are hex."""

    fingerprint: str
    key_id: str
    issuer_key_id: str
    hosts: frozenset[str]
    not_before: datetime
    not_after: datetime

    def due(self, now: datetime) -> bool:
        """Past two thirds of its life."""
        return now >= self.not_before + (self.not_after - self.not_before) * 2 / 3

    def old(self, now: datetime) -> bool:
        """As a leaf; one of an earlier version has less to live."""
        return self.due(now) or now >= self.not_before + RENEWED_AFTER
