"""Compare an existing object with the desired one, to decide whether it must be applied again. Pure."""

from __future__ import annotations

import copy
from typing import Any

from matriarch.kube.client import Object
from matriarch.resources import names


def has_stale_pooler_entries(wanted: Object, found: Object | None) -> bool:
    """Return whether a credentials Secret still has entries for a pooler that has been removed."""
    if wanted["kind"] != "Secret" or found is None:
        return False
    return any(key.startswith("pooler") and key not in wanted["data"] for key in found.get("data") or {})


def has_stale_annotations(wanted: Object, found: Object | None) -> bool:
    """Return whether a ServiceAccount still has annotations that were removed from the spec.

    Such annotations would let the account keep a role.
    """
    if wanted["kind"] != "ServiceAccount" or found is None:
        return False
    before, now = ((obj["metadata"].get("annotations") or {}).get(names.GIVEN, "") for obj in (found, wanted))
    return not set(before.split()) <= set(now.split())


def has_stale_source_ranges(wanted: Object, found: Object | None, manager: str) -> bool:
    """Return whether a Service still has source ranges that were removed from the spec, and that `manager` set."""
    key = "loadBalancerSourceRanges"
    if wanted["kind"] != "Service" or found is None or key in wanted["spec"] or key not in found["spec"]:
        return False
    applied = (f for f in found["metadata"].get("managedFields") or () if f["manager"] == manager)
    return any(f"f:{key}" in f.get("fieldsV1", {}).get("f:spec", {}) for f in applied)


def comparable(wanted: Object) -> Object:
    """Return the desired object without the fields that cannot be compared directly.

    The API server normalizes the spelling of resource quantities. A change to them shows in the hash annotation of the
    Deployment instead.
    """
    if wanted["kind"] != "Deployment":
        return wanted
    made = copy.deepcopy(wanted)
    for container in made["spec"]["template"]["spec"]["containers"]:
        del container["resources"]
    return made


def with_running_probes(wanted: Object, found: Object | None) -> Object:
    """Return the desired object. A Deployment keeps its existing probes until its image changes.

    Otherwise an operator with other probes would replace the Pods, which disconnects clients or empties a cache.
    """
    if wanted["kind"] != "Deployment" or found is None:
        return wanted
    made = copy.deepcopy(wanted)
    running = {(c["name"], c["image"]): c for c in found["spec"]["template"]["spec"]["containers"]}
    for container in made["spec"]["template"]["spec"]["containers"]:
        if existing := running.get((container["name"], container["image"])):
            for probe in ("startupProbe", "readinessProbe", "livenessProbe"):
                container.pop(probe, None)
                if probe in existing:
                    container[probe] = existing[probe]
    return made


def is_there(wanted: Any, found: Any) -> bool:
    """Return whether `found` contains everything in `wanted`. Fields added by the API server or others are ignored."""
    if isinstance(wanted, dict):
        return isinstance(found, dict) and all(
            _some(v, found.get(k)) if k == "ownerReferences" else is_there(v, found.get(k)) for k, v in wanted.items()
        )
    if isinstance(wanted, list):
        return (
            isinstance(found, list)
            and len(wanted) == len(found)
            and all(is_there(w, f) for w, f in zip(wanted, found, strict=True))
        )
    return bool(wanted == found)


def _some(wanted: list[Any], found: Any) -> bool:
    return isinstance(found, list) and all(any(is_there(w, f) for f in found) for w in wanted)
