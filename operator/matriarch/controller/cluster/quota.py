"""Whether a namespace's quota has room for a Pod in place of the one that is there.

Asked by a dry run, the API server counts both. Its answer has all that is needed:
`exceeded quota: q, requested: requests.memory=5Gi, used: requests.memory=2Gi, limited: requests.memory=4Gi`.
"""

from __future__ import annotations

import re
from decimal import Decimal

from matriarch.api.quantities import quantity
from matriarch.kube.client import Object

_SAID = re.compile(r"exceeded quota: [^,]+, requested: (\S+), used: (\S+), limited: (\S+?)\.?(?:\s|$)")


def fits_instead(refusal: str, pod: Object) -> bool:
    """Of the words with which a Pod more was refused. False also where they are not a quota's."""
    if "exceeded quota" not in refusal:
        return False
    said = _SAID.search(refusal)
    if said is None:  # in words that are not known: nothing speaks for the worse
        return True
    try:
        requested, used, limited = (_amounts(part) for part in said.groups())
        return all(used[name] - _share(name, pod) + more <= limited[name] for name, more in requested.items())
    except (KeyError, ValueError):
        return True


def _amounts(text: str) -> dict[str, Decimal]:
    pairs = (part.partition("=") for part in text.split(",") if "=" in part)
    return {name: quantity(amount) for name, _, amount in pairs}


def _share(name: str, pod: Object) -> Decimal:
    """What the Pod that is there takes of a quota's entry: `pods`, `memory`, `requests.cpu`, `limits.memory`."""
    if name in ("pods", "count/pods"):
        return Decimal(1)
    kind, _, resource = name.rpartition(".")
    spec = pod["spec"]
    beside = [c for c in spec.get("initContainers") or () if c.get("restartPolicy") == "Always"]
    parts = ((c.get("resources") or {}).get(kind or "requests") or {} for c in (*spec["containers"], *beside))
    return sum((quantity(part[resource]) for part in parts if resource in part), Decimal())
