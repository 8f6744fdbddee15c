"""Decide how a cluster changes to, between and from the user's own server certificates. Pure.

PostgreSQL presents one certificate to everyone, including replicas, poolers and Jobs, and Secrets reach their Pods at
different times. A change of CA therefore has three steps, with a pause after each: trust the new CA, serve the new
certificate, and stop trusting the old CA. A renewal by the same CA is a single step.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import timedelta

PROPAGATION_DELAY = timedelta(minutes=3)
"""The pause between steps. The kubelet updates a mounted Secret within two minutes, and agents poll every 30 s."""


@dataclass(frozen=True, slots=True)
class ServerCertificate:
    """The user's certificate as the cluster uses it. Without `certificate`, servers present the operator's.

    `authorities` are the user's CAs, in PEM format. They verify servers only. A client certificate that they signed is
    never accepted, because it could name one of the operator's roles.
    """

    certificate: str = ""
    key: str = field(default="", repr=False)
    authorities: tuple[str, ...] = ()

    def bundle(self, cluster_ca: str) -> str:
        """Return the CAs that verify servers. The one in use is first, because Prisma reads only one."""
        own = "".join(self.authorities)
        return own + cluster_ca if self.certificate else cluster_ca + own


def next_certificate(current: ServerCertificate, desired: ServerCertificate, *, delivered: bool) -> ServerCertificate:
    """Return the next step from `current` to `desired`. `delivered` means that every Pod has `current`."""
    if untrusted := _missing(desired, current):
        return replace(current, authorities=(*current.authorities, *untrusted))
    if not delivered:
        return current
    if current.certificate != desired.certificate:
        return replace(desired, authorities=(*desired.authorities, *_missing(current, desired)))
    return desired


def _missing(source: ServerCertificate, other: ServerCertificate) -> tuple[str, ...]:
    return tuple(ca for ca in source.authorities if ca not in other.authorities)
