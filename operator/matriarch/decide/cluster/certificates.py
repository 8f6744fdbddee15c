"""Which keys and certificates of a cluster are due.

A leaf is renewed after two months, and is good for two years: so long a cluster lives without its operator. An
authority is followed by another in three steps, so that at no moment does anybody meet a certificate that it cannot
check:

    1  at two thirds of its life a next one is made and published in every trust bundle, and signs nothing yet
    2  a day later, when every bundle holds it, it becomes the current one; all leaves are issued anew
    3  the former one stays in the bundles until it expires

An authority whose Secret was deleted can't sign any more, but what it signed is good and trusted. So the new one, too,
is published first: for a day it signs only what has no certificate, and then all leaves are issued anew.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

from matriarch.common.certificates import Certificate

PUBLISHED = timedelta(days=1)
"""How long a next authority is published before it signs. The kubelet takes a minute or two to bring it to a Pod; a day
leaves room for a node that was away."""


@dataclass(frozen=True, slots=True)
class CertificateAuthority:
    """The Secret of the authority; `usable` means that certificate and key are there and belong together."""

    current: Certificate | None
    usable: bool
    next: Certificate | None = None
    previous: Certificate | None = None
    heartbeat: bool = True  # the heartbeat key is there


@dataclass(frozen=True, slots=True)
class Leaf:
    """One wanted certificate and what there is of it. `bundle` holds the fingerprints that its Secret trusts."""

    secret: str
    hosts: frozenset[str]
    certificate: Certificate | None = None
    bundle: frozenset[str] = frozenset()
    whole: bool = True  # key and heartbeat key are as they should be


class Step(StrEnum):
    """What is to be done with the authority."""

    MAKE = "make"
    """There is none."""
    COMPLETE = "complete"
    """The heartbeat key is missing."""
    PREPARE = "prepare"
    SWITCH = "switch"
    DROP = "drop"
    """The former one expired."""


@dataclass(frozen=True, slots=True)
class CertificatePlan:
    """`authority` first, then the leaves; leaves are planned for the authority as it is now."""

    authority: Step | None = None
    issue: tuple[str, ...] = ()
    """Secrets that get a new certificate."""
    refresh: tuple[str, ...] = ()
    """Secrets that only get the present trust bundle and heartbeat key."""
    broken: str | None = None
    """Nothing can be done without a person."""


def plan_certificates(authority: CertificateAuthority | None, leaves: Iterable[Leaf], now: datetime) -> CertificatePlan:
    """Decide what is due at `now`.

    An authority whose Secret is there but unreadable is never replaced silently: that would cut every client that
    trusts it. Deleting the Secret asks for a new one.
    """
    leaves = tuple(leaves)
    if authority is None:
        missing = tuple(leaf.secret for leaf in leaves if leaf.certificate is None)
        return CertificatePlan(Step.MAKE, missing, tuple(leaf.secret for leaf in leaves if leaf.secret not in missing))
    if not authority.usable or authority.current is None:
        return CertificatePlan(broken="the certificate authority's Secret cannot be read")
    trusted = frozenset(c.fingerprint for c in (authority.current, authority.next, authority.previous) if c is not None)
    signer, former = authority.current, authority.previous
    issue = tuple(leaf.secret for leaf in leaves if _must_be_issued(leaf, signer, former, now))
    refresh = tuple(
        leaf.secret for leaf in leaves if leaf.secret not in issue and (leaf.bundle != trusted or not leaf.whole)
    )
    return CertificatePlan(_authority_step(authority, leaves, trusted, now), issue, refresh)


def _authority_step(
    authority: CertificateAuthority, leaves: tuple[Leaf, ...], trusted: frozenset[str], now: datetime
) -> Step | None:
    assert authority.current is not None
    if not authority.heartbeat:
        return Step.COMPLETE
    if authority.previous is not None and now >= authority.previous.not_after:
        return Step.DROP
    if authority.next is not None:
        everywhere = all(leaf.bundle == trusted for leaf in leaves)
        return Step.SWITCH if everywhere and now - authority.next.not_before >= PUBLISHED else None
    return Step.PREPARE if authority.current.due(now) else None


def _must_be_issued(leaf: Leaf, signer: Certificate, former: Certificate | None, now: datetime) -> bool:
    found = leaf.certificate
    if found is None or found.hosts != leaf.hosts:
        return True
    if found.issuer_key_id == signer.key_id:
        return found.old(now)
    trusted = former is not None and found.issuer_key_id == former.key_id and now < found.not_after
    return not trusted or now - signer.not_before >= PUBLISHED


def next_look(authority: CertificateAuthority | None, leaves: Mapping[str, Certificate], now: datetime) -> timedelta:
    """How long nothing will be due by time alone."""
    found = [*leaves.values()]
    if authority is not None and authority.current is not None:
        found.append(authority.current)
    moments = [c.not_before + (c.not_after - c.not_before) * 2 / 3 for c in found]
    if authority is not None and authority.next is not None:
        moments.append(authority.next.not_before + PUBLISHED)
    return max(timedelta(minutes=1), min(moments, default=now + timedelta(days=1)) - now)
