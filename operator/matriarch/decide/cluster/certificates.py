"""Decide which keys and certificates of a cluster are due.

A leaf certificate is renewed after two months but is valid for two years, which is how long a cluster can run without
its operator. The CA is rotated in three steps, so that no peer ever receives a certificate that it cannot verify:

1. At two thirds of the CA's lifetime, the next CA is created and added to every trust bundle. It signs nothing yet.
2. A day later, once every bundle contains it, it becomes the current CA and all leaf certificates are reissued.
3. The previous CA stays in the bundles until it expires.

A CA whose Secret was deleted can no longer sign, but the certificates that it signed remain valid and trusted. Its
replacement is therefore also published first. For a day it signs only missing certificates, and then all leaf
certificates are reissued.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

from matriarch.common.certificates import Certificate

CA_PUBLICATION_PERIOD = timedelta(days=1)
"""How long the next CA is published before it signs.

The kubelet delivers it to a Pod within a minute or two. A day allows for a node that is temporarily unavailable.
"""


@dataclass(frozen=True, slots=True)
class CertificateAuthority:
    """The content of the CA Secret. `usable` means that the certificate and the key exist and match."""

    current: Certificate | None
    usable: bool
    next: Certificate | None = None
    previous: Certificate | None = None
    heartbeat: bool = True  # the heartbeat key exists


@dataclass(frozen=True, slots=True)
class Leaf:
    """A desired leaf certificate and its current state. `bundle` holds the fingerprints of the CAs that it trusts."""

    secret: str
    hosts: frozenset[str]
    certificate: Certificate | None = None
    bundle: frozenset[str] = frozenset()
    whole: bool = True  # the private key and the heartbeat key are correct


class CaRotationStep(StrEnum):
    """The next action on the CA."""

    MAKE = "make"
    """There is no CA yet."""
    COMPLETE = "complete"
    """The heartbeat key is missing."""
    PREPARE = "prepare"
    SWITCH = "switch"
    DROP = "drop"
    """The previous CA has expired."""


@dataclass(frozen=True, slots=True)
class CertificatePlan:
    """The certificate work that is due. `authority` is done first, but the leaves are planned for the current CA."""

    authority: CaRotationStep | None = None
    issue: tuple[str, ...] = ()
    """Secrets that get a new certificate."""
    refresh: tuple[str, ...] = ()
    """Secrets that get only the current trust bundle and heartbeat key."""
    broken: str | None = None
    """A problem that needs manual intervention."""


def plan_certificates(authority: CertificateAuthority | None, leaves: Iterable[Leaf], now: datetime) -> CertificatePlan:
    """Decide what is due at `now`.

    A CA whose Secret exists but is unreadable is never replaced automatically, because that would cut off every client
    that trusts it. Deleting the Secret requests a new CA.
    """
    leaves = tuple(leaves)
    if authority is None:
        missing = tuple(leaf.secret for leaf in leaves if leaf.certificate is None)
        return CertificatePlan(
            CaRotationStep.MAKE, missing, tuple(leaf.secret for leaf in leaves if leaf.secret not in missing)
        )
    if not authority.usable or authority.current is None:
        return CertificatePlan(broken="the certificate authority's Secret cannot be read")
    trusted = frozenset(c.fingerprint for c in (authority.current, authority.next, authority.previous) if c is not None)
    signer = authority.current
    former = authority.previous
    issue = tuple(leaf.secret for leaf in leaves if _must_be_issued(leaf, signer, former, now))
    refresh = tuple(
        leaf.secret for leaf in leaves if leaf.secret not in issue and (leaf.bundle != trusted or not leaf.whole)
    )
    return CertificatePlan(_ca_rotation_step(authority, leaves, trusted, now), issue, refresh)


def _ca_rotation_step(
    authority: CertificateAuthority, leaves: tuple[Leaf, ...], trusted: frozenset[str], now: datetime
) -> CaRotationStep | None:
    assert authority.current is not None
    if not authority.heartbeat:
        return CaRotationStep.COMPLETE
    if authority.previous is not None and now >= authority.previous.not_after:
        return CaRotationStep.DROP
    if authority.next is not None:
        everywhere = all(leaf.bundle == trusted for leaf in leaves)
        return (
            CaRotationStep.SWITCH if everywhere and now - authority.next.not_before >= CA_PUBLICATION_PERIOD else None
        )
    return CaRotationStep.PREPARE if authority.current.due(now) else None


def _must_be_issued(leaf: Leaf, signer: Certificate, former: Certificate | None, now: datetime) -> bool:
    certificate = leaf.certificate
    if certificate is None or certificate.hosts != leaf.hosts:
        return True
    if certificate.issuer_key_id == signer.key_id:
        return certificate.old(now)
    trusted = former is not None and certificate.issuer_key_id == former.key_id and now < certificate.not_after
    return not trusted or now - signer.not_before >= CA_PUBLICATION_PERIOD
