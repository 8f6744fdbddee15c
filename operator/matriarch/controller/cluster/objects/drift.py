"""Compare an existing object with the desired one, to decide whether it must be applied again. Pure."""

from __future__ import annotations

import copy
from typing import Any

from matriarch.decide.objects import annotations_of
from matriarch.kube.client import Object
from matriarch.resources import names


def has_stale_pooler_entries(desired: Object, existing: Object | None) -> bool:
    """Return whether a credentials Secret still has entries for a pooler that has been removed."""
    if desired["kind"] != "Secret" or existing is None:
        return False
    return any(key.startswith("pooler") and key not in desired["data"] for key in existing.get("data") or {})


def has_stale_annotations(desired: Object, existing: Object | None) -> bool:
    """Return whether a ServiceAccount still has annotations that were removed from the spec.

    Such annotations would let the account keep a role.
    """
    if desired["kind"] != "ServiceAccount" or existing is None:
        return False
    existing_keys = annotations_of(existing).get(names.GIVEN, "").split()
    desired_keys = annotations_of(desired).get(names.GIVEN, "").split()
    return any(key not in desired_keys for key in existing_keys)


def has_stale_source_ranges(desired: Object, existing: Object | None, manager: str) -> bool:
    """Return whether a Service still has source ranges that were removed from the spec, and that `manager` set."""
    key = "loadBalancerSourceRanges"
    if desired["kind"] != "Service" or existing is None or key in desired["spec"] or key not in existing["spec"]:
        return False
    applied = (entry for entry in existing["metadata"].get("managedFields") or () if entry["manager"] == manager)
    return any(f"f:{key}" in entry.get("fieldsV1", {}).get("f:spec", {}) for entry in applied)


def comparable(desired: Object) -> Object:
    """Return the desired object without the fields that cannot be compared directly.

    The API server normalizes the spelling of resource quantities. A change to them shows in the hash annotation of the
    Deployment instead.
    """
    if desired["kind"] != "Deployment":
        return desired
    manifest = copy.deepcopy(desired)
    for container in manifest["spec"]["template"]["spec"]["containers"]:
        del container["resources"]
    return manifest


def with_running_probes(desired: Object, found: Object | None) -> Object:
    """Return the desired object. A Deployment keeps its existing probes until its image changes.

    Otherwise an operator with other probes would replace the Pods, which disconnects clients or empties a cache.
    """
    if desired["kind"] != "Deployment" or found is None:
        return desired
    manifest = copy.deepcopy(desired)
    running = {(c["name"], c["image"]): c for c in found["spec"]["template"]["spec"]["containers"]}
    for container in manifest["spec"]["template"]["spec"]["containers"]:
        if existing := running.get((container["name"], container["image"])):
            for probe in ("startupProbe", "readinessProbe", "livenessProbe"):
                container.pop(probe, None)
                if probe in existing:
                    container[probe] = existing[probe]
    return manifest


def is_subset(desired: Any, found: Any) -> bool:
    """Return whether `found` contains everything in `desired`. Fields added by the API server or others are ignored."""
    if isinstance(desired, dict):
        return isinstance(found, dict) and all(
            _has_all_items(value, found.get(key)) if key == "ownerReferences" else is_subset(value, found.get(key))
            for key, value in desired.items()
        )
    if isinstance(desired, list):
        return (
            isinstance(found, list)
            and len(desired) == len(found)
            and all(is_subset(item, found_item) for item, found_item in zip(desired, found, strict=True))
        )
    return bool(desired == found)


def _has_all_items(desired: list[Any], found: Any) -> bool:
    return isinstance(found, list) and all(any(is_subset(item, found_item) for found_item in found) for item in desired)
