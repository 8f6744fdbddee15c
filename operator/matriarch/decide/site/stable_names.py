"""The names under which direct and pooled clients find the primary site, and the hosts behind them. Pure.

A pooler serves only its own cluster, and admits no client after a demotion. Pooled clients therefore need a stable
name as direct ones do. Theirs is derived from that of the direct clients.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.decide.objects import Manifest

_MAX_SERVICE_NAME = 63


@dataclass(frozen=True, slots=True)
class StableNames:
    """Each name is empty if it is not used."""

    service: str
    dns_name: str

    @property
    def pooler_service(self) -> str:
        name = f"{self.service}-pooler"
        return name if self.service and len(name) <= _MAX_SERVICE_NAME else ""

    @property
    def pooler_dns_name(self) -> str:
        """A subdomain, which is always in a zone that the user controls."""
        return f"pooler.{self.dns_name}" if self.dns_name else ""


@dataclass(frozen=True, slots=True)
class Hosts:
    """How one site reaches the primary."""

    direct: str
    pooled: str  # empty if the primary has no pooler that this site can reach


def is_exposed(pooler: Manifest | None) -> bool:
    """Return whether the pooler's Service has an address that external-dns can publish."""
    return pooler is not None and pooler["spec"].get("type") == "LoadBalancer"


def hosts_from_outside(source_host: str, stable: StableNames, pooler: Manifest | None) -> Hosts:
    """Return the hosts for a site in another Kubernetes cluster, which follows the primary at `source_host`."""
    return Hosts(source_host, stable.pooler_dns_name if is_exposed(pooler) else "")
