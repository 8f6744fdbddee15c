"""Validate volume sizes, requests and limits."""

from __future__ import annotations

from typing import Annotated, Any

from matriarch.api.model import Rule, at_least, resource_amount
from matriarch.common.units import QUANTITY, quantity

MINIMUM_STORAGE = "256Mi"

Amount = Annotated[str, *resource_amount(pattern=QUANTITY, minimum=0)]
"""A value of `requests` or `limits`."""


SIZE = Rule(
    cel=at_least("size", MINIMUM_STORAGE),
    message=f"size must be {MINIMUM_STORAGE} or more, because an empty PostgreSQL instance needs that much: include a "
    "unit, as in 10Gi",
    field=".size",
    broken=lambda s: s.size is not None and quantity(s.size) < quantity(MINIMUM_STORAGE),
)

HAS_REPLICA_CEL = "(has(self.spec.instances) && self.spec.instances > 1)"
NEEDS_REPLICA = "set instances to 2 until the volumes are replaced, or for SQLite restore a backup into a new cluster"

STORAGE_CLASS = Rule(
    cel=f"{HAS_REPLICA_CEL} || (has(self.status) && has(self.status.awaitsVolumes) && self.status.awaitsVolumes) ||"
    " (has(self.spec.storage.storageClassName) ? self.spec.storage.storageClassName : '') =="
    " (has(oldSelf.spec.storage.storageClassName) ? oldSelf.spec.storage.storageClassName : '')",
    message=f"storageClassName cannot change with a single instance: {NEEDS_REPLICA}",
    field=".spec.storage",
)
"""A rule for the whole DatabaseCluster, because it reads the status."""


def _request_above_limit(resources: Any) -> bool:
    limits = resources.limits or {}
    return any(
        name in limits and _is_above(amount, limits[name]) for name, amount in (resources.requests or {}).items()
    )


def _is_above(amount: str, limit: str) -> bool:
    try:
        return quantity(amount) > quantity(limit)
    except ValueError:
        return False  # the schema rejects invalid quantities


# Before Kubernetes 1.34, the cost estimate of a CEL rule ignores the maxLength of an int-or-string, so a rule over all
# entries exceeds the budget. The CEL rules therefore check the usual resources by name. The schema of `Amount` checks
# the syntax of every entry, and the controller compares every request with its limit.
_USUAL = "['cpu', 'memory', 'ephemeral-storage']"


RESOURCES: tuple[Rule, ...] = (
    Rule(
        cel=f"!has(self.requests) || !has(self.limits) || {_USUAL}.all(n, !(n in self.requests) ||"
        " !(n in self.limits) || !isQuantity(string(self.requests[n])) || !isQuantity(string(self.limits[n])) ||"
        " quantity(string(self.requests[n])).compareTo(quantity(string(self.limits[n]))) <= 0)",
        message="a request is above its limit: lower the request or raise the limit",
        broken=_request_above_limit,
    ),
)

_MIN_MEMORY = "128Mi"


def _little_memory(resources: Any) -> bool:
    limit = (resources.limits or {}).get("memory")
    return limit is not None and _is_above(_MIN_MEMORY, limit)


MEMBER_RESOURCES: tuple[Rule, ...] = (
    *RESOURCES,
    Rule(
        cel="!has(self.limits) || !('memory' in self.limits) || !isQuantity(string(self.limits['memory'])) ||"
        f" quantity(string(self.limits['memory'])).compareTo(quantity('{_MIN_MEMORY}')) >= 0",
        message=f"limits.memory is below {_MIN_MEMORY}, too little for an instance to start; the suffix m means "
        "thousandths of a byte: use a value such as 512Mi",
        broken=_little_memory,
    ),
)
"""Rules for the resources of database Pods."""
