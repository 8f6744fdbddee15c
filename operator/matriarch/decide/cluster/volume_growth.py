"""Report volumes that cannot be expanded to the size in the spec. The cluster keeps running unchanged. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from matriarch.decide.cluster.assessment import writes_stopped
from matriarch.decide.cluster.facts import Claim, ClusterSnapshot
from matriarch.decide.verdict import Readiness, Verdict

_CLASS = "must support resize"
"""Part of the API server's error if the storage class is the cause. Other causes are quotas, policies and RBAC."""


@dataclass(frozen=True, slots=True)
class Expansion:
    """An expansion that has not finished on the volumes of `instances`."""

    instances: frozenset[str]
    failed: bool
    message: str

    @property
    def reason(self) -> str:
        return "ExpansionFailed" if self.failed else "ExpansionPending"


def unfinished_expansion(claims: Mapping[str, Claim | None], desired_bytes: int) -> Expansion | None:
    """Compare the volumes' actual sizes with the desired one. Not every provider reports a refusal in the PVC."""
    small = {
        name: claim
        for name, claim in sorted(claims.items())
        if claim is not None and claim.bound and not claim.terminating
        if (claim.capacity or claim.requested) < max(claim.requested, desired_bytes)
    }
    if not small:
        return None
    failed = any(claim.resize_failed for claim in small.values())
    details = "; ".join(
        f"{name} has {size_text(claim.capacity or claim.requested)} of {size_text(max(claim.requested, desired_bytes))}"
        + (f" ({claim.resizing})" if claim.resizing else "")
        for name, claim in small.items()
    )
    state = "was refused" if failed else "has not finished"
    message = f"A volume expansion {state}: {details}. See `kubectl describe pvc {' '.join(small)}`."
    return Expansion(frozenset(small), failed, message)


def not_grown(facts: ClusterSnapshot, verdict: Verdict, instance: str, storage_class: str, refusal: str) -> Verdict:
    """Return `verdict`, amended because the expansion of the volume of `instance` was refused.

    Any other problem is reported first.
    """
    asked = max((i.claim.requested for i in facts.instances if i.claim is not None), default=0)
    why = refusal.rstrip(".")
    ways = "correct that"
    if _CLASS in refusal:
        why = (
            f"storage class {storage_class or 'of this PVC'} does not allow volume expansion, or did not "
            "provision this volume"
        )
        ways = "set allowVolumeExpansion: true in the class"
    back = f"Set it back to {size_text(asked)}, or {ways}"
    if facts.desired.autoscales_storage:
        back = f"Remove spec.autoscaling.storage and keep the size at {size_text(asked)}, or {ways}"
    if asked >= facts.desired.storage:  # one volume already has the new size, and volumes cannot shrink
        back = f"{ways[0].upper()}{ways[1:]}, or delete the PVCs of the smaller replicas one at a time"
    message = (
        f"spec.storage.size: the volume of {instance} cannot grow to {size_text(facts.desired.storage)}, because "
        f"{why}. {back}; the cluster keeps running on its current volumes."
    )
    if (full := writes_stopped(replace(facts, desired=replace(facts.desired, storage=0)))) is not None:
        return replace(full, message=f"{full.message} {message}")
    if verdict.standing is Readiness.READY:
        return Verdict.stalled("VolumeNotGrown", message)
    return replace(verdict, message=f"{verdict.message} {message}")


def size_text(size: int) -> str | None:
    """Format bytes as a readable Kubernetes quantity, or return None for 0."""
    power = next((p for p in (4, 3, 2, 1) if size % 1024**p == 0), 0)
    return f"{size // 1024**power}{('', 'Ki', 'Mi', 'Gi', 'Ti')[power]}" if size else None
