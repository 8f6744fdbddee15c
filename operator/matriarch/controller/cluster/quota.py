"""Check whether a namespace's ResourceQuota admits a new Pod once the Pod that it replaces is deleted.

In a dry run the API server counts both Pods. Its error message has all the numbers needed to subtract the old one:
`exceeded quota: q, requested: requests.memory=5Gi, used: requests.memory=2Gi, limited: requests.memory=4Gi`.
"""

from __future__ import annotations

import re
from decimal import Decimal

from matriarch.common.units import quantity
from matriarch.kube.client import Object

_QUOTA_ERROR = re.compile(r"exceeded quota: [^,]+, requested: (\S+), used: (\S+), limited: (\S+?)\.?(?:\s|$)")


def fits_as_replacement(refusal: str, pod: Object) -> bool:
    """Return whether the rejected Pod would fit the quota in place of `pod`. False for any other kind of error."""
    if "exceeded quota" not in refusal:
        return False
    match = _QUOTA_ERROR.search(refusal)
    if match is None:  # unknown message format: there is no evidence that the Pod would not fit
        return True
    try:
        requested, used, limited = (_amounts(part) for part in match.groups())
        return all(used[name] - _share(name, pod) + more <= limited[name] for name, more in requested.items())
    except (KeyError, ValueError):
        return True


def _amounts(text: str) -> dict[str, Decimal]:
    pairs = (part.partition("=") for part in text.split(",") if "=" in part)
    return {name: quantity(amount) for name, _, amount in pairs}


def _share(name: str, pod: Object) -> Decimal:
    """Return the Pod's use of a quota resource, such as `pods`, `memory`, `requests.cpu` or `limits.memory`."""
    if name in ("pods", "count/pods"):
        return Decimal(1)
    kind, _, resource = name.rpartition(".")
    spec = pod["spec"]
    beside = [c for c in spec.get("initContainers") or () if c.get("restartPolicy") == "Always"]
    parts = ((c.get("resources") or {}).get(kind or "requests") or {} for c in (*spec["containers"], *beside))
    return sum((quantity(part[resource]) for part in parts if resource in part), Decimal())
