"""Report volumes that cannot be expanded to the size in the spec. The cluster keeps running unchanged. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from matriarch.decide.cluster.assessment import writes_stopped
from matriarch.decide.cluster.facts import Claim, ClusterSnapshot
from matriarch.decide.verdict import Readiness, Verdict

_CLASS_CANNOT_EXPAND = "must support resize"
"""Part of the API server's error if the storage class is the cause. Other causes are quotas, policies and RBAC."""
_UNITS = (("Ti", 1024**4), ("Gi", 1024**3), ("Mi", 1024**2), ("Ki", 1024))


@dataclass(frozen=True, slots=True)
class Expansion:
    """An expansion that has not finished on the volumes of `instances`."""

    instances: frozenset[str]
    failed: bool
    message: str

    @property
    def reason(self) -> str:
        return "ExpansionFailed" if self.failed else "ExpansionPending"


@dataclass(frozen=True, slots=True)
class _Diagnosis:
    """Why the API server refused an expansion, and how to allow it. Both are clauses of a sentence."""

    cause: str
    fix: str


def unfinished_expansion(claims: Mapping[str, Claim | None], desired_bytes: int) -> Expansion | None:
    """Compare the volumes' actual sizes with the desired one. Not every provider reports a refusal in the PVC."""
    too_small = {
        name: claim
        for name, claim in sorted(claims.items())
        if claim is not None and _is_too_small(claim, desired_bytes)
    }
    if not too_small:
        return None
    failed = any(claim.resize_failed for claim in too_small.values())
    outcome = "was refused" if failed else "has not finished"
    details = "; ".join(_describe_size(name, claim, desired_bytes) for name, claim in too_small.items())
    names = " ".join(too_small)
    message = f"A volume expansion {outcome}: {details}. See `kubectl describe pvc {names}`."
    return Expansion(frozenset(too_small), failed, message)


def _is_too_small(claim: Claim, desired_bytes: int) -> bool:
    if not claim.bound or claim.terminating:
        return False
    return _actual_bytes(claim) < _target_bytes(claim, desired_bytes)


def _actual_bytes(claim: Claim) -> int:
    return claim.capacity or claim.requested


def _target_bytes(claim: Claim, desired_bytes: int) -> int:
    """A user may have raised the PVC's request above the size in the spec."""
    return max(claim.requested, desired_bytes)


def _describe_size(name: str, claim: Claim, desired_bytes: int) -> str:
    actual = size_text(_actual_bytes(claim))
    target = size_text(_target_bytes(claim, desired_bytes))
    description = f"{name} has {actual} of {target}"
    return f"{description} ({claim.resizing})" if claim.resizing else description


def with_rejected_expansion(
    facts: ClusterSnapshot, verdict: Verdict, instance: str, storage_class: str, refusal: str
) -> Verdict:
    """Return `verdict`, amended because the expansion of the volume of `instance` was refused.

    Any other problem is reported first.
    """
    diagnosis = _diagnose(refusal, storage_class)
    next_step = _next_step(facts, diagnosis.fix)
    message = (
        f"spec.storage.size: the volume of {instance} cannot grow to {size_text(facts.desired.storage)}, "
        f"because {diagnosis.cause}. {next_step}; the cluster keeps running on its current volumes."
    )
    # With the refused size in the spec, a full volume would be reported as growing.
    without_growth = replace(facts, desired=replace(facts.desired, storage=0))
    verdict = writes_stopped(without_growth) or verdict
    if verdict.readiness is Readiness.READY:
        return Verdict.stalled("VolumeNotGrown", message)
    return replace(verdict, message=f"{verdict.message} {message}")


def _diagnose(refusal: str, storage_class: str) -> _Diagnosis:
    if _CLASS_CANNOT_EXPAND not in refusal:
        return _Diagnosis(cause=refusal.rstrip("."), fix="correct that")
    name = storage_class or "of this PVC"
    return _Diagnosis(
        cause=f"storage class {name} does not allow volume expansion, or did not provision this volume",
        fix="set allowVolumeExpansion: true in the class",
    )


def _next_step(facts: ClusterSnapshot, fix: str) -> str:
    """Offer the fix, and an alternative that needs no expansion."""
    largest = max((i.claim.requested for i in facts.instances if i.claim is not None), default=0)
    if largest >= facts.desired.storage:  # one volume already has the new size, and volumes cannot shrink
        capitalized = fix[0].upper() + fix[1:]
        return f"{capitalized}, or delete the PVCs of the smaller replicas one at a time"
    if facts.desired.autoscales_storage:
        return f"Remove spec.autoscaling.storage and keep the size at {size_text(largest)}, or {fix}"
    return f"Set it back to {size_text(largest)}, or {fix}"


def size_text(size: int) -> str | None:
    """Format bytes as a readable Kubernetes quantity, or return None for 0."""
    if not size:
        return None
    for suffix, unit in _UNITS:
        if size % unit == 0:
            return f"{size // unit}{suffix}"
    return str(size)
