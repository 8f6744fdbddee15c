"""Settings of single Services: `spec.services` of a DatabaseCluster."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.model import LIST_ATOMIC, Model, Rule

ServiceName = Literal["rw", "ro", "r", "pooler-rw", "pooler-ro", "home"]
Cidr = Annotated[str, Field(max_length=43, pattern=r"^[0-9a-fA-F.:]+/[0-9]{1,3}$")]


class ServiceSettings(Model):
    """The settings of the Service `<cluster>-<name>`."""

    name: ServiceName
    """The end of the Service's name."""
    type: Literal["ClusterIP", "NodePort", "LoadBalancer"] | None = None
    """Defaults to `ClusterIP`."""
    load_balancer_source_ranges: Annotated[list[Cidr], Field(max_length=32, json_schema_extra=LIST_ATOMIC)] | None = (
        None
    )
    """Client networks that the load balancer admits, such as `203.0.113.0/24`. Defaults to all."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="!has(self.loadBalancerSourceRanges) || (has(self.type) && self.type == 'LoadBalancer')",
            message="loadBalancerSourceRanges restricts only a load balancer: set type: LoadBalancer, or remove it",
            field=".loadBalancerSourceRanges",
            broken=lambda s: s.load_balancer_source_ranges is not None and s.type != "LoadBalancer",
        ),
    )
